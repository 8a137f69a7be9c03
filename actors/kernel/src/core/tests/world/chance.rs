//! Numbers from a seed.

/// Decides what happens next.
pub(in crate::core::tests) struct Chance(u64);

impl Chance {
    pub(in crate::core::tests) fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1)
    }

    /// xorshift64*: enough for schedules, and the same everywhere.
    pub(super) fn next(&mut self) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        self.0.wrapping_mul(0x2545_F491_4F6C_DD1D)
    }

    pub(in crate::core::tests) fn below(&mut self, bound: usize) -> usize {
        (self.next() % bound as u64) as usize
    }

    pub(in crate::core::tests) fn one_in(&mut self, bound: usize) -> bool {
        self.below(bound) == 0
    }
}
