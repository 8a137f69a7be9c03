//! The outputs and the reply of a cell that the replica answers itself.

use nbos_protocol::internal::{CodedError, ErrorCode};
use nbos_protocol::{CellSeq, ExecutionState, JupyterMessage, ReplyMeta};
use serde_json::Value;

use super::plan::{Plan, no_change};
use crate::core::turn::{Cell, Phase};
use crate::core::{Clients, HistoryCells, Log, Members, Micros, Process, Step, Turn};
use crate::state::{CellFinished, Command, HistoryAct, NumberedOutput};

const ENAME: &str = "HistoryError";

/// The reply of a checkout waits so long for the process to apply it. If imports take longer, the next cell waits for them and says so.
const APPLIED_WITHIN_US: Micros = 10_000_000;

pub(in crate::core) enum Failure {
    Refused(CodedError),
    Interrupted,
}

/// A checkout that the log has. Only the process can tell which objects it could not make again, and that belongs before the reply.
pub(super) struct Owed {
    cell: Cell,
    reply: JupyterMessage,
    idle: Option<NumberedOutput>,
    until: Micros,
}

impl HistoryCells {
    /// Answers a cell that only reads the session, without the log.
    pub(in crate::core) fn answer_at_once(
        cell: &Cell,
        answer: Result<String, CodedError>,
        members: &Members,
        turn: &mut Turn,
        clients: &mut Clients,
        step: &mut Step,
    ) {
        let text = match answer {
            Ok(text) => text,
            Err(refusal) => return turn.refuse(cell, ENAME, &refusal.to_string(), clients, step),
        };
        clients.tell_busy_at_end(cell.msg_id(), cell.header(), step);
        let [output, reply] = success(cell.header(), &text, None, members, clients, step.now);
        Clients::publish(None, output, step);
        Clients::answer_cell(cell, &reply, None, step);
        clients.publish_status(ExecutionState::Idle, cell.header().clone(), step);
    }

    /// The first output of the cell at hand is its `busy`.
    pub(in crate::core) fn announce(turn: &mut Turn, clients: &mut Clients, step: &mut Step) {
        if let Some(cell) = turn.cell_mut().filter(|cell| cell.last_output() == 0) {
            let (header, now) = (cell.header().clone(), step.now);
            let busy = clients.status(ExecutionState::Busy, header, now);
            let place = cell.add_output(&busy, step);
            Clients::publish(Some(place), busy, step);
        }
    }

    /// A cell that has failed ends in the log too, without a change.
    pub(in crate::core) fn finish(
        seq: CellSeq,
        result: Result<Plan, Failure>,
        log: &Log,
        members: &Members,
        turn: &mut Turn,
        clients: &mut Clients,
        step: &mut Step,
    ) -> Option<Command> {
        let header = turn.cell().map(|cell| cell.header().clone())?;
        let now = step.now;
        let ([output, reply], delta, history) = match result {
            Ok(plan) => (
                success(&header, &plan.text, Some(plan.report), members, clients, step.now),
                plan.delta,
                Some(plan.act),
            ),
            Err(failure) => {
                let (ename, evalue) = match failure {
                    Failure::Refused(refusal) => (ENAME, refusal.to_string()),
                    Failure::Interrupted => ("KeyboardInterrupt", "interrupted; nothing was changed".to_owned()),
                };
                let messages = clients.failure(&header, ename, &evalue, now);
                (messages, no_change(log.state()), None)
            }
        };
        let idle = clients.status(ExecutionState::Idle, header, now);
        let cell = turn.cell_mut()?;
        for message in [output, idle] {
            cell.add_output(&message, step);
        }
        cell.enter(Phase::Committing { seq }, now);
        let outputs = cell.outputs();
        Some(Command::CellFinished(Box::new(CellFinished {
            seq,
            epoch: log.state().epoch(),
            base: Some(log.state().version()),
            reply,
            outputs,
            delta,
            history,
        })))
    }

    /// The log has taken the finish of a cell that runs no code. Gives the cell back when its reply is due now.
    pub(in crate::core) fn finished(
        &mut self,
        cell: Cell,
        finished: &CellFinished,
        log: &Log,
        process: &mut Process,
        step: &mut Step,
    ) -> Option<Cell> {
        if let [.., output, _idle] = &finished.outputs[..] {
            Clients::publish_output(cell.msg_id(), output, step);
        }
        if !matches!(finished.history, Some(HistoryAct::Checkout(_))) {
            if process.version() == finished.base {
                process.has_newest(log);
            }
            return Some(cell);
        }
        self.owed = Some(Owed {
            cell,
            reply: finished.reply.clone(),
            idle: finished.outputs.last().cloned(),
            until: step.now + APPLIED_WITHIN_US,
        });
        None
    }

    /// The process has applied a change, but for these groups.
    pub(in crate::core) fn tell_not_restored(&self, failed: &[String], clients: &mut Clients, step: &mut Step) {
        if let Some(owed) = &self.owed {
            for failure in failed {
                let text = format!("[{}] not restored: {failure}\n", ErrorCode::PointNotRestored);
                clients.warn(Some(owed.cell.header().clone()), &text, step);
            }
        }
    }

    /// Answers a checkout when the process has applied it, or will not soon.
    pub(in crate::core) fn advance_reply(&mut self, log: &Log, process: &Process, step: &mut Step) {
        let Some(owed) = &self.owed else {
            return;
        };
        let is_over = step.reached(owed.until) || process.failure().is_some() || !log.is_executor();
        if (is_over || process.is_current(log))
            && let Some(owed) = self.owed.take()
        {
            Clients::answer_cell(&owed.cell, &owed.reply, owed.idle.as_ref(), step);
        }
    }
}

fn success(
    parent: &bytes::Bytes,
    text: &str,
    report: Option<Value>,
    members: &Members,
    clients: &mut Clients,
    now: Micros,
) -> [JupyterMessage; 2] {
    let [output, mut reply] = clients.success(parent, text, now);
    let mut meta = ReplyMeta::default();
    meta.host = members.host().to_string();
    meta.history = report;
    meta.write(&mut reply);
    [output, reply]
}
