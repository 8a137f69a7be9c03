//! Random choices that can be made again.

use std::ops::RangeInclusive;
use std::time::Duration;

/// A stream of choices (splitmix64). Its start is printed, so that a failure can be repeated.
#[derive(Debug)]
pub struct Seed(u64);

impl Seed {
    /// `NBOS_SEED`, else the time.
    pub fn announced() -> Self {
        Self::announced_or(nbos_protocol::time::now().as_nanos() as u64)
    }

    /// `NBOS_SEED`, else this seed.
    pub(crate) fn announced_or(usual: u64) -> Self {
        let given = std::env::var("NBOS_SEED").ok().and_then(|text| text.parse().ok());
        let seed = given.unwrap_or(usual);
        println!("seed {seed}; repeat with NBOS_SEED={seed}");
        Self(seed)
    }

    /// The value of `NBOS_SEED` that gives the choices from here on.
    pub fn state(&self) -> u64 {
        self.0
    }

    /// A number from `low` to `high`, both included.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.next() % (high - low + 1)
    }

    /// A time from nothing to `limit`.
    pub fn up_to(&mut self, limit: Duration) -> Duration {
        Duration::from_micros(self.between(0, limit.as_micros() as u64))
    }

    /// Returns at a random moment within these times, so that a fault or a request meets the cluster in another state each run.
    pub async fn moment(&mut self, milliseconds: RangeInclusive<u64>) {
        let micros = self.between(milliseconds.start() * 1_000, milliseconds.end() * 1_000);
        tokio::time::sleep(Duration::from_micros(micros)).await;
    }

    pub fn one_of<'a, T>(&mut self, choices: &'a [T]) -> &'a T {
        &choices[self.between(0, choices.len() as u64 - 1) as usize]
    }

    /// Another stream, for a choice of its own.
    pub fn fork(&mut self) -> Self {
        Self(self.next())
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}
