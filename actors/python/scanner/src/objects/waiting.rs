//! The numbers of the nodes that a scan has yet to recall.
//!
//! They leave in rising order, round after round. That is mostly the order of the objects and of their notes in memory, whereas the order
//! of a graph's references would miss the processor's cache three times for each node.

use super::Result;

const BITS: usize = u64::BITS as usize;

#[derive(Default)]
pub(super) struct Waiting {
    /// A bit for each number, and one for each of these words that is not zero.
    words: Vec<u64>,
    summary: Vec<u64>,
    /// The word that this round has reached, and the numbers from there on.
    at: usize,
    ahead: usize,
    /// The numbers that wait for the next round, and their first word.
    behind: usize,
    first_behind: usize,
}

impl Waiting {
    #[inline(always)]
    pub(super) fn insert(&mut self, number: u32) -> Result {
        let (at, bit) = (number as usize / BITS, 1 << (number as usize % BITS));
        if at >= self.words.len() {
            self.reach(at)?;
        }
        if self.words[at] & bit == 0 {
            self.words[at] |= bit;
            self.summary[at / BITS] |= 1 << (at % BITS);
            if at >= self.at {
                self.ahead += 1;
            } else {
                self.first_behind = if self.behind == 0 {
                    at
                } else {
                    self.first_behind.min(at)
                };
                self.behind += 1;
            }
        }
        Ok(())
    }

    #[inline(always)]
    pub(super) fn pop(&mut self) -> Option<u32> {
        if self.ahead == 0 {
            (self.at, self.ahead, self.behind) = (self.first_behind, self.behind, 0);
        }
        self.ahead = self.ahead.checked_sub(1)?;
        if self.words[self.at] == 0 {
            let (mut row, mut later) = (self.at / BITS, u64::MAX << (self.at % BITS));
            while self.summary[row] & later == 0 {
                (row, later) = (row + 1, u64::MAX);
            }
            self.at = row * BITS + (self.summary[row] & later).trailing_zeros() as usize;
        }
        let word = &mut self.words[self.at];
        let number = self.at * BITS + word.trailing_zeros() as usize;
        *word &= *word - 1;
        if *word == 0 {
            self.summary[self.at / BITS] &= !(1 << (self.at % BITS));
        }
        Some(number as u32)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ahead + self.behind == 0
    }

    #[cold]
    fn reach(&mut self, at: usize) -> Result {
        let rows = (at / BITS + 1).next_power_of_two();
        self.words.try_reserve_exact(rows * BITS - self.words.len())?;
        self.summary.try_reserve_exact(rows - self.summary.len())?;
        self.words.resize(rows * BITS, 0);
        self.summary.resize(rows, 0);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::memory::mix;
    use super::*;

    #[test]
    fn each_number_that_waits_leaves_once() {
        for (seed, most) in (0..200).zip([3, 70, 5000, 3_000_000].into_iter().cycle()) {
            let (mut waiting, mut model, mut random) = (Waiting::default(), BTreeSet::new(), seed);
            for step in 0..4000 {
                random = mix(random, step);
                if step < 2000 && random % 7 < 2 + seed % 4 {
                    let number = (random >> 32) as u32 % most;
                    assert!(waiting.insert(number).is_ok());
                    model.insert(number);
                } else {
                    let is_right = waiting.pop().map_or(model.is_empty(), |it| model.remove(&it));
                    assert!(is_right, "seed {seed}, step {step}");
                }
                assert_eq!(waiting.is_empty(), model.is_empty());
            }
        }
    }
}
