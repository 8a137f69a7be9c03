//! The variables of a stored state, and the difference between two states. Both come from the manifest alone, without Python.

use std::collections::BTreeMap;

use nbos_protocol::history::{Change, Variable};
use nbos_protocol::internal::Pin;
use nbos_python::{Group, about};

/// The variables of one state by name, each with the group that holds it.
pub(crate) struct Variables<'a>(BTreeMap<&'a str, (Variable, Option<&'a Group>)>);

impl<'a> Variables<'a> {
    pub(crate) fn of(groups: impl IntoIterator<Item = &'a Group>, pinned: &'a [Pin]) -> Self {
        let mut found = BTreeMap::new();
        for group in groups {
            let mut listed = group.names.iter().filter(|name| is_listed(name));
            let first = listed.next().filter(|_| listed.next().is_some());
            let named = group.names.iter().zip(about::variables(group));
            for (name, mut variable) in named.filter(|(name, _)| is_listed(name)) {
                variable.group = first.cloned();
                found.insert(name.as_str(), (variable, Some(group)));
            }
        }
        for pinned in pinned.iter().filter(|pinned| is_listed(&pinned.name)) {
            let entry = found.entry(pinned.name.as_str());
            let (variable, _) = entry.or_insert_with(|| (Variable::named(&pinned.name), None));
            variable.pinned = true;
            variable.type_name.get_or_insert_with(|| pinned.type_name.clone());
        }
        Self(found)
    }

    /// All of them, in the order of their names.
    pub(crate) fn list(self) -> Vec<Variable> {
        self.0.into_values().map(|(variable, _)| variable).collect()
    }

    /// The variables that differ from an earlier state, in the order of their names. A removed variable is shown as it was.
    pub(crate) fn since(self, mut before: Self) -> Vec<Variable> {
        let mut differing = Vec::new();
        // A group is compared once, however many names it has.
        let mut same = BTreeMap::new();
        for (name, (mut variable, group)) in self.0 {
            variable.change = match (before.0.remove(name), group) {
                (None, _) => Some(Change::Added),
                (Some((old, Some(was))), Some(is)) => {
                    let is_same = *same.entry((&was.key, &is.key)).or_insert_with(|| was == is);
                    let is_alone = was.names.len() == 1 && is.names.len() == 1;
                    (!is_same).then(|| match is_alone || looks_different(&old, &variable) {
                        true => Change::Changed,
                        false => Change::MaybeChanged,
                    })
                }
                (Some((old, was)), is) => {
                    (was.is_some() || is.is_some() || looks_different(&old, &variable)).then_some(Change::Changed)
                }
            };
            differing.extend(variable.change.is_some().then_some(variable));
        }
        for mut variable in before.list() {
            variable.change = Some(Change::Removed);
            differing.push(variable);
        }
        differing.sort_by(|a, b| a.name.cmp(&b.name));
        differing
    }
}

/// Names with an underscore in front are left out, as `%who` does; outputs such as `_7` are among them. Pinned files and the pinned parts of
/// libraries are no variables.
pub(crate) fn is_listed(name: &str) -> bool {
    !name.starts_with(['_', '@']) && !name.contains(['.', '/', ' '])
}

fn looks_different(old: &Variable, new: &Variable) -> bool {
    let is_known = old.type_name.is_some() && new.type_name.is_some();
    is_known
        && (&old.type_name, &old.dtype, &old.shape, &old.value) != (&new.type_name, &new.dtype, &new.shape, &new.value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(names: &[&str], inline: &'static str, about: &str) -> Group {
        let group = Group {
            key: names[0].to_owned(),
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            rank: 3,
            inline: inline.into(),
            buffers: Vec::new(),
        };
        about::attach(group, about)
    }

    #[test]
    fn a_difference_says_no_more_than_the_bytes_tell() {
        let before = [
            group(&["a", "b"], "1", "list\t\t(1)\ndict\t\t(1)"),
            group(&["gone"], "1", "int"),
            group(&["lone"], "1", "Net"),
            group(&["same"], "1", "Net"),
            group(&["shown"], "1", "Net"),
        ];
        let after = [
            group(&["a", "b"], "2", "list\t\t(2)\ndict\t\t(1)"),
            group(&["lone"], "2", "Net"),
            group(&["new"], "1", "int"),
            group(&["same"], "1", "Net"),
            group(&["shown", "_7"], "2", "Net\n"),
        ];
        let differing = Variables::of(&after, &[]).since(Variables::of(&before, &[]));
        let found: Vec<_> = differing
            .iter()
            .map(|it| (it.name.as_str(), it.change.unwrap()))
            .collect();
        let expected = [
            ("a", Change::Changed),
            ("b", Change::MaybeChanged),
            ("gone", Change::Removed),
            ("lone", Change::Changed),
            ("new", Change::Added),
            ("shown", Change::MaybeChanged),
        ];
        assert_eq!(found, expected);
    }
}
