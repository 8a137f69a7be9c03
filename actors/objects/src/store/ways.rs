//! Decides whether a large chunk is written into the page cache or directly to the disk.
//!
//! The page cache hides a slow disk. But in a virtual machine whose host takes free memory back, its fresh pages cost several times as
//! much as the disk does. Nothing tells which is the case, so the store times both ways.

use std::time::Duration;

/// The page cache has to be so many times as fast. Its time is all the processor's, and the disk has yet to do its part.
const CACHE_PENALTY: f64 = 2.0;
/// The slower way is tried again when the faster one has taken so many times as long as that trial will.
const BETWEEN_TRIALS: f64 = 20.0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    Cached,
    Direct,
}

#[derive(Debug, Default)]
pub(super) struct Ways {
    /// Recent seconds for a byte, by way. Zero makes each way come first once.
    paces: [f64; 2],
    /// The seconds of all writes since the last trial.
    spent: f64,
}

impl Ways {
    pub(super) fn choose(&mut self, bytes: u64) -> Way {
        let (faster, slower) = self.ranked();
        if self.spent <= BETWEEN_TRIALS * self.paces[slower as usize] * bytes as f64 {
            return faster;
        }
        self.spent = 0.0;
        slower
    }

    pub(super) fn note(&mut self, way: Way, bytes: u64, took: Duration) {
        let (is_faster, pace) = (way == self.ranked().0, took.as_secs_f64() / bytes.max(1) as f64);
        let known = &mut self.paces[way as usize];
        // The pace of the slower way is too old to count.
        *known = if is_faster && *known > 0.0 {
            pace.midpoint(*known)
        } else {
            pace
        };
        self.spent += took.as_secs_f64();
    }

    fn ranked(&self) -> (Way, Way) {
        if self.paces[Way::Direct as usize] < CACHE_PENALTY * self.paces[Way::Cached as usize] {
            (Way::Direct, Way::Cached)
        } else {
            (Way::Cached, Way::Direct)
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const CHUNK: u64 = 4 << 20;

    /// The milliseconds of so many chunks, on a host where the two ways take `cached` and `direct` for each.
    fn write(ways: &mut Ways, chunks: u64, [cached, direct]: [u64; 2]) -> u64 {
        let one = |_| {
            let way = ways.choose(CHUNK);
            let took = if way == Way::Cached { cached } else { direct };
            ways.note(way, CHUNK, Duration::from_millis(took));
            took
        };
        (0..chunks).map(one).sum()
    }

    #[test]
    fn a_slow_disk_stays_behind_the_page_cache() {
        assert!(write(&mut Ways::default(), 2000, [2, 40]) < 2000 * 2 * 11 / 10);
    }

    #[test]
    fn costly_pages_are_avoided() {
        assert!(write(&mut Ways::default(), 2000, [15, 3]) < 2000 * 3 * 11 / 10);
    }

    #[test]
    fn one_stall_of_the_disk_does_not_decide_for_good() {
        let mut ways = Ways::default();
        write(&mut ways, 10, [15, 3]);
        write(&mut ways, 1, [15, 500]);
        write(&mut ways, 400, [15, 3]);
        assert!(write(&mut ways, 1000, [15, 3]) < 1000 * 3 * 11 / 10);
    }

    proptest! {
        #[test]
        fn the_choice_follows_a_host_that_changes(before in [1..100u64, 1..100u64], now in [1..100u64, 1..100u64]) {
            let mut ways = Ways::default();
            write(&mut ways, 50, before);
            write(&mut ways, 5000, now);
            let wanted = if now[1] <= 2 * now[0] { now[1] } else { now[0] };
            prop_assert!(write(&mut ways, 5000, now) < 5000 * wanted * 11 / 10);
        }
    }
}
