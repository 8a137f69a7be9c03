//! Messages between the Python process and the kernel's clients, and what clients are told in its place.

use nbos_protocol::{Channel, ExecutionState, JupyterMessage, ReplyMeta};

use crate::core::turn::Cell;
use crate::core::{Action, ChildCommand, Clients, Core};

impl Core {
    pub(in crate::core) fn tell(&mut self, text: &str) {
        self.clients.tell(text, &mut self.turn, &mut self.step);
    }

    /// A message of the Python process for its clients. An `execute_reply` comes with its `meta`.
    pub(in crate::core) fn pass_on(&mut self, channel: Channel, mut message: JupyterMessage, meta: Option<ReplyMeta>) {
        if !self.acting_here() {
            return;
        }
        self.clients.note_activity(self.step.now);
        self.clients.name_session(&mut message);
        match channel {
            Channel::Iopub => self.iopub_from_child(message),
            Channel::Shell | Channel::Control | Channel::Stdin => self.reply_from_child(channel, message, meta),
        }
    }

    /// An iopub message of the child. What the running cell says is numbered and kept, and its final `idle` is held until the commit.
    fn iopub_from_child(&mut self, mut message: JupyterMessage) {
        let parent = message.parent_fields();
        let msg_type = message.header_fields().unwrap_or_default().msg_type;
        let status = (msg_type == "status").then(|| nbos_protocol::execution_state(&message).unwrap_or_default());
        if msg_type == "error" && self.cell() == Some(&parent.msg_id) {
            self.stopping.explain_interrupt(&mut message, &self.members);
        }
        if msg_type == "shutdown_reply" {
            return self.restarts.ask_after_cell();
        }
        let is_its = |cell: &&mut Cell| cell.is_running() && cell.msg_id() == parent.msg_id;
        let Some(cell) = self.turn.cell_mut().filter(is_its) else {
            match status.as_deref() {
                Some("busy") if parent.msg_type == "comm_msg" => self.tenure.request_begins(&message.parent_header),
                Some("idle") => self.tenure.request_ends(&message.parent_header),
                _ => {}
            }
            let made_already = status.as_deref() == Some("idle") && self.clients.have_idle(&parent.msg_id);
            if !made_already {
                Clients::publish(None, message, &mut self.step);
            }
            // Front ends show the last status that they have heard, and the cell still runs.
            if status.as_deref() == Some("idle") && self.consoles.is_diverted(&parent.msg_id) && self.turn.is_running()
            {
                self.clients
                    .publish_status(ExecutionState::Busy, bytes::Bytes::new(), &mut self.step);
            }
            return;
        };
        cell.hear(self.step.now);
        if status.as_deref() == Some("idle") {
            return cell.hear_idle(message);
        }
        if msg_type == "execute_input" && cell.begin_code() {
            self.step.push(Action::Child(ChildCommand::Interrupt));
        }
        if ["clear_output", "stream", "display_data", "execute_result", "error"].contains(&msg_type.as_str()) {
            cell.wait_mut().would_clear = msg_type == "clear_output";
        }
        let output = cell.add_output(&message, &mut self.step);
        // Clients have the `busy` of a cell that waited. It stays among the outputs, for clients that ask for them later.
        let known = status.as_deref() == Some("busy") && self.clients.know_busy(&output.msg_id);
        if !known {
            Clients::publish(Some(output), message, &mut self.step);
        }
    }

    /// A reply or an input request of the child goes to the client that asked; the running cell's reply is held until the commit.
    fn reply_from_child(&mut self, channel: Channel, mut message: JupyterMessage, meta: Option<ReplyMeta>) {
        self.consoles.hear_process(&self.process, channel, &message);
        let parent = message.parent_fields();
        if channel == Channel::Stdin && self.cell() == Some(&parent.msg_id) {
            self.tenure.set_prompt(Some(parent.msg_id.clone()));
        }
        if channel == Channel::Shell && self.cell() == Some(&parent.msg_id) {
            self.stopping.explain_interrupt(&mut message, &self.members);
        }
        let is_its = |cell: &&mut Cell| channel == Channel::Shell && cell.msg_id() == parent.msg_id;
        let cell = self.turn.cell_mut().filter(is_its);
        if let Some(mut meta) = meta {
            let needs = cell.as_ref().map(|cell| cell.needs());
            let needs = needs.filter(|needs| needs.gpus() > 0 || self.spec.gpus > 0);
            meta.why = needs.map(|needs| needs.why().to_owned());
            meta.write(&mut message);
        }
        let Some(cell) = cell else {
            if channel == Channel::Shell && self.consoles.was_cut(&parent.msg_id) {
                return;
            }
            if channel == Channel::Shell && self.consoles.runs() {
                // A pass that was made while a console's cell ran lacks the rest of its changes.
                self.passes.outdate();
                if self.consoles.holds(&parent.msg_id, &message) {
                    return;
                }
            }
            let channel = if self.consoles.is_diverted(&parent.msg_id) {
                Channel::Shell
            } else {
                channel
            };
            return self.clients.route(channel, message, &mut self.step);
        };
        cell.hear_reply(message, self.step.now);
    }

    /// The cell at hand waits, and its clients see that.
    pub(super) fn tell_busy(&mut self) {
        if let Some(cell) = self.turn.cell() {
            self.clients.tell_busy(cell.msg_id(), cell.header(), &mut self.step);
        }
    }
}
