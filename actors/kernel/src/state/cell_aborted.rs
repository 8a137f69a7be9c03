//! `CellAborted`: a cell that was cut in mid-run ends with an error; the session stays as of the cell before.

use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{CellSeq, Epoch, JupyterMessage};
use serde::{Deserialize, Serialize};

use super::{Applied, Executor, KernelState, NumberedOutput, Outcome};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CellAborted {
    pub seq: CellSeq,
    /// The session's epoch when the executor itself ends the cell (its Python process died); one above it when
    /// another replica does, which becomes the executor by it.
    pub epoch: Epoch,
    pub executor: Executor,
    pub reason: AbortReason,
    pub reply: JupyterMessage,
    /// What the client is told on iopub: the error, then idle.
    pub outputs: Vec<NumberedOutput>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AbortReason {
    /// The executor's node is known to have ended.
    ExecutorLost,
    /// The cell killed its own Python process.
    KernelDied,
    /// What it changed could not be stored on a majority of the replicas' hosts in time.
    NotStored,
    /// Its process did not hold the session's newest version.
    Outdated,
    /// A successor has waited for the executor in vain.
    Silent,
    /// The executor could not reach the log in time.
    CutOff,
    /// The cell's host was stopped or drained on purpose.
    Stopped,
    /// The lease of the cell's GPUs has ended.
    GpusLost,
    /// The executor's actor has failed and was started again.
    ReplicaRestarted,
}

impl AbortReason {
    /// `ename` of the error the client sees.
    pub(crate) fn ename(self) -> &'static str {
        match self {
            Self::ExecutorLost
            | Self::Silent
            | Self::CutOff
            | Self::Stopped
            | Self::GpusLost
            | Self::ReplicaRestarted => "ExecutorLost",
            Self::KernelDied => "KernelDied",
            Self::NotStored | Self::Outdated => "StateNotStored",
        }
    }

    pub(crate) fn code(self) -> &'static str {
        match self {
            Self::ExecutorLost | Self::Silent | Self::CutOff | Self::GpusLost | Self::ReplicaRestarted => {
                ErrorCode::ExecutorLost.as_str()
            }
            Self::Stopped => ErrorCode::PlannedStop.as_str(),
            Self::KernelDied => ErrorCode::KernelDied.as_str(),
            Self::NotStored => ErrorCode::StateNotStored.as_str(),
            Self::Outdated => ErrorCode::DeltaOutdated.as_str(),
        }
    }

    /// The cause, for people.
    pub(crate) fn explanation(self) -> &'static str {
        match self {
            Self::ExecutorLost => "the host that ran this cell was lost: its node has ended",
            Self::Silent => {
                "the host that ran this cell did not answer in time: it hangs, is off, or has lost its network"
            }
            Self::CutOff => {
                "the host that ran this cell lost its network: it could not reach most of the kernel's hosts"
            }
            Self::Stopped => "the host that ran this cell was stopped or drained on purpose",
            Self::GpusLost => "the cell lost its GPUs while it ran",
            Self::ReplicaRestarted => "the part of nbos that ran this cell failed or was restarted",
            Self::KernelDied => "the Python process died while it ran this cell",
            Self::Outdated => "this cell ran on an older state of the session, so its changes were not kept",
            Self::NotStored => "what this cell changed could not be stored on a majority of the hosts in time",
        }
    }
}

impl KernelState {
    pub(super) fn cell_aborted(&mut self, command: &CellAborted) -> Applied {
        let current = self.running.as_ref().is_some_and(|running| running.seq == command.seq);
        let by_executor = self.executor == Some(command.executor) && command.epoch == self.epoch;
        let by_successor = command.epoch == self.epoch.next();
        if !current || !(by_executor || by_successor) || self.misses_save_point(&command.reply) {
            return Applied::Stale;
        }
        let Some(running) = self.running.take() else {
            return Applied::Stale;
        };
        self.epoch = command.epoch;
        self.executor = Some(command.executor);
        self.cells = command.seq;
        self.outcomes.push(Outcome {
            seq: command.seq,
            msg_id: running.msg_id,
            reply: command.reply.clone(),
            outputs: command.outputs.clone(),
        });
        Applied::Aborted { seq: command.seq }
    }
}
