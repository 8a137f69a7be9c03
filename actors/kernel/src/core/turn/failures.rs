//! Failed cells stop the cells that were sent with them, also those that reach this replica only after the failure.

use std::collections::VecDeque;

use nbos_protocol::internal::{QueueMeta, is_failure, stops_on_error};
use nbos_protocol::{Channel, Epoch, ExecutionState, JupyterMessage};

use super::{Cell, Queued};
use crate::core::gpus::Needs;
use crate::core::{Clients, Log, Micros, Step, Turn};
use crate::state::{CellAborted, KernelState};

/// A gateway names only a cell whose reply it has yet to get, so a queue's length is enough.
const REMEMBERED: usize = super::MAX_QUEUED_CELLS;

#[derive(Default)]
pub(in crate::core) struct Failures {
    /// The last cells that were refused or aborted. The log does not have them.
    unstarted: VecDeque<String>,
    /// The last epoch whose executor was lost in a cell, and the Jupyter session of that cell.
    cut: Option<(Epoch, String)>,
}

impl Turn {
    fn note_unstarted(&mut self, msg_id: &str) {
        self.failures.unstarted.truncate(REMEMBERED);
        self.failures.unstarted.push_front(msg_id.to_owned());
    }

    /// A client has sent the cell once more, and it has its turn.
    pub(in crate::core) fn forget_failure(&mut self, msg_id: &str) {
        self.failures.unstarted.retain(|failed| failed != msg_id);
    }

    pub(in crate::core) fn note_cut(&mut self, epoch: Epoch, reply: &JupyterMessage) {
        self.failures.cut = Some((epoch, reply.parent_fields().session));
    }

    /// Whether the next cell was sent before the failure of a cell that stood before it.
    fn is_stopped(&self, next: &Queued, state: &KernelState) -> bool {
        let (place, outcomes) = (QueueMeta::of(&next.meta), state.outcomes());
        let has_failed = |msg_id: &String| match outcomes.seq_of(msg_id) {
            Some(seq) => outcomes.get(seq).is_some_and(|outcome| is_failure(&outcome.reply)),
            None => self.failures.unstarted.contains(msg_id),
        };
        // The gateway of another client may not know the cell that was cut.
        let stood_behind = |(epoch, session): &(Epoch, String)| {
            place.queued_in.is_some_and(|first| first <= *epoch)
                && next.message.header_fields().is_some_and(|it| it.session != *session)
        };
        let has_run =
            || outcomes.seq_of(&next.msg_id).is_some() || state.suspended().is_some_and(|it| it.msg_id == next.msg_id);
        let is_stopped =
            place.is_stopped || place.after.iter().any(has_failed) || self.failures.cut.iter().any(stood_behind);
        is_stopped && !has_run()
    }

    /// Tells the clients of a cell why it was cut.
    pub(in crate::core) fn announce_cut(
        &mut self,
        cell: &Cell,
        aborted: &CellAborted,
        clients: &mut Clients,
        step: &mut Step,
    ) {
        let (idle, outputs) = match aborted.outputs.split_last() {
            Some((idle, outputs)) => (Some(idle), outputs),
            None => (None, &[][..]),
        };
        for output in outputs {
            Clients::publish_output(cell.msg_id(), output, step);
        }
        Clients::answer_cell(cell, &aborted.reply, idle, step);
        if stops_queue(cell.message(), &aborted.reply) {
            self.abort_queue(clients, step);
        }
    }

    /// A cell failed: the cells that were sent with it are answered `aborted`, as a local kernel does.
    pub(in crate::core) fn abort_queue(&mut self, clients: &mut Clients, step: &mut Step) {
        for queued in self.take_queue() {
            self.abort(queued, clients, step);
        }
    }

    /// Aborts the next cells if they were sent with one that has failed before they came here.
    pub(in crate::core) fn abort_stopped(&mut self, log: &Log, clients: &mut Clients, step: &mut Step) {
        while self
            .queue
            .front()
            .is_some_and(|next| self.is_stopped(next, log.state()))
            && let Some(queued) = self.take_next()
        {
            self.abort(queued, clients, step);
        }
    }

    fn abort(&mut self, queued: Queued, clients: &mut Clients, step: &mut Step) {
        self.note_unstarted(&queued.msg_id);
        let header = queued.message.header;
        clients.publish_status(ExecutionState::Busy, header.clone(), step);
        let reply = clients.aborted_reply(header.clone(), step.now);
        for origin in &queued.origins {
            Clients::reply(origin, Channel::Shell, reply.clone(), step);
        }
        clients.publish_status(ExecutionState::Idle, header, step);
    }

    /// Ends a cell that never started, with an error.
    pub(in crate::core) fn refuse(
        &mut self,
        cell: &Cell,
        ename: &str,
        evalue: &str,
        clients: &mut Clients,
        step: &mut Step,
    ) {
        let header = cell.header().clone();
        let now = step.now;
        self.note_unstarted(cell.msg_id());
        clients.tell_busy_at_end(cell.msg_id(), &header, step);
        let [error, reply] = clients.failure(&header, ename, evalue, now);
        Clients::publish(None, error, step);
        Clients::answer_cell(cell, &reply, None, step);
        clients.publish_status(ExecutionState::Idle, header, step);
        if stops_queue(cell.message(), &reply) {
            self.abort_queue(clients, step);
        }
    }

    /// Refuses the cells that have waited for so long.
    pub(in crate::core) fn refuse_queue(
        &mut self,
        wait: Micros,
        ename: &str,
        evalue: &str,
        clients: &mut Clients,
        step: &mut Step,
    ) {
        while let Some(queued) = self.take_next_after(wait, step) {
            let cell = Cell::new(queued, Needs::asked(0), step.now);
            self.refuse(&cell, ename, evalue, clients, step);
        }
    }
}

/// A failed cell stops the cells behind it, unless its request said otherwise (`stop_on_error`, true by default).
pub(in crate::core) fn stops_queue(request: &JupyterMessage, reply: &JupyterMessage) -> bool {
    is_failure(reply) && stops_on_error(request)
}
