//! Whether a device works, as far as the looks at it show. Pure.

use std::time::Instant;

use crate::hardware::Reading;

#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// The newest look, and the newest one that found the device at work.
    looked: Option<Instant>,
    worked: Option<Instant>,
}

impl Activity {
    /// A device that does not measure its work, such as a slice of a GPU, counts as at work while anything is on it.
    pub(crate) fn note(&mut self, look: &Reading, now: Instant) {
        let is_occupied = look.memory_used > 0 || !look.processes.is_empty();
        self.looked = Some(now);
        if look.utilisation.map_or(is_occupied, |percent| percent > 0) {
            self.worked = Some(now);
        }
    }

    /// Whether the device was looked at since then, and was never at work.
    pub(crate) fn has_rested_since(&self, since: Instant) -> bool {
        self.looked.is_some_and(|at| at > since) && self.worked.is_none_or(|at| at <= since)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::hardware::Occupancy;

    #[test]
    fn a_device_has_rested_only_when_looks_show_it() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let look = |utilisation, memory_used| Reading {
            memory_used,
            utilisation,
            processes: Vec::new(),
            occupancy: Occupancy::Clear,
        };
        let mut activity = Activity::default();
        assert!(!activity.has_rested_since(at(0)), "nothing is known");
        activity.note(&look(Some(30), 1), at(1));
        activity.note(&look(Some(0), 1), at(3));
        assert_eq!(
            [0, 2, 4].map(|since| activity.has_rested_since(at(since))),
            [false, true, false]
        );
        activity.note(&look(None, 0), at(5));
        assert!(activity.has_rested_since(at(4)));
        activity.note(&look(None, 1), at(7));
        assert!(!activity.has_rested_since(at(6)), "its work is not measured");
    }
}
