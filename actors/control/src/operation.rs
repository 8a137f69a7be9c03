//! The cluster's level, the rules that commands have set, and paused hosts. Pure.
//!
//! All three are documents, so every level can read them in a snapshot.

use std::sync::Arc;

use nbos_protocol::internal::ErrorCode;
use nbos_protocol::rules::Overrides;
use nbos_protocol::{Level, NodeName};
use serde::{Deserialize, Serialize};

use crate::state::{Command, ControlState, Outcome};

/// The format of a log entry that is a [`SetRules`]. Nodes below [`Level::RULES`] cannot read it.
pub(crate) const RULES_FORMAT: u8 = 20;

const SHELF: &str = "operation";
pub(crate) const RULES: &str = "operation/settings";
/// Each level that the cluster has reached has a document of its own, so a late proposal cannot lower the level.
const LEVEL: &str = "level-";

/// Replaces the JSON of the [`Overrides`], unless another change came first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetRules {
    pub(crate) before: Option<Arc<str>>,
    pub(crate) after: Arc<str>,
    pub(crate) at_us: u64,
}

impl ControlState {
    /// The highest level whose messages and formats the nodes may use.
    pub fn level(&self) -> Level {
        let names = self.documents.shelf(SHELF).map(|(name, _)| name);
        let reached = names.filter_map(|name| name.strip_prefix(LEVEL)?.parse().ok());
        reached.max().map_or(Level::FIRST, Level::new)
    }

    /// Whether a host gives its cells to other hosts until its node has started again.
    pub fn is_paused(&self, host: &NodeName) -> bool {
        let (pause, record) = (self.documents.get(&pause_document(host)), self.hosts.get(host));
        pause
            .zip(record)
            .is_some_and(|(pause, record)| pause.text.parse() == Ok(record.incarnation))
    }

    /// The number of replicas, if a command has set it.
    pub(crate) fn replicas_by_command(&self) -> Option<usize> {
        serde_json::from_str::<Overrides>(self.rules_text()?).ok()?.replicas
    }

    pub(crate) fn rules_text(&self) -> Option<&Arc<str>> {
        self.documents.get(RULES).map(|document| &document.text)
    }

    /// Followers get the change as a document.
    pub(crate) fn set_rules(&mut self, SetRules { before, after, at_us }: SetRules) -> Outcome {
        // The second case is the same entry once more: its first answer was lost.
        if self.rules_text() != before.as_ref() && self.rules_text() != Some(&after) {
            let why = "another command changed the settings at the same time; try again";
            return Outcome::Refused(ErrorCode::RulesChanged.refusal(why));
        }
        let (name, text) = (RULES.to_owned(), after);
        self.apply_and_keep(Command::PutDocument { name, text, at_us })
    }
}

pub(crate) fn level_document(level: Level) -> String {
    format!("{SHELF}/{LEVEL}{level}")
}

/// The document has the incarnation of the process that is paused.
pub(crate) fn pause_document(host: &NodeName) -> String {
    format!("paused/{host}")
}

#[cfg(test)]
mod tests {
    use nbos_consensus::{StateMachine, stored};

    use super::*;
    use crate::ControlMachine;

    fn set(before: Option<&str>, after: &str) -> SetRules {
        SetRules {
            before: before.map(Arc::from),
            after: after.into(),
            at_us: 1,
        }
    }

    fn put(state: &mut ControlState, name: String, text: &str) {
        let (text, at_us) = (text.into(), 1);
        state.apply(Command::PutDocument { name, text, at_us });
    }

    #[test]
    fn of_two_changes_from_one_state_the_second_is_refused() {
        let mut state = ControlState::default();
        assert_eq!(state.set_rules(set(None, "a")), Outcome::Done);
        assert_eq!(state.set_rules(set(None, "a")), Outcome::Done);
        let second = state.set_rules(set(None, "b"));
        assert!(matches!(second, Outcome::Refused(why) if why.to_string().starts_with("NB0247")));
        assert_eq!(state.set_rules(set(Some("a"), "b")), Outcome::Done);
    }

    #[test]
    fn a_node_at_the_first_level_cannot_read_a_change_of_the_rules() {
        let entry = stored::encode(RULES_FORMAT, &set(None, "{}"));
        let (held, _) = ControlMachine::new();
        assert!(held.up_to(Level::FIRST).try_apply(1, &entry).is_err());
        let (mut newest, view) = ControlMachine::new();
        assert!(newest.try_apply(1, &entry).is_ok() && view.borrow().rules_text().is_some());
    }

    #[test]
    fn the_level_never_falls() {
        let mut state = ControlState::default();
        assert_eq!(state.level(), Level::FIRST);
        for level in [10, 2] {
            put(&mut state, level_document(Level::new(level)), "");
            assert_eq!(state.level(), Level::new(10));
        }
    }

    #[test]
    fn a_pause_ends_with_the_next_start_of_the_host() {
        let (mut state, host) = (ControlState::default(), NodeName::from("h1"));
        put(&mut state, pause_document(&host), "7");
        for (incarnation, is_paused) in [(7, true), (8, false)] {
            state.apply(Command::RegisterHost {
                host: host.clone(),
                incarnation,
                gpus: 0,
            });
            assert_eq!(state.is_paused(&host), is_paused);
        }
    }
}
