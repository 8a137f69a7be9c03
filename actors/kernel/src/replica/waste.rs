//! The time for which a cell holds GPUs that do no work. Pure.

use std::time::{Duration, Instant};

use nbos_protocol::internal::ErrorCode;

/// A shorter rest is ordinary: libraries are imported, data is read.
const TOLD_AFTER: Duration = Duration::from_secs(60);

/// Of one lease.
pub(super) struct Waste {
    noted: Instant,
    /// For how long the cell's code has run while all its GPUs rested.
    resting: Duration,
    is_told: bool,
}

impl Waste {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            noted: now,
            resting: Duration::ZERO,
            is_told: false,
        }
    }

    /// When [`Self::note`] was last called.
    pub(super) fn noted(&self) -> Instant {
        self.noted
    }

    /// `rested` says of each GPU whether it has done no work since then. Gives the time of their rest, summed over the GPUs.
    pub(super) fn note(&mut self, rested: &[bool], now: Instant) -> Duration {
        let passed = now.saturating_duration_since(std::mem::replace(&mut self.noted, now));
        self.resting = match rested.contains(&false) {
            true => Duration::ZERO,
            false => self.resting + passed,
        };
        rested.iter().filter(|rested| **rested).map(|_| passed).sum()
    }

    /// The notice for the cell's user, once. The wait for a process to run the code in is not the user's doing.
    pub(super) fn notice(&mut self, code_runs: bool) -> Option<String> {
        if !code_runs {
            self.resting = Duration::ZERO;
        }
        let is_due = self.resting >= TOLD_AFTER && !std::mem::replace(&mut self.is_told, true);
        is_due.then(|| {
            format!(
                "[{}] this cell has held a GPU for a minute without using it; to run such a cell without one, begin it with `%%gpu 0`\n",
                ErrorCode::GpusUnused
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Notes every three seconds; gives the seconds at which the user is told, and the seconds of rest.
    fn run(seconds: u64, rested: impl Fn(u64) -> [bool; 2], runs_from: u64) -> (Vec<u64>, u64) {
        let start = Instant::now();
        let (mut waste, mut told, mut rest) = (Waste::new(start), Vec::new(), Duration::ZERO);
        for second in (3..=seconds).step_by(3) {
            rest += waste.note(&rested(second), start + Duration::from_secs(second));
            told.extend(waste.notice(second > runs_from).map(|_| second));
        }
        (told, rest.as_secs())
    }

    #[test]
    fn a_cell_is_told_once_when_all_its_gpus_have_rested_for_a_minute() {
        assert_eq!(run(300, |_| [true, true], 0), (vec![60], 600));
        assert_eq!(run(300, |_| [true, false], 0), (vec![], 300), "one of them works");
        assert!(
            run(300, |second| [second % 57 != 0, true], 0).0.is_empty(),
            "it works now and then"
        );
        assert_eq!(run(300, |second| [second > 30, true], 0).0, [90]);
        assert_eq!(run(300, |_| [true, true], 90).0, [150], "its process had to start");
    }
}
