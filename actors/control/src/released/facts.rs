//! Facts as documents, which is how they are stored and sent below level 3.
//!
//! Below that level the state has a document for every fact, as the replicas of the release have. From then on it keeps only the
//! documents that released programs can know. Working code reads none of them.

use std::sync::Arc;

use nbos_protocol::Level;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::rules::Overrides;
use serde::Serialize;

use crate::documents::{Document, Documents, too_large};
use crate::facts::Fact;
use crate::membership::Roster;
use crate::standing::{Standing, Subject, UserFact};
use crate::state::{ControlState, Outcome, refused};

/// The name of the roster's document.
pub const ROSTER: &str = "cluster/members";
pub(super) const RULES: &str = "operation/settings";
pub(super) const BARRIER: &str = "backup/barrier";
const RESTORING: &str = "backup/restoring";
const RESTORED: &str = "backup/restored";
const LEVEL: &str = "operation/level-";

impl Fact {
    /// The name and the text of the fact's document. Without a text the document is deleted.
    #[allow(unreachable_patterns, reason = "a later fact has no document")]
    pub(super) fn document(&self) -> Option<(String, Option<String>)> {
        Some(match self {
            Self::Level(level) => (format!("{LEVEL}{level}"), Some(String::new())),
            Self::Membership(roster) => (ROSTER.to_owned(), Some(roster.to_json())),
            Self::Rules(rules) => (RULES.to_owned(), Some(json(rules))),
            Self::Paused(host, incarnation) => (format!("paused/{host}"), incarnation.as_ref().map(json)),
            Self::AwaitsCells(host, awaits) => (format!("paused/{host}/patient"), awaits.then(String::new)),
            Self::JoinRoles(id, roles) => (format!("join-roles/{id}"), roles.as_ref().map(json)),
            Self::User(user, fact) => match fact {
                UserFact::Blocked(is) => (format!("~{user}:standing/blocked"), is.then(String::new)),
                UserFact::Generation(text) => (format!("~{user}:standing/generation"), Some(text.clone())),
                UserFact::Claims(it, does) => (format!("~{user}:subjects/{}", hash(it)), does.then(|| json(it))),
                UserFact::Ended(login) => (format!("~{user}:ended/{login}"), Some(String::new())),
                _ => return None,
            },
            Self::Restoring(backup) => (RESTORING.to_owned(), backup.clone()),
            Self::Restored(backup) => (RESTORED.to_owned(), backup.clone()),
            Self::Barrier(mark) => (BARRIER.to_owned(), Some(mark.clone())),
            _ => return None,
        })
    }
}

impl Documents {
    /// The documents that stand for no fact.
    pub(crate) fn without_facts(&self) -> impl Iterator<Item = (&str, &Document)> {
        self.all().filter(|(name, _)| {
            let shelf = name.split('/').next().unwrap_or_default();
            !["backup", "cluster", "facts", "operation", "paused"].contains(&shelf) && !is_unreleased(name)
        })
    }
}

impl ControlState {
    /// Writes the document of a fact that is about to be set.
    pub(crate) fn show_to_released(&mut self, fact: &Fact, at_us: u64) -> Outcome {
        match fact.document() {
            Some((name, text)) => self.show(fact, &name, text.as_deref(), at_us),
            None => Outcome::Done,
        }
    }

    /// Records the fact that a written or deleted document stands for. None for an ordinary document.
    pub(crate) fn record_document(&mut self, name: &str, text: Option<&str>, at_us: u64) -> Option<Outcome> {
        let Some(fact) = self.fact_in(name, text) else {
            match (name, text) {
                (ROSTER, Some(_)) => {
                    return Some(refused(
                        ErrorCode::ControlRequestUnreadable,
                        "this is no list of members".to_owned(),
                    ));
                }
                // Only programs delete these documents.
                (ROSTER, None) => Arc::make_mut(&mut self.facts).membership = None,
                (RULES, None) => Arc::make_mut(&mut self.facts).rules = None,
                (_, None) if name.starts_with(LEVEL) => {
                    Arc::make_mut(&mut self.facts).level =
                        self.documents.all().filter_map(|(it, _)| level_in(it)).max();
                }
                _ => {}
            }
            return None;
        };
        if let Fact::Membership(new) = &fact
            && let Some(outcome) = self.prepare_membership(new)
        {
            return Some(outcome);
        }
        let outcome = self.show(&fact, name, text, at_us);
        if outcome == Outcome::Done {
            Arc::make_mut(&mut self.facts).set(fact, at_us);
        }
        Some(outcome)
    }

