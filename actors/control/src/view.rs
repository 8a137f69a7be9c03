//! A node's view of the control state: its own replica's on a control node, a followed one elsewhere. Pure.
//!
//! A follower gets the commands that were applied since its version, and applies them itself. It gets the whole state at first, from a
//! control node that it has not followed before, and when it lags far behind.

use std::collections::VecDeque;
use std::sync::Arc;

use nbos_mesh::internal::Extensible;
use nbos_protocol::internal::ADMIN;
use serde::{Deserialize, Serialize};

use crate::command::ControlCommand;
use crate::documents::Documents;
use crate::facts::Fact;
use crate::machine::Snapshot;
use crate::people::PeopleCommand;
use crate::scaled::ScaleCommand;
use crate::state::{ControlState, Outcome};

/// Commands that are kept for followers, which ask again as soon as they have an answer. With the largest documents they take 16 MiB.
const KEPT: usize = if cfg!(test) { 8 } else { 128 };

pub(crate) type View = tokio::sync::watch::Receiver<Arc<ControlState>>;

/// How much of the control state a node follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Extent {
    Whole,
    /// A node without a gateway needs neither tokens nor users' settings, which are megabytes for hundreds of people.
    WithoutPeople,
}

/// The last commands that led to a state. They are not stored, and two states with different histories can be equal.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// Tells this run of commands from all others. A version alone does not, because a cluster can go back to a backup.
    id: u64,
    /// Each command with the version that it was applied to.
    commands: VecDeque<(u64, Arc<ControlCommand>)>,
}

/// The state that a follower has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub(crate) version: u64,
    history: u64,
    extent: Extent,
}

/// The part of the state that a follower lacks.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Update {
    Whole {
        history: u64,
        state: Extensible<Box<Snapshot>>,
    },
    Changes {
        from: Position,
        version: u64,
        commands: Vec<Extensible<ControlCommand>>,
    },
}

/// An update that is read in the form of any level.
pub(crate) struct Received(pub(crate) Update);

impl History {
    /// `id` must differ from that of every other history.
    pub(crate) fn new(id: u64) -> Self {
        let commands = VecDeque::new();
        Self { id, commands }
    }

    /// Follows a change that the kept commands do not have. Followers then get the whole state.
    fn restart(&mut self) {
        *self = Self::new(self.id.wrapping_add(1));
    }
}

impl PartialEq for History {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for History {}

impl ControlState {
    /// As [`Self::execute`], and keeps the command for followers.
    pub(crate) fn apply_and_keep(&mut self, command: ControlCommand) -> Outcome {
        if let ControlCommand::Batch(commands) = command {
            // The commands are kept one by one, because a follower may need only some of them.
            commands.into_iter().for_each(|it| drop(self.apply_and_keep(it.0)));
            return Outcome::Done;
        }
        let version = self.version;
        let outcome = self.execute(command.clone());
        let history = &mut self.history;
        if self.version != version {
            if history.commands.len() == KEPT {
                history.commands.pop_front();
            }
            history.commands.push_back((version, Arc::new(command)));
        } else if matches!(command, ControlCommand::Scale(ScaleCommand::Order { .. })) {
            // This is the one command that can be refused half-way, with a change that has no version.
            history.restart();
        }
        outcome
    }

    pub(crate) fn position(&self, extent: Extent) -> Position {
        Position {
            version: self.version,
            history: self.history.id,
            extent,
        }
    }
}

impl Update {
    /// Leads from `from` to a newer state.
    pub(crate) fn new(state: &ControlState, from: Position) -> Self {
        match commands_since(&state.history, from) {
            Some(commands) => Self::Changes {
                from,
                version: state.version,
                commands,
            },
            None => Self::whole(state, from),
        }
    }

    pub(crate) fn whole(state: &ControlState, from: Position) -> Self {
        let (history, state) = (state.history.id, Extensible(Box::new(from.extent.of(state).into())));
        Self::Whole { history, state }
    }

    /// Changes a follower's state, which is copied only if a reader still has it. False for changes that begin at another state.
    pub(crate) fn apply(self, view: &mut Arc<ControlState>) -> bool {
        match self {
            Self::Whole { history, state } => {
                *view = Arc::new((*state.0).into());
                Arc::make_mut(view).history = History::new(history);
            }
            Self::Changes { from, .. } if from != view.position(from.extent) => return false,
            Self::Changes { version, commands, .. } => {
                let state = Arc::make_mut(view);
                for command in commands {
                    state.execute(command.0);
                }
                state.version = version;
            }
        }
        true
    }
}

/// None where only the whole state helps.
fn commands_since(history: &History, from: Position) -> Option<Vec<Extensible<ControlCommand>>> {
    let first = history
        .commands
        .iter()
        .position(|(version, _)| *version == from.version);
    let first = first.filter(|_| history.id == from.history)?;
    let mut commands = Vec::new();
    for (_, command) in history.commands.range(first..) {
        commands.push(Extensible(match (from.extent, &**command) {
            (Extent::Whole, command) => command.clone(),
            (_, ControlCommand::CreateWithin { create, .. }) => create.0.clone(),
            (
                _,
                ControlCommand::Record {
                    fact: Fact::User(..), ..
                },
            ) => continue,
            (_, ControlCommand::PutDocument { name, .. } | ControlCommand::DeleteDocument { name })
                if Documents::is_personal(name) =>
            {
                continue;
            }
            (_, ControlCommand::People(change)) => match change {
                // The state does not record the admin as an owner.
                PeopleCommand::PutSession { session, .. } => ControlCommand::People(PeopleCommand::PutSession {
                    owner: ADMIN.to_owned(),
                    session: session.clone(),
                }),
                // The user's sessions end with the share, and this follower does not know whose they are.
                PeopleCommand::Share { access: None, .. } => return None,
                PeopleCommand::Share { .. } | PeopleCommand::AddToken { .. } | PeopleCommand::RemoveTokens(_) => {
                    continue;
                }
            },
            (_, command) => command.clone(),
        }));
    }
    Some(commands)
}

impl Extent {
    fn of(self, state: &ControlState) -> ControlState {
        let mut state = state.clone();
        if self == Self::WithoutPeople {
            state.people = Arc::default();
            state.documents.forget(Documents::is_personal);
            Arc::make_mut(&mut state.facts).users.clear();
        }
        state
    }
}

#[cfg(test)]
#[path = "view_tests.rs"]
mod tests;
