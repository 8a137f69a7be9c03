//! The control state machine as consensus sees it; publishes each new state to this node.

use std::sync::Arc;

use bytes::Bytes;
use nbos_consensus::stored::{self, Unreadable};
use nbos_mesh::codec::to_bytes;
use nbos_mesh::internal::Extensible;
use nbos_protocol::Level;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::command::ControlCommand;
use crate::facts::Facts;
use crate::state::{ControlState, Outcome, Specifications};
use crate::view::History;

/// The formats of entries and of snapshots from [`Level::GAPS`] on. A new variant or field needs no new number.
pub(crate) const ENTRY_FORMAT: u8 = 3;
pub(crate) const SNAPSHOT_FORMAT: u8 = 5;

/// The whole state as it is stored and sent.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    pub(crate) records: ControlState,
    specs: Specifications,
    facts: Extensible<Arc<Facts>>,
}

/// The level is the highest whose entries this replica reads.
pub struct ControlMachine(watch::Sender<Arc<ControlState>>, Level);

impl ControlMachine {
    /// The receiver sees every state that this replica has applied.
    pub fn new() -> (Self, watch::Receiver<Arc<ControlState>>) {
        let (publish, view) = watch::channel(with_new_history(ControlState::default()));
        (Self(publish, Level::NEWEST), view)
    }

    /// The machine of a node that is held at a level. Like an older version, it cannot read the entries of higher levels.
    #[must_use]
    pub fn up_to(self, level: Level) -> Self {
        Self(self.0, level)
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut ControlState) -> Outcome) -> Bytes {
        let mut outcome = Outcome::Done;
        self.0.send_if_modified(|state| {
            let version = state.version;
            // The state is copied only if a reader still has it, and then without its people and documents.
            outcome = change(Arc::make_mut(state));
            state.version != version
        });
        to_bytes(&outcome)
    }
}

impl nbos_consensus::StateMachine for ControlMachine {
    fn apply(&mut self, index: u64, command: &[u8]) -> Bytes {
        self.try_apply(index, command).unwrap_or_default()
    }

    fn try_apply(&mut self, _index: u64, entry: &[u8]) -> Result<Bytes, String> {
        if stored::split(entry).0 != ENTRY_FORMAT {
            return self.apply_released(entry, self.1).map_err(|error| error.to_string());
        }
        let Extensible::<ControlCommand>(command) = stored::decode(ENTRY_FORMAT, entry).map_err(|it| it.to_string())?;
        match command.level().max(Level::GAPS) {
            level if level > self.1 => Err(format!("it is of level {level}, which this node cannot read")),
            _ => Ok(self.change(|state| state.apply_and_keep(command))),
        }
    }

    fn snapshot(&self) -> Bytes {
        self.0.borrow().copy()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String> {
        let state = ControlState::read(snapshot).map_err(|error| error.to_string())?;
        self.0.send_replace(with_new_history(state));
        Ok(())
    }
}

fn with_new_history(state: ControlState) -> Arc<ControlState> {
    let history = History::new(uuid::Uuid::new_v4().as_u64_pair().0);
    Arc::new(ControlState { history, ..state })
}

impl ControlCommand {
    /// The log entry that all replicas can read at the level of this state.
    pub(crate) fn entry(&self, state: &ControlState) -> Bytes {
        let released = self.released_entry(state);
        released.unwrap_or_else(|| stored::encode(ENTRY_FORMAT, &Extensible(self)))
    }
}

impl ControlState {
    /// The bytes of a snapshot or a backup.
    pub fn copy(&self) -> Bytes {
        let released = self.released_snapshot();
        released.unwrap_or_else(|| stored::encode(SNAPSHOT_FORMAT, &Extensible(Snapshot::from(self.clone()))))
    }

    pub(crate) fn read(copy: &[u8]) -> Result<Self, Unreadable> {
        match stored::split(copy).0 {
            SNAPSHOT_FORMAT => stored::decode(SNAPSHOT_FORMAT, copy).map(|it: Extensible<Snapshot>| it.0.into()),
            _ => Self::read_released(copy),
        }
    }
}

impl From<ControlState> for Snapshot {
    fn from(records: ControlState) -> Self {
        let (specs, facts) = (records.specs.clone(), Extensible(Arc::clone(&records.facts)));
        Self { records, specs, facts }
    }
}

impl From<Snapshot> for ControlState {
    fn from(mut snapshot: Snapshot) -> Self {
        (snapshot.records.specs, snapshot.records.facts) = (snapshot.specs, snapshot.facts.0);
        snapshot.records
    }
}
