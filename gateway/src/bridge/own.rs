//! Messages that the gateway itself sends to clients.
//!
//! They carry the kernel's session id. Front ends take another one in a kernel's messages for a new process, and throw away what they
//! have not handled yet of the old one.

use bytes::Bytes;
use nbos_protocol::internal::{Coded, ErrorCode, OUTPUT_MISSED};
use nbos_protocol::time::{iso8601, now_us};
use nbos_protocol::{Channel, JupyterMessage};
use nbos_web::Error;
use serde_json::{Value, json};
use uuid::Uuid;

use super::event::{Failure, Notice};

/// Version of the Jupyter messaging protocol that the messages below keep to.
const PROTOCOL_VERSION: &str = "5.4";

/// The three messages that end an execute request which no replica carried out.
pub(crate) fn failed_execute(
    session: &str,
    request: &JupyterMessage,
    failure: &Failure,
) -> [(Channel, JupyterMessage); 3] {
    let (name, text) = describe(failure);
    let error = json!({"ename": name, "evalue": text, "traceback": [format!("{name}: {text}")]});
    let mut reply = error.clone();
    reply["status"] = json!("error");
    reply["execution_count"] = json!(0);
    let message = |msg_type: &str, content: &Value| child(session, &request.header, msg_type, content);
    [
        (Channel::Iopub, message("error", &error)),
        (Channel::Shell, message("execute_reply", &reply)),
        (Channel::Iopub, message("status", &json!({"execution_state": "idle"}))),
    ]
}

/// A line on stderr, shown with the output of `parent`.
pub(crate) fn notice(session: &str, parent: &Bytes, notice: &Notice) -> JupyterMessage {
    match notice {
        Notice::OutputLost => output_lost(session, parent, "it is no longer held by the kernel's host"),
        Notice::Silence(line) => stderr(session, parent, line),
    }
}

/// What a client is told that did not read its output in time.
pub(crate) fn dropped(session: &str, parent: &Bytes) -> JupyterMessage {
    output_lost(session, parent, "this client reads more slowly than the kernel writes")
}

fn output_lost(session: &str, parent: &Bytes, why: &str) -> JupyterMessage {
    JupyterMessage {
        metadata: OUTPUT_MISSED.into(),
        ..stderr(
            session,
            parent,
            &format!("[{}] output lost: {why}\n", ErrorCode::OutputLost),
        )
    }
}

/// Said once a cell: what this message of a widget had in buffers did not reach the page.
pub(crate) fn left_out(message: &JupyterMessage) -> JupyterMessage {
    let session = message.header_fields().unwrap_or_default().session;
    let code = ErrorCode::OutputNotPassedOn;
    let text = format!("[{code}] a widget is shown without its binary data, which jupyter_server does not pass on\n");
    stderr(&session, &message.parent_header, &text)
}

/// What a client gets in the place of a message that would end its connection.
pub(crate) fn too_large(channel: Channel, message: &JupyterMessage, limit: usize) -> JupyterMessage {
    let session = message.header_fields().unwrap_or_default().session;
    let (size, limit) = (message.size() >> 20, limit >> 20);
    let code = ErrorCode::OutputNotPassedOn;
    let text = format!("[{code}] {size} MiB cannot be shown: jupyter_server takes messages up to {limit} MiB");
    if channel == Channel::Iopub {
        return stderr(&session, &message.parent_header, &format!("{text}\n"));
    }
    let content = json!({"status": "error", "ename": "MessageTooLarge", "evalue": text, "traceback": [text]});
    JupyterMessage {
        content: Bytes::from(content.to_string()),
        buffers: Vec::new(),
        ..message.clone()
    }
}

fn stderr(session: &str, parent: &Bytes, text: &str) -> JupyterMessage {
    child(session, parent, "stream", &json!({"name": "stderr", "text": text}))
}

fn child(session: &str, parent: &Bytes, msg_type: &str, content: &Value) -> JupyterMessage {
    let header = json!({
        "msg_id": Uuid::new_v4().simple().to_string(),
        "msg_type": msg_type,
        "session": session,
        "username": "nbos",
        "date": iso8601(now_us()),
        "version": PROTOCOL_VERSION,
    });
    JupyterMessage::build(&header, parent.clone(), content)
}

fn describe(failure: &Failure) -> (&'static str, String) {
    match failure {
        Failure::Unreachable { taken } => {
            let text = match taken {
                false => "no replica of the kernel took the cell in time; run it again",
                true => {
                    "the kernel cannot go on, too many of its hosts are away. It has the cell and may still run it when one is \
                     back: look at what the cell did before you run it again"
                }
            };
            (
                "KernelUnreachable",
                format!("[{}] {text}", ErrorCode::KernelUnreachable),
            )
        }
        Failure::TooManyPending => {
            let error = Error::TooManyPending;
            ("TooManyPending", format!("[{}] {error}", error.error_code()))
        }
        Failure::Refused(error) => {
            let shown = error.refusal();
            ("Refused", format!("[{}] {}", shown.code, shown.message))
        }
    }
}
