//! Cells and pauses for traces that know only when GPUs were held.

use std::time::Duration;

use crate::random::Random;
use crate::session::{Cell, Session};

/// Assumed: what a cell computes on average.
const CELL: Duration = Duration::from_secs(300);

/// Longer jobs get longer cells, so that a year of accounting fits into memory.
const MAX_CELLS: u64 = 200;

impl Session {
    /// Divides each cell into shorter ones that compute for this share of its time (0 to 1), with pauses between them. The first begins and
    /// the last ends as the whole did, so a reservation costs what it did. Lengths are exponential, and the same at every call.
    pub fn compute_only(&mut self, share: f64) {
        if !(0.0..1.0).contains(&share) {
            return;
        }
        let mut random = Random::stream(0, self.number as u64);
        let (mut cells, mut clock) = (Vec::new(), Duration::ZERO);
        for whole in &self.cells {
            let busy = whole.duration.mul_f64(share).min(whole.duration);
            let count = (busy.as_secs() / CELL.as_secs()).clamp(2, MAX_CELLS);
            let pauses = divide(whole.duration - busy, count - 1, &mut random);
            clock = clock.max(whole.submit);
            for (duration, pause) in divide(busy, count, &mut random)
                .into_iter()
                .zip(pauses.into_iter().chain([Duration::ZERO]))
            {
                cells.push(Cell {
                    submit: clock,
                    duration,
                    ..*whole
                });
                clock += duration + pause;
            }
        }
        (self.cells, self.closes) = (cells, self.closes.max(clock));
    }
}

/// Cuts a time at random places.
fn divide(time: Duration, parts: u64, random: &mut Random) -> Vec<Duration> {
    let cuts = (1..parts).map(|_| time.mul_f64(random.unit()).min(time));
    let mut cuts: Vec<Duration> = cuts.chain([Duration::ZERO, time]).collect();
    cuts.sort_unstable();
    cuts.windows(2).map(|pair| pair[1] - pair[0]).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::usage::Usage;

    proptest! {
        #[test]
        fn a_job_keeps_its_time_and_computes_its_share(seconds in 0_u64..3_000_000, share in 0.0..1.0) {
            let (submit, duration) = (Duration::from_secs(7), Duration::from_secs(seconds));
            let mut session = Session::of(3, vec![Cell { gpus: 2, submit, duration, usage: Usage::default() }]);
            session.compute_only(share);
            let found = Session::of(3, session.cells);
            prop_assert_eq!((found.opens, found.closes, found.gpus), (submit, submit + duration, 2));
            prop_assert_eq!(found.cells.iter().map(|cell| cell.duration).sum::<Duration>(), duration.mul_f64(share));
            prop_assert!(found.cells.windows(2).all(|pair| pair[0].submit + pair[0].duration <= pair[1].submit));
        }
    }
}
