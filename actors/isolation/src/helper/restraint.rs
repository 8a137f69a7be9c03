//! Decides which users give way on busy processors. An even share doubles a neighbour's time, and the work that an excess makes for Linux
//! and the nodes comes on top. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

/// The weights of a user and of a restrained user, who gets a fifth of a processor that one other user wants too.
pub(super) const WEIGHT: u32 = 100;
pub(super) const RESTRAINED: u32 = 25;

/// A user is restrained for this long after the last excess.
const LASTS: Duration = Duration::from_secs(10);

/// Threads count as busy when every look for this long has found them so. All threads of a kernel want to run for a moment when it is
/// started or ended.
const BUSY_FOR: Duration = Duration::from_secs(1);

/// Libraries start one thread a processor. Several of them at once stay below this; a pool of processes that each do so does not.
pub(super) const THREADS_A_PROCESSOR: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Excess {
    /// More threads want to run than [`THREADS_A_PROCESSOR`] allows.
    BusyThreads,
    /// Nine tenths of the processes that the user may have.
    Processes,
    /// Linux has ended a process for want of memory.
    Memory,
    /// The node has reported a flood of outputs.
    Outputs,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change<User> {
    Restrain(User, Excess),
    Release(User),
}

pub(super) struct Restraints<User> {
    /// The restrained users, each with the time of their last excess.
    restrained: BTreeMap<User, Duration>,
    /// The users who had too many busy threads at the last look, and since when they have.
    busy: BTreeMap<User, Duration>,
}

impl<User: Ord + Clone> Restraints<User> {
    pub(super) fn new() -> Self {
        Self {
            restrained: BTreeMap::new(),
            busy: BTreeMap::new(),
        }
    }

    pub(super) fn step(&mut self, now: Duration, found: Vec<(User, Excess)>) -> Vec<Change<User>> {
        let (was_busy, mut changes) = (std::mem::take(&mut self.busy), Vec::new());
        for (user, excess) in found {
            if excess == Excess::BusyThreads {
                let since = was_busy.get(&user).copied().unwrap_or(now);
                self.busy.insert(user.clone(), since);
                if now < since + BUSY_FOR {
                    continue;
                }
            }
            if self.restrained.insert(user.clone(), now).is_none() {
                changes.push(Change::Restrain(user, excess));
            }
        }
        let over = self.restrained.extract_if(.., |_, last| now >= *last + LASTS);
        changes.extend(over.map(|(user, _)| Change::Release(user)));
        changes
    }

    pub(super) fn users(&self) -> impl Iterator<Item = &User> {
        self.restrained.keys()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_restrained_once_and_released_when_the_last_excess_is_long_ago() {
        let mut restraints = Restraints::new();
        let mut step = |second, found: &[_]| restraints.step(Duration::from_secs(second), found.to_vec());
        assert_eq!(
            step(0, &[("ada", Excess::Memory), ("ada", Excess::Outputs)]),
            [Change::Restrain("ada", Excess::Memory)]
        );
        assert_eq!(
            step(5, &[("ada", Excess::Processes), ("bob", Excess::Outputs)]),
            [Change::Restrain("bob", Excess::Outputs)]
        );
        assert_eq!(step(14, &[]), []);
        assert_eq!(step(15, &[("bob", Excess::Memory)]), [Change::Release("ada")]);
        assert_eq!(restraints.users().collect::<Vec<_>>(), [&"bob"]);
    }

    /// One character for each look, four a second, and `#` where it finds busy threads. Gives the looks that change the user's weight.
    fn changes(looks: &str) -> Vec<usize> {
        let mut restraints = Restraints::new();
        let changing = looks.char_indices().filter(|(look, sign)| {
            let found = Vec::from_iter((*sign == '#').then_some(("bob", Excess::BusyThreads)));
            !restraints
                .step(Duration::from_millis(250) * *look as u32, found)
                .is_empty()
        });
        changing.map(|(look, _)| look).collect()
    }

    #[test]
    fn threads_that_are_busy_for_a_moment_neither_begin_nor_prolong_a_restraint() {
        for moments in ["#", "####", "####.####.####", "#........#"] {
            assert_eq!(changes(moments), [0; 0], "{moments}");
        }
        assert_eq!(changes("#.#####"), [6]);
        assert_eq!(changes(&format!("######{}", "...##".repeat(10))), [4, 45]);
    }
}
