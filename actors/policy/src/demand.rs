//! How many GPUs the next cell of a kernel will want.

use serde::{Deserialize, Serialize};

/// Numbers of GPUs are told apart as powers of two: 1, 2, up to 4, up to 8, up to 16, more.
pub(crate) const SIZES: usize = 6;

/// The sum of a kernel's weights.
pub(crate) const WHOLE: u32 = 256;

/// Each new cell takes over an eighth of the weights, so about the last dozen cells count.
const SHARE: u16 = 8;

/// The most GPUs of a size.
pub(crate) fn gpus_of(size: usize) -> u32 {
    1 << size
}

/// The size of so many GPUs. None for 0.
pub(crate) fn size_of(gpus: u32) -> Option<usize> {
    let exponent = gpus.checked_sub(1)?.checked_ilog2().map_or(0, |log| log as usize + 1);
    Some(exponent.min(SIZES - 1))
}

/// What a kernel's cells have wanted so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demand {
    /// The probability of each size, in 256ths.
    pub(crate) weights: [u16; SIZES],
    /// The most GPUs that a cell wanted. Room is kept for so many, which is also enough for smaller cells.
    pub(crate) largest: u32,
}

impl Demand {
    /// The demand of a kernel before its first cell, by the number of GPUs that the kernel was created with.
    pub(crate) fn said(gpus: u32) -> Self {
        let mut demand = Self {
            largest: gpus,
            ..Self::default()
        };
        if let Some(size) = size_of(gpus) {
            demand.weights[size] = WHOLE as u16;
        }
        demand
    }

    /// The size that cells want most often.
    pub(crate) fn usual(&self) -> u32 {
        let size = (0..SIZES).max_by_key(|size| self.weights[*size]);
        size.map_or(0, |size| gpus_of(size).min(self.largest))
    }

    pub(crate) fn cell(&mut self, gpus: u32) {
        self.largest = self.largest.max(gpus);
        let Some(size) = size_of(gpus) else { return };
        let mut rest = 0;
        for (other, weight) in self.weights.iter_mut().enumerate() {
            *weight -= weight.div_ceil(SHARE);
            if other != size {
                rest += *weight;
            }
        }
        self.weights[size] = WHOLE as u16 - rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_the_last_cells_and_remembers_the_largest() {
        let mut demand = Demand::said(1);
        demand.cell(8);
        assert_eq!((demand.weights, demand.largest), ([224, 0, 0, 32, 0, 0], 8));
        (0..60).for_each(|_| demand.cell(1));
        assert_eq!((demand.weights, demand.largest), ([256, 0, 0, 0, 0, 0], 8));
        demand.cell(3);
        assert_eq!(demand.weights.iter().sum::<u16>(), 256);
    }

    #[test]
    fn sizes_are_powers_of_two() {
        let sizes = [1, 2, 3, 4, 5, 8, 9, 16, 17, 1_024].map(size_of);
        assert_eq!(sizes, [0, 1, 2, 2, 3, 3, 4, 4, 5, 5].map(Some));
        assert_eq!(size_of(0), None);
        assert_eq!(gpus_of(3), 8);
    }
}
