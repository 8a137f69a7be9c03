//! Reads and writes entries, snapshots, requests and updates in the forms that they have below level 3.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use nbos_consensus::stored::{self, Unreadable};
use nbos_mesh::codec::{decode_any_size, to_bytes};
use nbos_mesh::internal::Extensible;
use nbos_protocol::internal::CodedError;
use nbos_protocol::{KernelId, Level, NodeName};
use serde::{Deserialize, Deserializer, Serialize};

use super::command::{Command, Relocation, SetRules, Survivors, typed};
use super::facts::{RULES, json, rules_in};
use super::wire::Request;
use crate::command::ControlCommand;
use crate::facts::rules_changed;
use crate::machine::SNAPSHOT_FORMAT;
use crate::request::{ControlRequest, EXTENSIBLE};
use crate::view::{Position, Received, Update};
use crate::{
    ControlMachine, ControlState, Documents, HostRecord, KernelRecord, Learned, Outcome, People, ScaledHosts,
    SessionRecord,
};

/// The formats of entries that are a [`Command`], [`Survivors`], [`SetRules`] and a [`Relocation`].
pub(super) const FORMAT: u8 = 1;
pub(super) const SURVIVORS_FORMAT: u8 = 2;
pub(super) const RULES_FORMAT: u8 = 20;
pub(super) const RELOCATION_FORMAT: u8 = 21;

/// A snapshot of format 4. Format 1 ends before the documents, format 2 before the foreign kernels, and format 3 before the people.
#[derive(Deserialize)]
#[serde(rename = "ControlState")]
struct Records {
    version: u64,
    hosts: BTreeMap<NodeName, HostRecord>,
    kernels: BTreeMap<KernelId, KernelRecord>,
    sessions: BTreeMap<String, SessionRecord>,
    scaled: ScaledHosts,
    learned: Option<Learned>,
    next_replica: u64,
    documents: Documents,
    foreign: BTreeSet<KernelId>,
    people: Arc<People>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum SentRequest {
    Released(Box<Request>),
    Extensible(u8, Extensible<Box<ControlRequest>>),
}

/// The first two variants are the released update.
#[derive(Serialize, Deserialize)]
enum SentUpdate {
    Whole(u64, Box<ControlState>),
    Changes(Position, u64, Vec<Command>),
    Extensible(Extensible<Update>),
}

impl<'de> Deserialize<'de> for ControlState {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let it = Records::deserialize(deserializer)?;
        let mut state = Self {
            specs: it.kernels.iter().map(|(id, it)| (*id, typed(&it.spec))).collect(),
            version: it.version,
            hosts: it.hosts,
            kernels: it.kernels,
            sessions: it.sessions,
            scaled: it.scaled,
            learned: it.learned,
            next_replica: it.next_replica,
            documents: it.documents,
            foreign: it.foreign,
            people: it.people,
            ..Self::default()
        };
        state.read_facts();
        Ok(state)
    }
}

impl ControlState {
    /// None from level 3 on.
    pub(crate) fn released_snapshot(&self) -> Option<Bytes> {
        self.has_released_nodes().then(|| stored::encode(4, self))
    }

    pub(crate) fn read_released(snapshot: &[u8]) -> Result<Self, Unreadable> {
        let missing = [
            to_bytes(&Documents::default()),
            to_bytes(&BTreeSet::<KernelId>::new()),
            to_bytes(&People::default()),
        ];
        match stored::split(snapshot) {
            (format @ 1..=4, value) => Ok(decode_any_size(
                &[value, &missing[usize::from(format) - 1..].concat()].concat(),
            )?),
            (found, _) => Err(Unreadable::Format {
                found,
                known: SNAPSHOT_FORMAT,
            }),
        }
    }

    fn has_released_nodes(&self) -> bool {
        self.level() < Level::GAPS
    }