    /// Finds the facts of a state that has only their documents.
    pub(super) fn read_facts(&mut self) {
        for (name, document) in self.documents.all() {
            if let Some(fact) = self.fact_in(name, Some(&document.text)) {
                Arc::make_mut(&mut self.facts).set(fact, document.changed_us);
            }
        }
        if self.level() >= Level::GAPS {
            self.documents.forget(is_unreleased);
        }
    }

    fn show(&mut self, fact: &Fact, name: &str, text: Option<&str>, at_us: u64) -> Outcome {
        if let Some(refusal) = text.filter(|_| name != ROSTER).and_then(|text| too_large(name, text)) {
            return refusal;
        }
        match text {
            _ if self.level() >= Level::GAPS && is_unreleased(name) => {}
            Some(text) => self.documents.put(name.to_owned(), text.into(), at_us),
            None => _ = self.documents.remove(name),
        }
        if matches!(fact, Fact::Level(level) if *level >= Level::GAPS) {
            self.documents.forget(is_unreleased);
        }
        Outcome::Done
    }

    fn fact_in(&self, name: &str, text: Option<&str>) -> Option<Fact> {
        let owned = || text.map(str::to_owned);
        if let Some((user, shelf, rest)) = personal(name) {
            let fact = match (shelf, rest, text) {
                ("standing", "blocked", _) => UserFact::Blocked(text.is_some()),
                ("standing", "generation", _) => UserFact::Generation(owned().unwrap_or_default()),
                ("subjects", _, Some(text)) => UserFact::Claims(serde_json::from_str(text).ok()?, true),
                ("subjects", _, None) => {
                    let mut claims = Standing::of(self, user).subjects().into_iter();
                    UserFact::Claims(claims.find(|it| hash(it) == rest)?, false)
                }
                ("ended", login, Some(_)) => UserFact::Ended(login.to_owned()),
                _ => return None,
            };
            return Some(Fact::User(user.to_owned(), fact));
        }
        Some(match (name, name.split_once('/')?) {
            (ROSTER, _) => Fact::Membership(Arc::new(Roster::from_json(text?)?)),
            (RULES, _) => Fact::Rules(rules_in(text?)),
            (RESTORING, _) => Fact::Restoring(owned()),
            (RESTORED, _) => Fact::Restored(owned()),
            (BARRIER, _) => Fact::Barrier(owned()?),
            (_, ("paused", host)) => match host.strip_suffix("/patient") {
                Some(host) => Fact::AwaitsCells(host.into(), text.is_some()),
                None => Fact::Paused(host.into(), text.and_then(|text| text.parse().ok())),
            },
            (_, ("join-roles", id)) => Fact::JoinRoles(
                id.to_owned(),
                text.map(|it| serde_json::from_str(it).unwrap_or_default()),
            ),
            _ => Fact::Level(text.and_then(|_| level_in(name))?),
        })
    }
}

pub(super) fn rules_in(text: &str) -> Overrides {
    serde_json::from_str(text).unwrap_or_else(|error| {
        tracing::error!(%error, "the cluster's settings cannot be read, those of cluster.toml count");
        Overrides::default()
    })
}

pub(super) fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("invariant: facts are JSON")
}

fn level_in(name: &str) -> Option<Level> {
    name.strip_prefix(LEVEL)?.parse().ok().map(Level::new)
}

/// Whether a document stands for a fact that no release has.
fn is_unreleased(name: &str) -> bool {
    match personal(name) {
        Some((_, shelf, _)) => ["standing", "subjects", "ended"].contains(&shelf),
        None => {
            name.starts_with("join-roles/") || name.strip_prefix("paused/").is_some_and(|it| it.ends_with("/patient"))
        }
    }
}

/// The user, the kind of shelf, and the name on it.
fn personal(name: &str) -> Option<(&str, &str, &str)> {
    let (shelf, rest) = name.strip_prefix('~')?.split_once('/')?;
    shelf.rsplit_once(':').map(|(user, kind)| (user, kind, rest))
}

fn hash(subject: &Subject) -> String {
    blake3::hash(json(subject).as_bytes()).to_string()
}
