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
use super::{Clients, Core};

/// Cells that the process has at once. More stay in the queue.
const MAX_OPEN: usize = 64;

/// Replies that are kept for gateways which send a cell again.
const MAX_REPLIES: usize = 64;

#[derive(Default)]
pub(super) struct SubshellCells {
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

    /// Whether the reply belongs to an open cell, and is kept for [`Core::advance_subshell_cells`].
    pub(super) fn holds(&mut self, msg_id: &str, reply: &JupyterMessage) -> bool {
        let holds = self.held.len() < MAX_OPEN && self.open.iter().any(|(cell, _)| cell.msg_id == msg_id);
        self.held.extend(holds.then(|| reply.clone()));
        holds
    }

    pub(super) fn owe_replies(&self) -> bool {
        !self.held.is_empty()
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
}

impl Core {
    /// Whether a cell waits, runs or has run already.
    pub(super) fn has_taken(&self, msg_id: &str) -> bool {
        let state = self.log.state();
        self.cell() == Some(msg_id)
            || self.turn.queued(msg_id).is_some()
            || state.running().is_some_and(|running| running.msg_id == msg_id)
            || state.outcomes().seq_of(msg_id).is_some()
            || self.subshell_cells.open.iter().any(|(cell, _)| cell.msg_id == msg_id)
            || self.subshell_cells.replies.iter().any(|(asked, _)| asked == msg_id)
    }

    /// Looks at a cell before it joins the queue. False for a console's cell that has run, or may have, and must not run again.
    pub(super) fn admit_cell(&mut self, msg_id: &str, request: &JupyterMessage, meta: &RequestMeta) -> bool {
        let Some(subshell) = Subshells::named(request) else {
            return true;
        };
        if self.subshell_cells.open.iter().any(|(cell, _)| cell.msg_id == msg_id) {
            return false;
        }
        if let Some((_, reply)) = self.subshell_cells.replies.iter().find(|(asked, _)| asked == msg_id) {
            self.clients.route(Channel::Shell, reply.clone(), &mut self.step);
            return false;
        }
        if self.has_taken(msg_id) {
            return true;
        }
        // The log knows nothing of cells that ran beside another, so the gateway says when an earlier executor may have had this one.
        if meta.may_have_run {
            self.cut_subshell_cell(msg_id, request.header.clone());
            return false;
        }
        let msg_id = msg_id.to_owned();
        self.subshell_cells.queued.push(Named { msg_id, subshell });
        true
    }

    /// Ends the consoles' cells whose process is gone, and takes those out of the queue that need not wait.
    pub(super) fn advance_subshell_cells(&mut self) {
        self.end_lost_subshell_cells();
        // The pass for a move comes after the notebook's cell, so it finds what a console has done beside that cell.
        if self.turn.is_running() || !self.turn.yields(self.step.now) {
            for reply in std::mem::take(&mut self.subshell_cells.held) {
                self.subshell_cells.hear(&reply.parent_fields().msg_id, &reply);
                self.clients.route(Channel::Shell, reply, &mut self.step);
            }
        }
        // The cells of one subshell keep their order.
        let mut blocked = BTreeSet::new();
        for cell in std::mem::take(&mut self.subshell_cells.queued) {
            let Some(request) = self.turn.queued(&cell.msg_id) else {
                continue;
            };
            let starts = !blocked.contains(&cell.subshell)
                && self.may_run_beside(&cell.subshell)
                && Needs::are_none(&request.message, &request.meta)
                && !self.reaches_gpus_unleased()
                && self
                    .subshells
                    .provide(self.process.number(), &cell.subshell, &mut self.step);
            if starts && let Some(queued) = self.turn.take_queued(&cell.msg_id) {
                self.subshell_cells.process = self.process.number();
                let message = self
                    .subshells
                    .address(self.subshell_cells.process, for_python(&queued.message));
                self.subshell_cells.cut.retain(|cut| *cut != cell.msg_id);
                self.subshell_cells.open.push((cell, queued.message.header));
                self.passes.outdate();
                Process::send(Channel::Shell, message, &mut self.step);
            } else {
                blocked.insert(cell.subshell.clone());
                self.subshell_cells.queued.push(cell);
            }
        }
    }

    fn may_run_beside(&self, subshell: &str) -> bool {
        let at_hand = self.turn.cell().and_then(|cell| Subshells::named(cell.message()));
        if !self.is_executor() || self.subshell_cells.open.len() >= MAX_OPEN || at_hand.as_deref() == Some(subshell) {
            return false;
        }
        let waits_for_gpus = self.turn.phase() == Some(&Phase::AwaitingGpus) && !self.turn.yields(self.step.now);
        self.turn.is_running()
            || waits_for_gpus && self.child_is_current()
            || self
                .subshell_cells
                .open
                .iter()
                .any(|(cell, _)| cell.subshell == subshell)
    }

    fn end_lost_subshell_cells(&mut self) {
        let lives = self.process.is_live() && self.process.number() == self.subshell_cells.process;
        if !self.subshell_cells.runs() || lives && self.is_executor() {
            return;
        }
        let SubshellCells { held, cut, open, .. } = &mut self.subshell_cells;
        held.clear();
        cut.extend(open.iter().map(|(cell, _)| cell.msg_id.clone()));
        cut.drain(..cut.len().saturating_sub(MAX_OPEN));
        // The session has moved. In a process that stays for other reasons the cells go on, as threads of the notebook do.
        if lives && !self.process_is_kept() {
            self.kill_child();
            self.start_child();
        }
        if !self.acting_here() {
            // Their gateways ask the next executor.
            return self.subshell_cells.open.clear();
        }
        while let Some((cell, header)) = self.subshell_cells.open.first() {
            let (msg_id, header) = (cell.msg_id.clone(), header.clone());
            self.cut_subshell_cell(&msg_id, header);
        }
    }

    fn cut_subshell_cell(&mut self, msg_id: &str, header: bytes::Bytes) {
        let (ename, now) = ("SubshellLost", self.step.now);
        let evalue = format!(
            "{}: the session went on in another Python process before this cell had ended; it may have run, and is not run again",
            ErrorCode::SubshellCellCut
        );
        let [error, reply] = self.clients.failure(&header, ename, &evalue, now);
        Clients::publish(None, error, &mut self.step);
        self.subshell_cells.hear(msg_id, &reply);
        self.clients.route(Channel::Shell, reply, &mut self.step);
        self.clients
            .publish_status(ExecutionState::Idle, header, &mut self.step);
    }
}
