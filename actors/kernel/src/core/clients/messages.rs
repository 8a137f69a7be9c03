//! Messages that the replica makes itself, when no Python process can.

use bytes::Bytes;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{ExecutionState, JupyterMessage};
use serde_json::{Value, json};

use super::Clients;
use crate::core::Micros;

/// A cell that changed nothing has no number, since the next one gets it. Front ends show an empty prompt for this.
const NO_NUMBER: u64 = 0;

impl Clients {
    /// The session was restarted so many times.
    pub(in crate::core) fn set_generation(&mut self, generation: u64) {
        self.generation = generation;
    }

    /// Makes a message one of this kernel's session.
    pub(in crate::core) fn name_session(&self, message: &mut JupyterMessage) {
        message.set_session(&self.session());
    }

    /// Jupyter's message that the kernel is in this state because of this request, or of none.
    pub(in crate::core) fn status(&mut self, state: ExecutionState, parent: Bytes, now: Micros) -> JupyterMessage {
        let parent = if parent.is_empty() {
            Bytes::from_static(b"{}")
        } else {
            parent
        };
        let content = json!({ "execution_state": state.name() });
        JupyterMessage::build(&self.header("status", now), parent, &content)
    }

    /// A line on the stderr of the cell with this header, or of none.
    pub(in crate::core) fn stderr(&mut self, parent: Option<Bytes>, text: &str, now: Micros) -> JupyterMessage {
        let parent = parent.unwrap_or_else(|| Bytes::from_static(b"{}"));
        let content = json!({"name": "stderr", "text": text});
        JupyterMessage::build(&self.header("stream", now), parent, &content)
    }

    /// Text on the stdout of the cell with this header.
    pub(in crate::core) fn stdout(&mut self, parent: Bytes, text: &str, now: Micros) -> JupyterMessage {
        let content = json!({"name": "stdout", "text": text});
        JupyterMessage::build(&self.header("stream", now), parent, &content)
    }

    /// A line with this name that shows what the cell with this header waits for. Without a text it is empty.
    pub(in crate::core) fn line(
        &mut self,
        kind: &str,
        name: &str,
        parent: Bytes,
        text: Option<&str>,
        now: Micros,
    ) -> JupyterMessage {
        let data = text.map_or_else(|| json!({}), |text| json!({ "text/plain": text }));
        // `PROGRESS` in `gateway/notebook/src/outputs.rs` has the beginning of this id.
        let id = format!("nbos-progress-{name}");
        let content = json!({"data": data, "metadata": {}, "transient": {"display_id": id}});
        JupyterMessage::build(&self.header(kind, now), parent, &content)
    }

    /// What makes a front end forget the outputs of the cell with this header when the next one comes.
    pub(in crate::core) fn clear_output(&mut self, parent: Bytes, now: Micros) -> JupyterMessage {
        JupyterMessage::build(&self.header("clear_output", now), parent, &json!({ "wait": true }))
    }

    /// The output and the reply of a cell that the replica answers itself.
    pub(in crate::core) fn success(&mut self, parent: &Bytes, text: &str, now: Micros) -> [JupyterMessage; 2] {
        let output = self.stdout(parent.clone(), text, now);
        let reply = json!({"status": "ok", "execution_count": NO_NUMBER, "user_expressions": {}, "payload": []});
        let header = self.header("execute_reply", now);
        [output, JupyterMessage::build(&header, parent.clone(), &reply)]
    }

    /// The error that a failed cell shows below its code, and its reply.
    pub(in crate::core) fn failure(
        &mut self,
        parent: &Bytes,
        ename: &str,
        evalue: &str,
        now: Micros,
    ) -> [JupyterMessage; 2] {
        let traceback = [format!("{ename}: {evalue}")];
        let error = json!({"ename": ename, "evalue": evalue, "traceback": traceback});
        let reply = json!({
            "status": "error", "ename": ename, "evalue": evalue, "traceback": traceback,
            "execution_count": NO_NUMBER, "user_expressions": {}, "payload": [],
        });
        [("error", error), ("execute_reply", reply)]
            .map(|(kind, content)| JupyterMessage::build(&self.header(kind, now), parent.clone(), &content))
    }

    /// The reply to a cell that was not run, because one before it failed or the session was restarted.
    pub(in crate::core) fn aborted_reply(&mut self, parent: Bytes, now: Micros) -> JupyterMessage {
        let content = json!({"status": "aborted", "execution_count": NO_NUMBER});
        JupyterMessage::build(&self.header("execute_reply", now), parent, &content)
    }

    /// The reply to a cell whose outcome the log no longer has.
    pub(super) fn forgotten(&mut self, msg_id: &str, now: Micros) -> JupyterMessage {
        let parent = json!({ "msg_id": msg_id, "msg_type": "execute_request" }).to_string();
        let evalue = &format!(
            "{}: this cell was run long ago; its reply is no longer kept and it was not run again",
            ErrorCode::OutcomeForgotten
        );
        let [_, reply] = self.failure(&parent.into(), "OutcomeForgotten", evalue, now);
        reply
    }

    /// The `session` in the headers of all messages that this kernel's clients get, made by its Python processes on any host or by
    /// its replicas. Front ends take another id for a restart, and JupyterLab then drops the messages before it that it has yet to
    /// handle. So the id changes with a restart that the user asked for, and with nothing else.
    fn session(&self) -> String {
        match self.generation {
            0 => self.kernel.to_string(),
            restarts => format!("{}-{restarts}", self.kernel),
        }
    }

    fn header(&mut self, msg_type: &str, now: Micros) -> Value {
        self.messages += 1;
        json!({
            "msg_id": format!("nbos-{}-{now}-{}", self.replica, self.messages),
            "msg_type": msg_type,
            "session": self.session(),
            "username": "nbos",
            "date": nbos_protocol::time::iso8601(now),
            "version": "5.4",
        })
    }
}
