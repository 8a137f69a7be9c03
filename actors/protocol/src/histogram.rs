//! The durations that a node measures, in buckets as Prometheus reads them. A process has one node, so they are statics.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The upper bounds of the buckets in seconds. One set serves a commit of a millisecond and a cell of ten hours.
pub const BOUNDS: [f64; 14] = [
    0.002, 0.005, 0.02, 0.05, 0.2, 0.5, 2.0, 5.0, 20.0, 60.0, 300.0, 1_800.0, 7_200.0, 36_000.0,
];

/// Cells, from the start of their code to their reply.
pub static CELLS: Histogram = Histogram::new("cells");
/// Commands of any Raft group, from their proposal to their result.
pub static COMMITS: Histogram = Histogram::new("commits");
/// Cells in this host's line for GPUs.
pub static GPU_WAITS: Histogram = Histogram::new("gpu_waits");
/// Python processes, until they are ready.
pub static STARTS: Histogram = Histogram::new("starts");

pub struct Histogram {
    pub name: &'static str,
    /// The last bucket has no bound.
    buckets: [AtomicU64; BOUNDS.len() + 1],
    sum_us: AtomicU64,
}

/// A [`Histogram`] at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// The durations up to each of [`BOUNDS`], and then all of them.
    pub up_to: Vec<u64>,
    pub sum_us: u64,
}

impl Histogram {
    const fn new(name: &'static str) -> Self {
        Self {
            name,
            buckets: [const { AtomicU64::new(0) }; BOUNDS.len() + 1],
            sum_us: AtomicU64::new(0),
        }
    }

    pub fn record(&self, time: Duration) {
        let bucket = BOUNDS.partition_point(|bound| *bound < time.as_secs_f64());
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(time.as_micros() as u64, Ordering::Relaxed);
    }

    fn counts(&self) -> Counts {
        let sums = self.buckets.iter().scan(0, |sum, bucket| {
            *sum += bucket.load(Ordering::Relaxed);
            Some(*sum)
        });
        Counts {
            up_to: sums.collect(),
            sum_us: self.sum_us.load(Ordering::Relaxed),
        }
    }
}

/// All histograms of this process, by name.
pub fn all() -> BTreeMap<String, Counts> {
    let all = [&CELLS, &COMMITS, &GPU_WAITS, &STARTS];
    all.map(|it| (it.name.to_owned(), it.counts())).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_has_its_bound_and_everything_below() {
        let histogram = Histogram::new("test");
        for millis in [0, 2, 3, 40_000_000] {
            histogram.record(Duration::from_millis(millis));
        }
        let counts = histogram.counts();
        assert_eq!(counts.up_to[..2], [2, 3]);
        assert_eq!(counts.up_to[BOUNDS.len() - 1..], [3, 4]);
        assert_eq!(counts.sum_us, 40_000_005_000);
    }
}
