//! Cells of a subshell console, which run beside the notebook's cell.
//!
//! The log has one cell at a time. So while the notebook's cell runs or waits for GPUs, a console's cell is treated like a thread of the
//! notebook: it goes straight to the Python process, without a number and without a lease, its reply waits for no commit, and what it changes
//! is committed with the notebook's cell or with the next full pass. At all other times it is an ordinary cell.

use std::collections::{BTreeSet, VecDeque};

use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{Channel, ExecutionState, JupyterMessage, RequestMeta};

use super::gpus::{Needs, for_python};
use super::process::{Process, Subshells};
use super::turn::Phase;
use super::{Clients, Facts, Log, Micros, Passes, Step, Turn};

/// Cells that the process has at once. More stay in the queue.
const MAX_OPEN: usize = 64;

/// Replies that are kept for gateways which send a cell again.
const MAX_REPLIES: usize = 64;

#[derive(Default)]
pub(super) struct SubshellCells {
    subshells: Subshells,
    /// Cells in the queue that name a subshell, in their order.
    queued: Vec<Named>,
    /// Cells that `process` has yet to answer, with their headers.
    open: Vec<(Named, bytes::Bytes)>,
    /// The replies to open cells, while the session may move without their last changes.
    held: Vec<JupyterMessage>,
    /// The cells that were cut by a move. A process that stays may still reply to them, but their changes are not in the session.
    cut: VecDeque<String>,
    process: u64,
    /// The last `kernel_info_request`s that went to the control channel in place of the shell.
    diverted: VecDeque<String>,
    replies: VecDeque<(String, JupyterMessage)>,
}

/// The GPUs that code in the process could use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum GpuAccess {
    Leased,
    Unleased,
}

struct Named {
    msg_id: String,
    subshell: String,
}

impl SubshellCells {
    /// The process runs a console's cell.
    pub(super) fn runs(&self) -> bool {
        !self.open.is_empty()
    }

    /// A console that is opened during a cell asks for its subshell only once it has the kernel's info. The main shell would give that after
    /// the cell; the control channel gives it at once.
    pub(super) fn divert(&mut self, msg_id: String) -> Channel {
        self.diverted.push_back(msg_id);
        if self.diverted.len() > MAX_REPLIES {
            self.diverted.pop_front();
        }
        Channel::Control
    }

    pub(super) fn is_diverted(&self, msg_id: &str) -> bool {
        self.diverted.iter().any(|diverted| diverted == msg_id)
    }

    pub(super) fn was_cut(&self, msg_id: &str) -> bool {
        self.cut.iter().any(|cut| cut == msg_id)
    }

    /// Whether the reply belongs to an open cell, and is kept for [`Self::advance`].
    pub(super) fn holds(&mut self, msg_id: &str, reply: &JupyterMessage) -> bool {
        let holds = self.held.len() < MAX_OPEN && self.open.iter().any(|(cell, _)| cell.msg_id == msg_id);
        self.held.extend(holds.then(|| reply.clone()));
        holds
    }

    /// The process has replied to a client, perhaps with a new subshell.
    pub(super) fn hear_process(&mut self, process: &Process, channel: Channel, reply: &JupyterMessage) {
        self.subshells.hear(process.number(), channel, reply);
    }

    /// A reply leaves for its client, and ends a console's cell.
    fn hear(&mut self, msg_id: &str, reply: &JupyterMessage) {
        if let Some(index) = self.open.iter().position(|(cell, _)| cell.msg_id == msg_id) {
            self.open.remove(index);
            self.replies.push_back((msg_id.to_owned(), reply.clone()));
            if self.replies.len() > MAX_REPLIES {
                self.replies.pop_front();
            }
        }
    }

    /// Whether a cell waits, runs or has run already.
    pub(super) fn has_taken(&self, msg_id: &str, facts: Facts<'_>) -> bool {
        let state = facts.log.state();
        facts.turn.cell().is_some_and(|cell| cell.msg_id() == msg_id)
            || facts.turn.queued(msg_id).is_some()
            || state.running().is_some_and(|running| running.msg_id == msg_id)
            || state.outcomes().seq_of(msg_id).is_some()
            || self.open.iter().any(|(cell, _)| cell.msg_id == msg_id)
            || self.replies.iter().any(|(asked, _)| asked == msg_id)
    }

    /// Looks at a cell before it joins the queue. False for a console's cell that has run, or may have, and must not run again.
    pub(super) fn admit(
        &mut self,
        msg_id: &str,
        request: &JupyterMessage,
        meta: &RequestMeta,
        facts: Facts<'_>,
        clients: &mut Clients,
        step: &mut Step,
    ) -> bool {
        let Some(subshell) = Subshells::named(request) else {
            return true;
        };
        if self.open.iter().any(|(cell, _)| cell.msg_id == msg_id) {
            return false;
        }
        if let Some((_, reply)) = self.replies.iter().find(|(asked, _)| asked == msg_id) {
            clients.route(Channel::Shell, reply.clone(), step);
            return false;
        }
        if self.has_taken(msg_id, facts) {
            return true;
        }
        // The log knows nothing of cells that ran beside another, so the gateway says when an earlier executor may have had this one.
        if meta.may_have_run {
            self.cut(msg_id, request.header.clone(), clients, step);
            return false;
        }
        let msg_id = msg_id.to_owned();
        self.queued.push(Named { msg_id, subshell });
        true
    }

