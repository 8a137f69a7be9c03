//! Tells a flood of outputs from a burst. Nodes do the work of carrying a flood, so Linux does not charge it to the kernel's user. Pure.

use std::time::Duration;

/// Bytes a second: four times the rate at which jupyter_server stops showing outputs.
const RATE: f64 = 4e6;

/// A message counts as at least so many bytes, which makes a thousand messages a second a flood too.
const SMALLEST: usize = 4_000;

/// The rate is taken over this time at least.
const WINDOW: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct Gauge {
    since: Duration,
    bytes: usize,
    was_above: bool,
}

impl Gauge {
    /// Counts one output. True at the end of a window that was above the rate, as the one before it was.
    pub(crate) fn step(&mut self, now: Duration, bytes: usize) -> bool {
        self.bytes = self.bytes.saturating_add(bytes.max(SMALLEST));
        let window = now.saturating_sub(self.since);
        if window < WINDOW {
            return false;
        }
        let is_above = std::mem::take(&mut self.bytes) as f64 > RATE * window.as_secs_f64();
        self.since = now;
        std::mem::replace(&mut self.was_above, is_above) && is_above
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds at which these outputs are called a flood.
    fn floods(outputs: impl IntoIterator<Item = (u64, usize)>) -> Vec<u64> {
        let mut gauge = Gauge::default();
        let found = outputs
            .into_iter()
            .filter(|(at, bytes)| gauge.step(Duration::from_millis(*at), *bytes));
        found.map(|(at, _)| at).collect()
    }

    #[test]
    fn large_and_many_outputs_are_a_flood_when_they_last() {
        assert_eq!(floods((1..4).map(|second| (second * 1_000, 50 << 20))), [2_000, 3_000]);
        assert_eq!(floods((1..=3_000).map(|half| (half / 2, 1))), [1_000, 1_500]);
    }

    #[test]
    fn a_large_picture_and_a_progress_bar_are_no_flood() {
        let none = Vec::<u64>::new();
        assert_eq!(floods([(600, 60 << 20), (601, 1), (1_200, 1), (9_000, 60 << 20)]), none);
        assert_eq!(floods((0..1_000).map(|tick| (tick * 10, 200))), none);
    }
}