    fn rules_text(&self) -> Option<&Arc<str>> {
        self.documents.get(RULES).map(|document| &document.text)
    }

    /// The texts are compared and not their meanings, because the replicas of the release do so.
    fn set_rules(&mut self, SetRules { before, after, at_us }: SetRules) -> Outcome {
        if self.rules_text() != before.as_ref() && self.rules_text() != Some(&after) {
            return rules_changed();
        }
        let (name, text) = (RULES.to_owned(), after);
        self.apply_and_keep(ControlCommand::PutDocument { name, text, at_us })
    }
}

impl ControlMachine {
    pub(crate) fn apply_released(&self, entry: &[u8], newest: Level) -> Result<Bytes, Unreadable> {
        let command = match stored::split(entry).0 {
            RULES_FORMAT if newest >= Level::RULES => {
                let rules = stored::decode(RULES_FORMAT, entry)?;
                return Ok(self.change(|state| state.set_rules(rules)));
            }
            RELOCATION_FORMAT if newest >= Level::RULES => {
                stored::decode::<Relocation>(RELOCATION_FORMAT, entry)?.batch()
            }
            SURVIVORS_FORMAT => {
                let Survivors { kernel, replicas } = stored::decode(SURVIVORS_FORMAT, entry)?;
                ControlCommand::KeepSurvivors { kernel, replicas }
            }
            _ => stored::decode::<Command>(FORMAT, entry)?.working(),
        };
        Ok(self.change(|state| state.apply_and_keep(command)))
    }
}

impl ControlCommand {
    /// None from level 3 on, and for a command of a higher level, whose sender has seen that level before this node.
    pub(crate) fn released_entry(&self, state: &ControlState) -> Option<Bytes> {
        match state.has_released_nodes().then(|| self.released(state))?? {
            Request::Change(command) => Some(stored::encode(FORMAT, &command)),
            Request::KeepSurvivors(survivors) => Some(stored::encode(SURVIVORS_FORMAT, &survivors)),
            Request::SetRules(rules) => Some(stored::encode(RULES_FORMAT, &rules)),
            Request::Rename(relocation) => Some(stored::encode(RELOCATION_FORMAT, &relocation)),
            _ => None,
        }
    }

    fn released(&self, state: &ControlState) -> Option<Request> {
        Some(match self {
            Self::KeepSurvivors { kernel, replicas } => Request::KeepSurvivors(Survivors {
                kernel: *kernel,
                replicas: replicas.clone(),
            }),
            Self::Respecify { .. } | Self::Batch(_) => Request::Rename(Relocation::default().with(self)?),
            Self::ChangeRules { before, after, at_us } => Request::SetRules(SetRules {
                before: match *before == state.facts.rules {
                    true => state.rules_text().cloned(),
                    false => before.as_ref().map(|rules| json(&rules.0).into()),
                },
                after: json(&after.0).into(),
                at_us: *at_us,
            }),
            other => Request::Change(Command::of(other)?),
        })
    }
}

impl ControlRequest {
    /// The request in the form that all control nodes can read at the level of this state.
    pub(crate) fn sent(self, state: &ControlState) -> impl Serialize + use<> {
        match state.has_released_nodes().then(|| self.clone().released(state)) {
            Some(Some(request)) => SentRequest::Released(Box::new(request)),
            _ => SentRequest::Extensible(EXTENSIBLE, Extensible(Box::new(self))),
        }
    }

