//! Several small changes as one: applying a change costs a Python process a millisecond, however little is in it.

use std::collections::BTreeSet;

use nbos_python::Group;

use crate::core::Micros;
use crate::state::Delta;

/// `RANK_VARIABLES` in `nbos_kernel/wire/delta.py`.
const VARIABLES: u8 = 3;

/// How the keys of `nbos_kernel/settings/history.py` begin.
const HISTORY: [&str; 2] = ["@in:", "@last"];

/// A change with more groups is worth an apply of its own.
const MOST_GROUPS: usize = 128;

/// Small changes with shorter pauses between them are a burst.
const PAUSE_US: Micros = 200_000;

/// A standby's process is at most this far behind in a burst. A take-over does not wait for that time to pass.
const MOST_LAG_US: Micros = 500_000;

/// When a standby applies changes: single and large ones at once, those of a burst the more seldom the longer it has lasted.
#[derive(Default)]
pub(super) struct Pace {
    burst_since: Micros,
    changed_at: Micros,
    gathers_until: Micros,
}

impl Pace {
    pub(super) fn changed(&mut self, delta: Option<&Delta>, now: Micros) {
        if now >= self.changed_at + PAUSE_US || !delta.is_some_and(is_simple) {
            (self.burst_since, self.gathers_until) = (now, 0);
        }
        self.changed_at = now;
    }

    /// The process has been sent the newest change.
    pub(super) fn caught_up(&mut self, now: Micros) {
        self.gathers_until = now + (now.saturating_sub(self.burst_since) / 2).min(MOST_LAG_US);
    }

    pub(super) fn gathers_until(&self) -> Micros {
        self.gathers_until.min(self.changed_at + PAUSE_US)
    }
}

/// Adds the next change to a batch, if applying both at once leaves what applying them in turn does. False leaves the batch as it was.
pub(super) fn join(batch: &mut Delta, next: &Delta) -> bool {
    if !is_simple(batch) || !is_simple(next) || batch.pinned != next.pinned {
        return false;
    }
    let names: BTreeSet<&String> = batch.groups.iter().flat_map(|group| &group.names).collect();
    let fits = |new: &Group| match batch.groups.iter().find(|old| old.key == new.key) {
        Some(old) => old.names == new.names,
        None => !new.names.iter().any(|name| names.contains(name)),
    };
    if !next.groups.iter().all(fits) {
        return false;
    }
    for new in &next.groups {
        // A variable keeps its place, because that gives the order of the namespace.
        match batch.groups.iter_mut().find(|old| old.key == new.key) {
            Some(old) => old.clone_from(new),
            None => batch.groups.push(new.clone()),
        }
    }
    batch.execution_count = next.execution_count;
    true
}

/// Whether the delta only sets small variables and history, and so can be batched. Deletions, settings, imports and classes take effect in
/// the order of their cells.
fn is_simple(delta: &Delta) -> bool {
    let is_simple = |group: &Group| {
        let is_variables = group.rank == VARIABLES && !group.key.starts_with('@');
        group.buffers.is_empty() && (is_variables || HISTORY.iter().any(|key| group.key.starts_with(key)))
    };
    delta.deleted.is_empty() && delta.groups.len() <= MOST_GROUPS && delta.groups.iter().all(is_simple)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The change of cell `number`. Each letter of a word is a variable of one group.
    fn change(number: u8, groups: &str) -> Delta {
        let group = |word: &str| Group {
            key: if word.starts_with('@') { word } else { &word[..1] }.to_owned(),
            names: word.chars().take_while(|it| *it != '@').map(String::from).collect(),
            rank: VARIABLES,
            inline: vec![number].into(),
            buffers: Vec::new(),
        };
        Delta {
            groups: groups.split(' ').map(group).collect(),
            deleted: Vec::new(),
            pinned: Vec::new(),
            execution_count: number.into(),
            is_released: false,
        }
    }

    #[test]
    fn the_newest_value_stands_where_its_variable_came_first() {
        let mut batch = change(1, "ab c @in:0");
        assert!(join(&mut batch, &change(2, "d ab @in:0")));
        let seen: Vec<_> = batch.groups.iter().map(|it| (it.key.as_str(), it.inline[0])).collect();
        assert_eq!(seen, [("a", 2), ("c", 1), ("@in:0", 2), ("d", 2)]);
        assert_eq!(batch.execution_count, 2);
    }

    /// The times at which a standby applies a change that comes every `pause` for ten seconds.
    fn applies(groups: &str, pause: usize) -> Vec<Micros> {
        let mut pace = Pace::default();
        let is_applied = |now: &Micros| {
            pace.changed(Some(&change(1, groups)), *now);
            assert!(
                pace.gathers_until() <= now + PAUSE_US,
                "the last change of a burst is applied soon"
            );
            (pace.gathers_until() <= *now).then(|| pace.caught_up(*now)).is_some()
        };
        (1_000_000..11_000_000).step_by(pause).filter(is_applied).collect()
    }

    #[test]
    fn only_bursts_of_small_changes_gather() {
        assert_eq!(applies("a", 250_000).len(), 40);
        assert_eq!(applies("@cwd", 5_000).len(), 2_000);
        let burst = applies("a", 5_000);
        assert!((20..40).contains(&burst.len()) && burst.windows(2).all(|two| two[1] - two[0] <= MOST_LAG_US));
    }

    #[test]
    fn new_aliases_settings_classes_and_deletions_stay_apart() {
        let (mut deletes, mut defines) = (change(2, "x"), change(2, "x"));
        deletes.deleted.push("c".to_owned());
        defines.groups[0].rank = VARIABLES - 1;
        for other in [change(2, "a b"), change(2, "dc"), change(2, "@cwd"), deletes, defines] {
            let mut batch = change(1, "ab c");
            assert!(
                !join(&mut batch, &other) && !join(&mut other.clone(), &batch),
                "{other:?}"
            );
            assert_eq!(batch, change(1, "ab c"));
        }
    }
}
