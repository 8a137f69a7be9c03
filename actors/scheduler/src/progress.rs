//! Whether a move is slow or stuck. Pure: the time is a parameter, in microseconds.

/// A move without progress is given up after this time, and so is one whose old replica still runs a cell.
const STUCK_US: u64 = 600_000_000;

/// A process that loads the session counts as progress for so long. Its replica gives it two minutes first and sixteen next, so this
/// is enough for an import of ten minutes; a process that fails again and again must not hold up other moves for ever.
const LOADS_US: u64 = 3_600_000_000;

/// The progress that the mover has seen in one phase of a move. A new leader begins anew.
pub(crate) struct Progress {
    began_us: u64,
    last_us: u64,
    /// The fewest chunks that the new replica has lacked. Cells make the number rise and fall, which is no progress.
    fewest: u64,
}

impl Progress {
    pub(crate) fn new(now_us: u64) -> Self {
        Self {
            began_us: now_us,
            last_us: now_us,
            fewest: u64::MAX,
        }
    }

    /// The new replica lacks so many chunks.
    pub(crate) fn lacks(&mut self, chunks: u64, now_us: u64) {
        if (1..self.fewest).contains(&chunks) {
            (self.fewest, self.last_us) = (chunks, now_us);
        }
    }

    /// The new replica's host has the session, and its process is loading it.
    pub(crate) fn loads(&mut self, now_us: u64) {
        self.last_us = self.last_us.max(now_us.min(self.began_us + LOADS_US));
    }

    pub(crate) fn is_stuck(&self, now_us: u64) -> bool {
        now_us.saturating_sub(self.last_us) >= STUCK_US
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The minute in which the move is given up.
    fn given_up(seen: impl Fn(&mut Progress, u64, u64)) -> Option<u64> {
        let mut progress = Progress::new(0);
        (0..200).find(|minute| {
            seen(&mut progress, *minute, minute * 60_000_000);
            progress.is_stuck(minute * 60_000_000)
        })
    }

    #[test]
    fn only_a_move_without_progress_is_given_up() {
        assert_eq!(given_up(|_, _, _| {}), Some(10));
        assert_eq!(given_up(|it, minute, now| it.lacks(6 + minute % 2, now)), Some(10));
        assert_eq!(given_up(|it, minute, now| it.lacks(500 - minute, now)), None);
        assert_eq!(given_up(|it, _, now| it.loads(now)), Some(70));
    }
}
