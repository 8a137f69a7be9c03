//! The control state machine as consensus sees it; publishes each new state to this node.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use nbos_consensus::stored;
use nbos_mesh::codec::{self, to_bytes};
use nbos_protocol::{KernelId, Level};
use tokio::sync::watch;

use crate::documents::Documents;
use crate::operation::RULES_FORMAT;
use crate::people::People;
use crate::relocation::RELOCATION_FORMAT;
use crate::state::{Command, ControlState, Outcome};
use crate::survivors::SURVIVORS_FORMAT;
use crate::view::History;

/// Of the control group's commands. A change of their structures needs a new number, and code that reads the old one.
pub(crate) const FORMAT: u8 = 1;

/// Of its snapshots.
pub(crate) const SNAPSHOT_FORMAT: u8 = 4;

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

    fn change(&self, change: impl FnOnce(&mut ControlState) -> Outcome) -> Bytes {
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

    fn try_apply(&mut self, _index: u64, command: &[u8]) -> Result<Bytes, String> {
        if stored::split(command).0 == RULES_FORMAT && self.1 >= Level::RULES {
            let rules = stored::decode(RULES_FORMAT, command).map_err(|error| error.to_string())?;
            return Ok(self.change(|state| state.set_rules(rules)));
        }
        if stored::split(command).0 == SURVIVORS_FORMAT {
            let survivors = stored::decode(SURVIVORS_FORMAT, command).map_err(|error| error.to_string())?;
            return Ok(self.change(|state| state.keep_survivors(survivors)));
        }
        if stored::split(command).0 == RELOCATION_FORMAT && self.1 >= Level::RULES {
            let relocation = stored::decode(RELOCATION_FORMAT, command).map_err(|error| error.to_string())?;
            return Ok(self.change(|state| state.relocate(relocation)));
        }
        let command = stored::decode::<Command>(FORMAT, command).map_err(|error| error.to_string())?;
        Ok(self.change(|state| state.apply_and_keep(command)))
    }

    fn snapshot(&self) -> Bytes {
        stored::encode(SNAPSHOT_FORMAT, &**self.0.borrow())
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String> {
        let state = read(snapshot).map_err(|error| error.to_string())?;
        self.0.send_replace(with_new_history(state));
        Ok(())
    }
}

fn with_new_history(state: ControlState) -> Arc<ControlState> {
    let history = History::new(uuid::Uuid::new_v4().as_u64_pair().0);
    Arc::new(ControlState { history, ..state })
}

/// Format 1 ends before the documents, format 2 before the foreign kernels, and format 3 before the people.
pub(crate) fn read(snapshot: &[u8]) -> Result<ControlState, stored::Unreadable> {
    let (documents, foreign) = (to_bytes(&Documents::default()), to_bytes(&BTreeSet::<KernelId>::new()));
    let people = to_bytes(&People::default());
    match stored::split(snapshot) {
        (1, value) => Ok(codec::decode_any_size(
            &[value, &documents, &foreign, &people].concat(),
        )?),
        (2, value) => Ok(codec::decode_any_size(&[value, &foreign, &people].concat())?),
        (3, value) => Ok(codec::decode_any_size(&[value, &people].concat())?),
        _ => stored::decode(SNAPSHOT_FORMAT, snapshot),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_of_all_formats_are_read() {
        let mut state = ControlState::default();
        state.apply(Command::RegisterHost {
            host: "h1".into(),
            incarnation: 7,
            gpus: 4,
        });
        let newest = stored::encode(SNAPSHOT_FORMAT, &state);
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
