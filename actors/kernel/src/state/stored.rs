//! Commands and snapshots as the log stores them, in this version's format and in that of the released versions.

use bytes::Bytes;
use nbos_consensus::stored::{self, Unreadable};
use nbos_protocol::{CellSeq, Epoch, JupyterMessage};
use serde::Deserialize;

use super::{
    CellAborted, CellFinished, CellStarted, Command, Delta, ExecutorChanged, KernelState, NumberedOutput, Restarted,
    StateScrubbed,
};

/// A change of a command's structure needs a new number, and code that reads the old one.
const FORMAT: u8 = 2;
/// In this format a cell's change does not name the version that it was made from.
const WITHOUT_BASE: u8 = 1;

/// The format of snapshots, and that of released versions, which has no permit.
const SNAPSHOT: u8 = 2;
const WITHOUT_PERMIT: u8 = 1;

#[derive(Deserialize)]
enum CommandWithoutBase {
    CellStarted(CellStarted),
    CellFinished(Box<FinishedWithoutBase>),
    CellAborted(CellAborted),
    ExecutorChanged(ExecutorChanged),
    Restarted(Restarted),
    StateScrubbed(Box<StateScrubbed>),
}

#[derive(Deserialize)]
struct FinishedWithoutBase {
    seq: CellSeq,
    epoch: Epoch,
    reply: JupyterMessage,
    outputs: Vec<NumberedOutput>,
    delta: Delta,
}

impl KernelState {
    pub(crate) fn encode(&self) -> Bytes {
        stored::encode(SNAPSHOT, &(self, self.granted))
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Unreadable> {
        if stored::split(bytes).0 == WITHOUT_PERMIT {
            return stored::decode(WITHOUT_PERMIT, bytes);
        }
        let (state, granted) = stored::decode(SNAPSHOT, bytes)?;
        Ok(Self { granted, ..state })
    }
}

impl Command {
    pub(crate) fn encode(&self) -> Bytes {
        stored::encode(FORMAT, self)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Unreadable> {
        if stored::split(bytes).0 != WITHOUT_BASE {
            return stored::decode(FORMAT, bytes);
        }
        Ok(match stored::decode(WITHOUT_BASE, bytes)? {
            CommandWithoutBase::CellStarted(command) => Self::CellStarted(command),
            CommandWithoutBase::CellFinished(old) => Self::CellFinished(Box::new(CellFinished {
                seq: old.seq,
                epoch: old.epoch,
                base: None,
                reply: old.reply,
                outputs: old.outputs,
                delta: Delta {
                    is_released: true,
                    ..old.delta
                },
            })),
            CommandWithoutBase::CellAborted(command) => Self::CellAborted(command),
            CommandWithoutBase::ExecutorChanged(command) => Self::ExecutorChanged(command),
            CommandWithoutBase::Restarted(command) => Self::Restarted(command),
            CommandWithoutBase::StateScrubbed(mut command) => {
                command.delta.is_released = true;
                Self::StateScrubbed(command)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use nbos_mesh::codec::to_bytes;
    use nbos_protocol::Version;

    use super::*;

    #[test]
    fn a_cell_of_a_released_version_is_read_without_a_base() {
        let finished = |base: Option<Version>| {
            Command::CellFinished(Box::new(CellFinished {
                seq: CellSeq(7),
                epoch: Epoch(3),
                base,
                reply: JupyterMessage::default(),
                outputs: Vec::new(),
                delta: Delta {
                    deleted: vec!["x".to_owned()],
                    is_released: base.is_none(),
                    ..Delta::default()
                },
            }))
        };
        let Command::CellFinished(cell) = finished(None) else {
            unreachable!("invariant: made above");
        };
        // The variant's position and its fields, as those versions wrote them.
        let old = (1_u32, cell.seq, cell.epoch, cell.reply, cell.outputs, cell.delta);
        assert_eq!(Command::decode(&to_bytes(&old)), Ok(finished(None)));
        assert_eq!(Command::decode(&stored::encode(WITHOUT_BASE, &old)), Ok(finished(None)));
        let new = finished(Some(Version(5)));
        assert_eq!(Command::decode(&new.encode()), Ok(new));
    }
}
