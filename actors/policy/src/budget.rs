//! The bytes that moves ahead of need may send, or that seats may load.

use crate::event::Micros;

/// Each host adds so many bytes a microsecond, which are MB a second: a thirtieth of 10 GbE.
const RATE: u64 = 40;

/// An unused budget is saved up for this long.
const SAVED_FOR: Micros = 600_000_000;

/// A token bucket for a whole cluster. The shell around a policy keeps it, because only the shell can learn a session's size.
#[derive(Clone, Copy, Debug, Default)]
pub struct Budget {
    /// The bytes that were spent and have not been earned back.
    owed: u64,
    at: Micros,
}

impl Budget {
    /// Takes the bytes of a move, or returns false if they are not there.
    pub fn spend(&mut self, now: Micros, hosts: usize, bytes: u64) -> bool {
        let rate = RATE * hosts as u64;
        let earned = now.saturating_sub(self.at).saturating_mul(rate);
        (self.owed, self.at) = (self.owed.saturating_sub(earned), now);
        let fits = self.owed.saturating_add(bytes) <= rate.saturating_mul(SAVED_FOR);
        if fits {
            self.owed += bytes;
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_spends_no_more_than_it_has_saved_and_earned() {
        let (mut budget, session) = (Budget::default(), 16_000_000_000);
        let moves = (0..=3_600).filter(|second| budget.spend(second * 1_000_000, 4, session));
        // Four hosts have saved 96 GB, and earn 576 GB in the hour.
        assert_eq!(moves.count(), 42);
        assert!(budget.spend(3_601_000_000, 4, 1_000_000), "a small session still moves");
        assert!(!budget.spend(u64::MAX, 4, 97_000_000_000));
    }
}
