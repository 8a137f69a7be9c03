//! The cluster's facts about itself: its level, members and rules, and the marks on hosts and users. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use nbos_mesh::internal::Extensible;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::rules::Overrides;
use nbos_protocol::{Level, NodeName};
use serde::{Deserialize, Serialize};

use crate::location::{Location, Locations};
use crate::membership::Roster;
use crate::membership::open_tokens::JoinRole;
use crate::standing::{UserFact, UserFacts};
use crate::state::{ControlState, Outcome, refused};

/// A new part of the control state is a field at the end of this struct. All times are Unix microseconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Facts {
    pub(crate) level: Option<Level>,
    pub(crate) membership: Option<Extensible<Arc<Roster>>>,
    pub(crate) rules: Option<Extensible<Overrides>>,
    /// Each paused host with the incarnation whose end also ends the pause.
    pub(crate) paused: BTreeMap<NodeName, u64>,
    /// The hosts whose drain waits for running cells, however long they take.
    pub(crate) awaiting_cells: BTreeSet<NodeName>,
    /// The roles of join tokens by their ids, each with its time. A token without an entry has all roles.
    pub(crate) join_roles: BTreeMap<String, (Vec<JoinRole>, u64)>,
    pub(crate) users: BTreeMap<String, Extensible<Arc<UserFacts>>>,
    /// The names of the backup whose restore has begun, and of the one whose restore has ended.
    pub(crate) restoring: Option<String>,
    pub(crate) restored: Option<String>,
    /// The last mark that a node has written in order to learn when it has all earlier changes, and the latest time of any.
    pub(crate) barrier: (String, u64),
    pub(crate) locations: Locations,
    /// The reason why the last ordered host has not come.
    pub(crate) start_failure: Option<String>,
}

/// Prices come from JSON, which has no NaN.
impl Eq for Facts {}

/// A new value for one part of the [`Facts`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Fact {
    Level(Level),
    Membership(Arc<Roster>),
    Rules(Overrides),
    Paused(NodeName, Option<u64>),
    AwaitsCells(NodeName, bool),
    JoinRoles(String, Option<Vec<JoinRole>>),
    User(String, UserFact),
    Restoring(Option<String>),
    Restored(Option<String>),
    Barrier(String),
    Located(NodeName, Location),
    StartFailure(Option<String>),
}

impl Facts {
    pub(crate) fn set(&mut self, fact: Fact, at_us: u64) {
        match fact {
            // A late proposal must not lower the level.
            Fact::Level(level) => self.level = self.level.max(Some(level)),
            Fact::Membership(new) => self.membership = Some(Extensible(new)),
            Fact::Rules(rules) => self.rules = Some(Extensible(rules)),
            Fact::Paused(host, Some(incarnation)) => _ = self.paused.insert(host, incarnation),
            Fact::Paused(host, None) => _ = self.paused.remove(&host),
            Fact::AwaitsCells(host, true) => _ = self.awaiting_cells.insert(host),
            Fact::AwaitsCells(host, false) => _ = self.awaiting_cells.remove(&host),
            Fact::JoinRoles(id, Some(roles)) => _ = self.join_roles.insert(id, (roles, at_us)),
            Fact::JoinRoles(id, None) => _ = self.join_roles.remove(&id),
            Fact::User(user, fact) => self.change_user(user, |facts| facts.set(fact, at_us)),
            Fact::Restoring(backup) => self.restoring = backup,
            Fact::Restored(backup) => self.restored = backup,
            Fact::Barrier(mark) => self.barrier = (mark, self.barrier.1.max(at_us)),
            Fact::Located(node, location) => _ = self.locations.0.insert(node, location),
            Fact::StartFailure(why) => self.start_failure = why,
        }
    }

    pub(crate) fn change_user(&mut self, user: String, change: impl FnOnce(&mut UserFacts)) {
        let mut kept = self.users.remove(&user).unwrap_or_default();
        change(Arc::make_mut(&mut kept.0));
        self.users
            .extend((kept != Extensible::default()).then_some((user, kept)));
    }

    /// Whether setting the fact would change nothing.
    pub(crate) fn has(&self, fact: &Fact, at_us: u64) -> bool {
        let mut after = self.clone();
        after.set(fact.clone(), at_us);
        after == *self
    }
}

impl ControlState {
    /// The highest level whose messages and formats the nodes may use.
    pub fn level(&self) -> Level {
        self.facts.level.unwrap_or(Level::FIRST)
    }

    /// Whether a host gives its cells to other hosts until its node has started again.
    pub fn is_paused(&self, host: &NodeName) -> bool {
        let pause = self.facts.paused.get(host);
        self.hosts.get(host).is_some_and(|it| Some(&it.incarnation) == pause)
    }

    pub(crate) fn forget_node(&mut self, node: &NodeName) {
        self.hosts.remove(node);
        Arc::make_mut(&mut self.facts).locations.0.remove(node);
    }

    /// The parts of the rules that commands have set.
    pub(crate) fn overrides(&self) -> Overrides {
        self.facts.rules.clone().unwrap_or_default().0
    }

    pub(crate) fn record(&mut self, fact: Fact, at_us: u64) -> Outcome {
        if let Fact::Membership(new) = &fact
            && let Some(outcome) = self.prepare_membership(new)
        {
            return outcome;
        }
        if let Fact::User(user, fact) = &fact
            && let Some(outcome) = self.prepare_tokens(user, fact, at_us)
        {
            return outcome;
        }
        let outcome = self.show_to_released(&fact, at_us);
        if outcome == Outcome::Done {
            Arc::make_mut(&mut self.facts).set(fact, at_us);
        }
        outcome
    }

    pub(crate) fn change_rules(
        &mut self,
        before: Option<&Extensible<Overrides>>,
        after: Extensible<Overrides>,
        at_us: u64,
    ) -> Outcome {
        // The second case is the same entry once more: its first answer was lost.
        match [before, Some(&after)].contains(&self.facts.rules.as_ref()) {
            true => self.record(Fact::Rules(after.0), at_us),
            false => rules_changed(),
        }
    }
}

pub(crate) fn rules_changed() -> Outcome {
    let why = "another command changed the settings at the same time; try again";
    refused(ErrorCode::RulesChanged, why.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_changes_from_one_state_the_second_is_refused() {
        let mut state = ControlState::default();
        let rules =
            |replicas: u8| Extensible(serde_json::from_value(serde_json::json!({"replicas": replicas})).unwrap());
        assert_eq!(state.change_rules(None, rules(1), 1), Outcome::Done);
        assert_eq!(state.change_rules(None, rules(1), 1), Outcome::Done);
        let second = state.change_rules(None, rules(3), 1);
        assert!(matches!(second, Outcome::Refused(why) if why.to_string().starts_with("NB0247")));
        assert_eq!(state.change_rules(Some(&rules(1)), rules(3), 1), Outcome::Done);
    }

    #[test]
    fn the_level_never_falls() {
        let mut state = ControlState::default();
        assert_eq!(state.level(), Level::FIRST);
        for level in [10, 2] {
            state.record(Fact::Level(Level::new(level)), 1);
            assert_eq!(state.level(), Level::new(10));
        }
    }

    #[test]
    fn a_pause_ends_with_the_next_start_of_the_host() {
        let (mut state, host) = (ControlState::default(), NodeName::from("h1"));
        state.record(Fact::Paused(host.clone(), Some(7)), 1);
        for (incarnation, is_paused) in [(7, true), (8, false)] {
            state.register_host(host.clone(), incarnation, 0);
            assert_eq!(state.is_paused(&host), is_paused);
        }
    }
}
