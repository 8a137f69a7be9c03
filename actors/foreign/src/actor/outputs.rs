//! Messages for the kernel's clients: those of the process, and those that the node writes in its place.

use bytes::Bytes;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::time::{iso8601, now_us};
use nbos_protocol::{Channel, EventBody, ExecutionState, JupyterMessage, execution_state};
use serde_json::{Value, json};

use super::State;

impl State {
    pub(super) fn pass_on(&mut self, channel: Channel, mut message: JupyterMessage) {
        self.last_activity = now_us();
        message.set_session(&self.session);
        let header = message.header_fields().unwrap_or_default();
        let asked = message.parent_fields().msg_id;
        if channel != Channel::Iopub {
            if header.msg_type == "execute_reply" {
                self.finished += 1;
                let content: Value = serde_json::from_slice(&message.content).unwrap_or_default();
                self.execution_count = content["execution_count"].as_u64().unwrap_or(self.execution_count);
                self.cells.answer(&asked, &message);
            }
            return self.reply(channel, message);
        }
        let begins = header.msg_type == "status" && execution_state(&message).as_deref() == Some("busy");
        let parent = message.parent_header.clone();
        let cell = self.cells.output(&asked);
        let is_cell = cell.is_some();
        self.outbox.publish(&EventBody::Iopub { cell, message });
        if let Some(why) = self.notice.take_if(|_| begins && is_cell) {
            let text = format!(
                "[{}] {why}. This kernel is not replicated: it has begun anew on {}, without the variables of earlier cells\n",
                ErrorCode::ForeignKernelLost,
                self.arguments.services.host.mesh.local()
            );
            self.publish(&asked, parent, "stream", &json!({"name": "stderr", "text": text}));
        }
    }

    /// An answer or an input request goes to the client that asked, if that is known.
    pub(super) fn reply(&mut self, channel: Channel, message: JupyterMessage) {
        if let Some(origin) = self.cells.sender(&message.parent_fields().msg_id).cloned() {
            let gateway = origin.gateway.clone();
            let body = EventBody::Reply {
                origin,
                channel,
                message,
            };
            self.outbox.publish_to(now_us(), &gateway, body);
        }
    }

    /// Ends all cells that the process had or was to get with the reason for its end.
    pub(super) fn fail_cells(&mut self) {
        let why = self.failure.clone().unwrap_or_default();
        let code = match self.status {
            ExecutionState::Dead => ErrorCode::ForeignNotStarted,
            _ => ErrorCode::ForeignKernelLost,
        };
        let text = format!("[{code}] {why}");
        let error = json!({"ename": "KernelDied", "evalue": text, "traceback": [format!("KernelDied: {text}")]});
        for (msg_id, parent) in self.cells.unanswered() {
            self.publish(&msg_id, parent.clone(), "error", &error);
            let mut content = error.clone();
            content["status"] = json!("error");
            content["execution_count"] = json!(0);
            let header = self.header("execute_reply");
            let reply = JupyterMessage::build(&header, parent.clone(), &content);
            self.cells.answer(&msg_id, &reply);
            self.reply(Channel::Shell, reply);
            self.publish(&msg_id, parent, "status", &json!({"execution_state": "idle"}));
        }
    }

    /// Tells all clients something in the place of the process.
    fn publish(&mut self, msg_id: &str, parent: Bytes, msg_type: &str, content: &Value) {
        let message = JupyterMessage::build(&self.header(msg_type), parent, content);
        let cell = self.cells.output(msg_id);
        self.outbox.publish(&EventBody::Iopub { cell, message });
    }

    pub(super) fn header(&mut self, msg_type: &str) -> Value {
        self.messages += 1;
        json!({
            "msg_id": format!("nbos-{}-{}-{}", self.arguments.identity.replica, now_us(), self.messages),
            "msg_type": msg_type,
            "session": self.session,
            "username": "nbos",
            "date": iso8601(now_us()),
            "version": "5.4",
        })
    }
}