    fn may_run_beside(&self, subshell: &str, log: &Log, process: &Process, turn: &Turn, now: Micros) -> bool {
        let at_hand = turn.cell().and_then(|cell| Subshells::named(cell.message()));
        if !log.is_executor() || self.open.len() >= MAX_OPEN || at_hand.as_deref() == Some(subshell) {
            return false;
        }
        let waits_for_gpus = turn.phase() == Some(&Phase::AwaitingGpus) && !turn.yields(now);
        turn.is_running()
            || waits_for_gpus && process.is_current(log)
            || self.open.iter().any(|(cell, _)| cell.subshell == subshell)
    }

    fn end_lost(&mut self, facts: Facts<'_>, clients: &mut Clients, step: &mut Step) {
        if !self.runs() || self.lives(facts.process) && facts.log.is_executor() {
            return;
        }
        let SubshellCells { held, cut, open, .. } = self;
        held.clear();
        cut.extend(open.iter().map(|(cell, _)| cell.msg_id.clone()));
        cut.drain(..cut.len().saturating_sub(MAX_OPEN));

        if !facts.members.acts_here(facts.log) {
            // Their gateways ask the next executor.
            return self.open.clear();
        }
        while let Some((cell, header)) = self.open.first() {
            let (msg_id, header) = (cell.msg_id.clone(), header.clone());
            self.cut(&msg_id, header, clients, step);
        }
    }

    fn cut(&mut self, msg_id: &str, header: bytes::Bytes, clients: &mut Clients, step: &mut Step) {
        let (ename, now) = ("SubshellLost", step.now);
        let evalue = format!(
            "{}: the session went on in another Python process before this cell had ended; it may have run, and is not run again",
            ErrorCode::SubshellCellCut
        );
        let [error, reply] = clients.failure(&header, ename, &evalue, now);
        Clients::publish(None, error, step);
        self.hear(msg_id, &reply);
        clients.route(Channel::Shell, reply, step);
        clients.publish_status(ExecutionState::Idle, header, step);
    }

    /// The session has moved, and cells still run in the process that it has left.
    pub(super) fn are_left_behind(&self, log: &Log, process: &Process) -> bool {
        self.runs() && self.lives(process) && !log.is_executor()
    }

    fn lives(&self, process: &Process) -> bool {
        process.is_live() && process.number() == self.process
    }

    /// Ends the cells whose process is gone, and sends the replies that need not wait any more.
    pub(super) fn advance(&mut self, facts: Facts<'_>, clients: &mut Clients, step: &mut Step) {
        self.end_lost(facts, clients, step);
        // The pass for a move comes after the notebook's cell, so it finds what a console has done beside that cell.
        if facts.turn.is_running() || !facts.turn.yields(step.now) {
            for reply in std::mem::take(&mut self.held) {
                self.hear(&reply.parent_fields().msg_id, &reply);
                clients.route(Channel::Shell, reply, step);
            }
        }
    }

    /// Takes the cells out of the queue that need not wait.
    pub(super) fn start(
        &mut self,
        access: GpuAccess,
        log: &Log,
        process: &Process,
        passes: &mut Passes,
        turn: &mut Turn,
        step: &mut Step,
    ) {
        // The cells of one subshell keep their order.
        let mut blocked = BTreeSet::new();
        for cell in std::mem::take(&mut self.queued) {
            let Some(request) = turn.queued(&cell.msg_id) else {
                continue;
            };
            let starts = access == GpuAccess::Leased
                && !blocked.contains(&cell.subshell)
                && self.may_run_beside(&cell.subshell, log, process, turn, step.now)
                && Needs::are_none(&request.message, &request.meta)
                && self.subshells.provide(process.number(), &cell.subshell, step);
            if starts && let Some(queued) = turn.take_queued(&cell.msg_id) {
                self.process = process.number();
                let message = self.subshells.address(self.process, for_python(&queued.message));
                self.cut.retain(|cut| *cut != cell.msg_id);
                self.open.push((cell, queued.message.header));
                passes.outdate();
                Process::send(Channel::Shell, message, step);
            } else {
                blocked.insert(cell.subshell.clone());
                self.queued.push(cell);
            }
        }
    }

    /// The message as the process is to get it.
    pub(super) fn address(&mut self, message: JupyterMessage, process: &Process) -> JupyterMessage {
        self.subshells.address(process.number(), message)
    }
}
