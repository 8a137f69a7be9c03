//! Tells a process that loads slowly from one that hangs.
//!
//! The sign of progress is that the process touches new memory, as imports and unpickling do all the time. A process in a deadlock does
//! not, and neither does one in an endless loop, which processor time would take for work.

use crate::core::{Event, Micros};

/// Between two looks. The shortest deadline is two minutes.
const LOOK_EVERY: Micros = 10_000_000;
/// An idle Python process touches fewer new pages between two looks.
const LEAST_FAULTS: u64 = 16;

#[derive(Default)]
pub(super) struct Progress {
    pub(super) due: Micros,
    /// The process's page faults until the last look.
    faults: Option<u64>,
}

impl Progress {
    pub(super) fn look(&mut self, now: Micros, pid: Option<u32>) -> Option<Event> {
        self.due = now + LOOK_EVERY;
        let faults = pid.and_then(page_faults).unwrap_or_default();
        (faults >= self.faults.replace(faults)? + LEAST_FAULTS).then_some(Event::Progress)
    }
}

/// The minor and major page faults of a process, and of the children that it has waited for.
fn page_faults(pid: u32) -> Option<u64> {
    // They are fields 10 to 13 of proc(5).
    let fields = stat(pid)?.into_iter().skip(7).take(4);
    fields.map(|field| field.parse::<u64>().ok()).sum()
}

/// The fields of a process from the third on. The second is its name, which may hold anything.
pub(super) fn stat(pid: u32) -> Option<Vec<String>> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    Some(stat.rsplit_once(')')?.1.split_whitespace().map(String::from).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_memory_shows_as_page_faults() {
        let before = page_faults(std::process::id()).expect("this process has them");
        // It is more than sixteen huge pages.
        std::hint::black_box(vec![1_u8; 64 << 20]);
        assert!(page_faults(std::process::id()).expect("it still has") >= before + LEAST_FAULTS);
    }
}
