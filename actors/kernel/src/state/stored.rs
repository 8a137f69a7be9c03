//! Commands and snapshots as the log stores them, in this version's format and in those of earlier versions.

use std::collections::BTreeMap;

use bytes::Bytes;
use nbos_consensus::stored::{self, Unreadable};
use nbos_protocol::{CellSeq, Epoch, JupyterMessage, Pinned, Version};
use nbos_python::Group;
use serde::Deserialize;

use super::manifest::Entry;
use super::{
    CellAborted, CellFinished, CellStarted, CellSuspended, Command, Delta, Executor, ExecutorChanged, Granted,
    KernelState, Manifest, NumberedOutput, Outcomes, PermitId, PermitRenewed, Restarted, RunningCell, StateScrubbed,
};

/// A change of the structure of a command or a snapshot needs a new number, and code that reads the old one.
const FORMAT: u8 = 3;
/// In this format no command makes a point, so the session's history begins empty.
const WITHOUT_HISTORY: u8 = 2;
/// In the format of released versions, too, a cell's change does not name the version that it was made from, and a snapshot has no permit.
const RELEASED: u8 = 1;

/// `Base` is `()` in the released format.
#[derive(Deserialize)]
enum OldCommand<Base> {
    CellStarted {
        msg_id: String,
        header: Bytes,
        executor: Executor,
        epoch: Epoch,
        gpus: u32,
    },
    CellFinished {
        seq: CellSeq,
        epoch: Epoch,
        base: Base,
        reply: Box<JupyterMessage>,
        outputs: Vec<NumberedOutput>,
        delta: Delta,
    },
    CellAborted(CellAborted),
    ExecutorChanged(ExecutorChanged),
    Restarted {
        epoch: Epoch,
        executor: Executor,
    },
    StateScrubbed(Box<StateScrubbed>),
    CellSuspended(CellSuspended),
    ResumeRefused(Epoch),
    PermitRenewed(PermitRenewed),
    PermitRevoked(PermitId),
}

#[derive(Deserialize)]
struct OldState {
    epoch: Epoch,
    executor: Option<Executor>,
    running: Option<RunningCell>,
    cells: CellSeq,
    version: Version,
    routed: Option<String>,
    generation: u64,
    execution_count: u64,
    /// By key: the version that brought a group, its position there, and the group.
    manifest: BTreeMap<String, (Version, u64, Group)>,
    pinned: Vec<Pinned>,
    outcomes: Outcomes,
}

impl KernelState {
    pub(crate) fn encode(&self) -> Bytes {
        stored::encode(FORMAT, self)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Unreadable> {
        let mut state: Self = match stored::split(bytes).0 {
            RELEASED => stored::decode::<OldState>(RELEASED, bytes)?.into_new(Granted::default()),
            WITHOUT_HISTORY => {
                let (old, granted): (OldState, Granted) = stored::decode(WITHOUT_HISTORY, bytes)?;
                old.into_new(granted)
            }
            _ => stored::decode(FORMAT, bytes)?,
        };
        state.manifest.history.recount(&state.manifest.groups);
        Ok(state)
    }
}

impl Command {
    pub(crate) fn encode(&self) -> Bytes {
        stored::encode(FORMAT, self)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Unreadable> {
        match stored::split(bytes).0 {
            RELEASED => {
                let mut command = stored::decode::<OldCommand<()>>(RELEASED, bytes)?.into_new(|()| None);
                match &mut command {
                    Self::CellFinished(finished) => finished.delta.is_released = true,
                    Self::StateScrubbed(scrubbed) => scrubbed.delta.is_released = true,
                    _ => {}
                }
                Ok(command)
            }
            WITHOUT_HISTORY => {
                let old: OldCommand<Option<Version>> = stored::decode(WITHOUT_HISTORY, bytes)?;
                Ok(old.into_new(|base| base))
            }
            _ => stored::decode(FORMAT, bytes),
        }
    }
}

impl<Base> OldCommand<Base> {
    fn into_new(self, base_of: fn(Base) -> Option<Version>) -> Command {
        match self {
            Self::CellStarted {
                msg_id,
                header,
                executor,
                epoch,
                gpus,
            } => Command::CellStarted(CellStarted {
                msg_id,
                header,
                executor,
                epoch,
                gpus,
                point: None,
            }),
            Self::CellFinished {
                seq,
                epoch,
                base,
                reply,
                outputs,
                delta,
            } => Command::CellFinished(Box::new(CellFinished {
                seq,
                epoch,
                base: base_of(base),
                reply: *reply,
                outputs,
                delta,
                history: None,
            })),
            Self::Restarted { epoch, executor } => Command::Restarted(Restarted {
                epoch,
                executor,
                point: None,
            }),
            Self::CellAborted(command) => Command::CellAborted(command),
            Self::ExecutorChanged(command) => Command::ExecutorChanged(command),
            Self::StateScrubbed(command) => Command::StateScrubbed(command),
            Self::CellSuspended(command) => Command::CellSuspended(command),
            Self::ResumeRefused(epoch) => Command::ResumeRefused(epoch),
            Self::PermitRenewed(command) => Command::PermitRenewed(command),
            Self::PermitRevoked(id) => Command::PermitRevoked(id),
        }
    }
}

impl OldState {
    fn into_new(self, granted: Granted) -> KernelState {
        let mut manifest = Manifest::default();
        for (key, (changed, position, group)) in self.manifest {
            let entry = Entry {
                changed,
                position,
                group,
                is_restored: false,
            };
            manifest.groups.insert(key, entry);
        }
        // A replica that replays the old log counts the eras so.
        manifest.history.change_era(self.generation, &mut BTreeMap::new(), 0);
        KernelState {
            epoch: self.epoch,
            executor: self.executor,
            running: self.running,
            cells: self.cells,
            version: self.version,
            routed: self.routed,
            generation: self.generation,
            execution_count: self.execution_count,
            manifest,
            pinned: self.pinned,
            outcomes: self.outcomes,
            granted,
        }
    }
}

#[cfg(test)]
mod tests {
    use nbos_mesh::codec::to_bytes;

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
                history: None,
            }))
        };
        let Command::CellFinished(cell) = finished(None) else {
            unreachable!("invariant: made above");
        };
        // The variant's position and its fields, as those versions wrote them.
        let old = (1_u32, cell.seq, cell.epoch, cell.reply, cell.outputs, cell.delta);
        assert_eq!(Command::decode(&to_bytes(&old)), Ok(finished(None)));
        assert_eq!(Command::decode(&stored::encode(RELEASED, &old)), Ok(finished(None)));
        let new = finished(Some(Version(5)));
        let with_base = (old.0, old.1, old.2, Some(Version(5)), old.3, old.4, old.5);
        assert_eq!(
            Command::decode(&stored::encode(WITHOUT_HISTORY, &with_base)),
            Ok(new.clone())
        );
        assert_eq!(Command::decode(&new.encode()), Ok(new));
    }
}
