//! `CellFinished`: the cell's reply, outputs and change of state become the session's, all or nothing.

use nbos_protocol::{CellSeq, Epoch, JupyterMessage, Version};
use serde::{Deserialize, Serialize};

use super::{Applied, Delta, HistoryAct, KernelState, NumberedOutput, Outcome};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CellFinished {
    pub seq: CellSeq,
    pub epoch: Epoch,
    /// The version that the cell's process held. None in entries of released versions, which did not say it.
    pub base: Option<Version>,
    pub reply: JupyterMessage,
    pub outputs: Vec<NumberedOutput>,
    pub delta: Delta,
    /// The effect of a cell that the replica has answered itself.
    pub history: Option<HistoryAct>,
}

impl KernelState {
    pub(super) fn cell_finished(&mut self, command: &CellFinished) -> Applied {
        let current = self.running.as_ref().is_some_and(|running| running.seq == command.seq);
        if !current || command.epoch != self.epoch {
            return Applied::Stale;
        }
        if command.base.is_some_and(|base| base != self.version) {
            return Applied::Outdated { seq: command.seq };
        }
        let Some(running) = self.running.take() else {
            return Applied::Stale;
        };
        self.cells = command.seq;
        if let Some(act) = &command.history {
            self.act(act);
        }
        self.take_in(&command.delta);
        self.outcomes.push(Outcome {
            seq: command.seq,
            msg_id: running.msg_id,
            reply: command.reply.clone(),
            outputs: command.outputs.clone(),
        });
        Applied::Finished { seq: command.seq }
    }
}
