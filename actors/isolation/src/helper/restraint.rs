//! Decides which users give way on busy processors. An even share doubles a neighbour's time, and the work that an excess makes for Linux
//! and the nodes comes on top. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

/// The weights of a user and of a restrained user, who gets a fifth of a processor that one other user wants too.
pub(super) const WEIGHT: u32 = 100;
pub(super) const RESTRAINED: u32 = 25;

/// A user is restrained for this long after the last excess.
const LASTS: Duration = Duration::from_secs(10);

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

/// The restrained users, each with the time of their last excess.
pub(super) struct Restraints<User>(BTreeMap<User, Duration>);

impl<User: Ord + Clone> Restraints<User> {
    pub(super) fn new() -> Self {
        Self(BTreeMap::new())
    }

    pub(super) fn step(&mut self, now: Duration, found: Vec<(User, Excess)>) -> Vec<Change<User>> {
        let mut changes = Vec::new();
        for (user, excess) in found {
            if self.0.insert(user.clone(), now).is_none() {
                changes.push(Change::Restrain(user, excess));
            }
        }
        let over = self.0.extract_if(.., |_, last| now >= *last + LASTS);
        changes.extend(over.map(|(user, _)| Change::Release(user)));
        changes
    }

    pub(super) fn users(&self) -> impl Iterator<Item = &User> {
        self.0.keys()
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
            step(5, &[("ada", Excess::Processes), ("bob", Excess::BusyThreads)]),
            [Change::Restrain("bob", Excess::BusyThreads)]
        );
        assert_eq!(step(14, &[]), []);
        assert_eq!(step(15, &[("bob", Excess::Memory)]), [Change::Release("ada")]);
        assert_eq!(restraints.users().collect::<Vec<_>>(), [&"bob"]);
    }
}