    pub(crate) fn read_released(bytes: &[u8]) -> Result<Self, CodedError> {
        Ok(match nbos_consensus::service::read(bytes)? {
            Request::Create { id, spec } => Self::Create { id, spec: typed(&spec) },
            Request::CreateForeign { id, spec } => Self::CreateForeign { id, spec: typed(&spec) },
            Request::Change(command) => Self::Change(command.working()),
            Request::Load(load, models) => Self::Load(load, models),
            Request::Move { kernel, from, to } => Self::Move { kernel, from, to },
            Request::Drain { host, duty } => Self::Drain { host, duty },
            Request::Scaling => Self::Scaling,
            Request::Journal(request) => Self::Journal(request),
            Request::Watch(position) => Self::Watch(position),
            Request::SetRules(SetRules { before, after, at_us }) => Self::Change(ControlCommand::ChangeRules {
                before: before.map(|text| Extensible(rules_in(&text))),
                after: Extensible(rules_in(&after)),
                at_us,
            }),
            Request::KeepSurvivors(Survivors { kernel, replicas }) => {
                Self::Change(ControlCommand::KeepSurvivors { kernel, replicas })
            }
            Request::Rename(relocation) => Self::Change(relocation.batch()),
        })
    }

    #[allow(unreachable_patterns, reason = "a later request has no released form")]
    fn released(self, state: &ControlState) -> Option<Request> {
        Some(match self {
            Self::Create { id, spec } => Request::Create {
                id,
                spec: (&*spec.0).into(),
            },
            Self::CreateForeign { id, spec } => Request::CreateForeign {
                id,
                spec: (&*spec.0).into(),
            },
            Self::Change(command) => command.released(state)?,
            Self::Load(load, models) => Request::Load(load, models),
            Self::Move { kernel, from, to } => Request::Move { kernel, from, to },
            Self::Drain { host, duty } => Request::Drain { host, duty },
            Self::Scaling => Request::Scaling,
            Self::Journal(request) => Request::Journal(request),
            Self::Watch(position) => Request::Watch(position),
            _ => return None,
        })
    }
}

impl Update {
    /// The update in the form of the level of the state that it leads to. The asker's own level does not count: a node that has just
    /// started knows none, and the released form would lack facts.
    pub(crate) fn sent(self, state: &ControlState) -> impl Serialize + use<> {
        match state.has_released_nodes() {
            true => self.released(state),
            false => SentUpdate::Extensible(Extensible(self)),
        }
    }

    fn released(self, state: &ControlState) -> SentUpdate {
        match self {
            Self::Whole { history, state } => SentUpdate::Whole(history, Box::new(state.0.records)),
            Self::Changes {
                from,
                version,
                commands,
            } => match commands.iter().map(|it| Command::of(&it.0)).collect() {
                Some(commands) => SentUpdate::Changes(from, version, commands),
                None => Self::whole(state, from).released(state),
            },
        }
    }
}

impl<'de> Deserialize<'de> for Received {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(match SentUpdate::deserialize(deserializer)? {
            SentUpdate::Whole(history, state) => Update::Whole {
                history,
                state: Extensible(Box::new((*state).into())),
            },
            SentUpdate::Changes(from, version, commands) => Update::Changes {
                from,
                version,
                commands: commands.into_iter().map(|it| Extensible(it.working())).collect(),
            },
            SentUpdate::Extensible(update) => update.0,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_of_all_formats_are_read() {
        let read = ControlState::read;
        let mut state = ControlState::default();
        state.apply(Command::RegisterHost {
            host: "h1".into(),
            incarnation: 7,
            gpus: 4,
        });
        let newest = stored::encode(4, &state);
        assert_eq!(read(&newest), Ok(state.clone()));
        // Each map is empty, and thus one byte; the people have three.
        let whole = to_bytes(&state);
        let whole = &whole[..whole.len() - 3];
        assert_eq!(read(&[&[0xff_u8, 3][..], whole].concat()), Ok(state.clone()));
        let (first, second) = (&whole[..whole.len() - 2], &whole[..whole.len() - 1]);
        assert_eq!(read(first), Ok(state.clone()));
        assert_eq!(read(&[&[0xff_u8, 1][..], first].concat()), Ok(state.clone()));
        assert_eq!(read(&[&[0xff_u8, 2][..], second].concat()), Ok(state));
        assert!(read(&[0xff, 5]).is_err());
    }
}
