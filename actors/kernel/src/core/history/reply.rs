//! The outputs and the reply of a cell that the replica answers itself.

use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{CellSeq, ExecutionState, JupyterMessage, Refusal, ReplyMeta};
use serde_json::Value;

use super::plan::{Plan, no_change};
use crate::core::turn::{Cell, Phase};
use crate::core::{Clients, Core, Micros};
use crate::state::{CellFinished, Command, HistoryAct, NumberedOutput};

const ENAME: &str = "HistoryError";

/// The reply of a checkout waits so long for the process to apply it. If imports take longer, the next cell waits for them and says so.
const APPLIED_WITHIN_US: Micros = 10_000_000;

pub(super) enum Failure {
    Refused(Refusal),
    Interrupted,
}

/// A checkout that the log has. Only the process can tell which objects it could not make again, and that belongs before the reply.
pub(super) struct Owed {
    cell: Cell,
    reply: JupyterMessage,
    idle: Option<NumberedOutput>,
    until: Micros,
}

impl Core {
    /// Answers a cell that only reads the session, without the log.
    pub(in crate::core) fn answer_at_once(&mut self, cell: &Cell, answer: Result<String, Refusal>) {
        let text = match answer {
            Ok(text) => text,
            Err(refusal) => return self.refuse(cell, ENAME, &refusal.to_string()),
        };
        self.clients
            .tell_busy_at_end(cell.msg_id(), cell.header(), &mut self.step);
        let [output, reply] = self.success(cell.header(), &text, None);
        Clients::publish(None, output, &mut self.step);
        self.answer_cell(cell, &reply, None);
        self.clients
            .publish_status(ExecutionState::Idle, cell.header().clone(), &mut self.step);
    }

    /// The first output of the cell at hand is its `busy`.
    pub(super) fn announce_history_cell(&mut self) {
        if let Some(cell) = self.turn.cell_mut().filter(|cell| cell.last_output() == 0) {
            let (header, now) = (cell.header().clone(), self.step.now);
            let busy = self.clients.status(ExecutionState::Busy, header, now);
            let place = cell.add_output(&busy, &mut self.step);
            Clients::publish(Some(place), busy, &mut self.step);
        }
    }

    /// A cell that has failed ends in the log too, without a change.
    pub(super) fn finish_history_cell(&mut self, seq: CellSeq, result: Result<Plan, Failure>) {
        let Some(header) = self.turn.cell().map(|cell| cell.header().clone()) else {
            return;
        };
        let now = self.step.now;
        let ([output, reply], delta, history) = match result {
            Ok(plan) => (
                self.success(&header, &plan.text, Some(plan.report)),
                plan.delta,
                Some(plan.act),
            ),
            Err(failure) => {
                let (ename, evalue) = match failure {
                    Failure::Refused(refusal) => (ENAME, refusal.to_string()),
                    Failure::Interrupted => ("KeyboardInterrupt", "interrupted; nothing was changed".to_owned()),
                };
                let messages = self.clients.failure(&header, ename, &evalue, now);
                (messages, no_change(self.log.state()), None)
            }
        };
        let idle = self.clients.status(ExecutionState::Idle, header, now);
        let Some(cell) = self.turn.cell_mut() else {
            return;
        };
        for message in [output, idle] {
            cell.add_output(&message, &mut self.step);
        }
        cell.enter(Phase::Committing { seq }, now);
        let outputs = cell.outputs();
        self.propose(Command::CellFinished(Box::new(CellFinished {
            seq,
            epoch: self.log.state().epoch(),
            base: Some(self.log.state().version()),
            reply,
            outputs,
            delta,
            history,
        })));
    }

    /// The log has taken the finish of a cell that runs no code. Gives the cell back when its reply is due now.
    pub(in crate::core) fn history_cell_finished(&mut self, cell: Cell, finished: &CellFinished) -> Option<Cell> {
        if let [.., output, _idle] = &finished.outputs[..] {
            Clients::publish_output(cell.msg_id(), output, &mut self.step);
        }
        if !matches!(finished.history, Some(HistoryAct::Checkout(_))) {
            if self.process.version() == finished.base {
                self.process.has_newest(&self.log);
            }
            return Some(cell);
        }
        self.keeper.owed = Some(Owed {
            cell,
            reply: finished.reply.clone(),
            idle: finished.outputs.last().cloned(),
            until: self.step.now + APPLIED_WITHIN_US,
        });
        None
    }

    /// The process has applied a change, but for these groups.
    pub(in crate::core) fn tell_not_restored(&mut self, failed: &[String]) {
        if let Some(owed) = &self.keeper.owed {
            for failure in failed {
                let text = format!("[{}] not restored: {failure}\n", ErrorCode::PointNotRestored);
                self.clients
                    .warn(Some(owed.cell.header().clone()), &text, &mut self.step);
            }
        }
    }

    /// Answers a checkout when the process has applied it, or will not soon.
    pub(in crate::core) fn advance_owed_reply(&mut self) {
        let Some(owed) = &self.keeper.owed else {
            return;
        };
        let is_over = self.step.now >= owed.until || self.process.failure().is_some() || !self.is_executor();
        if (is_over || self.child_is_current())
            && let Some(owed) = self.keeper.owed.take()
        {
            self.answer_cell(&owed.cell, &owed.reply, owed.idle.as_ref());
        }
    }

    fn success(&mut self, parent: &bytes::Bytes, text: &str, report: Option<Value>) -> [JupyterMessage; 2] {
        let [output, mut reply] = self.clients.success(parent, text, self.step.now);
        let mut meta = ReplyMeta::default();
        meta.host = self.members.host().to_string();
        meta.history = report;
        meta.write(&mut reply);
        [output, reply]
    }
}
