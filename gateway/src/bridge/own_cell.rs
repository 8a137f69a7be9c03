//! A cell that the gateway itself sends, as one more client of the kernel's bridge.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nbos_protocol::internal::{CodedError, ErrorCode};
use nbos_protocol::time::{iso8601, now_us};
use nbos_protocol::{Channel, HeaderFields, JupyterMessage, KernelId, Refusal};
use nbos_web::Error;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::bridges::{Attached, Bridges};
use super::queue::{End, Next};
use crate::framing::Inbound;

/// Outputs travel beside the reply. They are not waited for longer than this after it.
const OUTPUTS_WITHIN: Duration = Duration::from_secs(1);

/// Leaves the bridge when it is dropped, also when the caller has gone.
struct Visit {
    kernel: KernelId,
    attached: Attached,
}

impl Bridges {
    /// Runs a cell, and gives what it has printed and its reply. A cell that fails gives the code that its error begins with.
    pub(crate) async fn run(
        &self,
        kernel: KernelId,
        msg_id: &str,
        code: &str,
    ) -> Result<(String, JupyterMessage), Error> {
        let attached = self.attach(kernel, "").await?;
        let visit = Visit { kernel, attached };
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned();
        let permit = permit.expect("invariant: a new semaphore has its permit");
        let Attached { bridge, client, .. } = &visit.attached;
        bridge.client_sent(*client, request(msg_id, code), permit);

        let (mut text, mut is_idle) = (String::new(), false);
        let reply = loop {
            match visit.next(msg_id).await? {
                (Channel::Shell, reply) => break reply,
                (_, output) => is_idle |= read_output(&output, &mut text),
            }
        };
        while !is_idle && let Ok(Ok((_, output))) = tokio::time::timeout(OUTPUTS_WITHIN, visit.next(msg_id)).await {
            is_idle = read_output(&output, &mut text);
        }
        let content: Value = serde_json::from_slice(&reply.content).unwrap_or_default();
        match content["status"].as_str() {
            Some("ok") => Ok((text, reply)),
            _ => Err(Error::Refused(refusal(content["evalue"].as_str()))),
        }
    }
}

impl Visit {
    /// The next message of this cell.
    async fn next(&self, msg_id: &str) -> Result<(Channel, JupyterMessage), Error> {
        loop {
            match self.attached.queue.next(self.attached.socket).await {
                Next::Message(channel, message) if message.parent_fields().msg_id == msg_id => {
                    return Ok((channel, *message));
                }
                Next::Message(..) => {}
                Next::End(End::Deleted) => return Err(Error::NoSuchKernel(self.kernel.to_string())),
                Next::End(End::Overflow | End::Restarting) | Next::Replaced => {
                    let why = "the gateway has lost its way to the kernel; the request may have been carried out";
                    return Err(Error::Refused(ErrorCode::KernelUnreachable.refusal(why)));
                }
            }
        }
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        let Attached {
            client,
            socket,
            bridge,
            queue,
        } = &self.attached;
        queue.detach(*socket);
        bridge.detach(*client, *socket);
    }
}

fn request(msg_id: &str, code: &str) -> Inbound {
    let fields = HeaderFields {
        msg_id: msg_id.to_owned(),
        msg_type: "execute_request".to_owned(),
        session: msg_id.to_owned(),
    };
    let header = json!({
        "msg_id": msg_id, "msg_type": fields.msg_type, "session": fields.session,
        "username": "nbos", "date": iso8601(now_us()), "version": "5.4",
    });
    // Its failure must not abort the cells that other clients have sent since.
    let content = json!({"code": code, "silent": false, "store_history": false, "stop_on_error": false});
    Inbound {
        channel: Channel::Shell,
        message: JupyterMessage::build(&header, Bytes::from_static(b"{}"), &content),
        fields,
    }
}

/// Adds printed text. True for the `idle` that ends the cell's outputs.
fn read_output(output: &JupyterMessage, text: &mut String) -> bool {
    let content: Value = serde_json::from_slice(&output.content).unwrap_or_default();
    text.push_str(content["text"].as_str().unwrap_or_default());
    content["execution_state"] == "idle"
}

/// An aborted cell has no error: a cell before it has failed, or the kernel was restarted.
fn refusal(evalue: Option<&str>) -> Refusal {
    let Some(evalue) = evalue else {
        return ErrorCode::SessionBusy.refusal("another request came between, so nothing was done; try again");
    };
    CodedError::from_text(evalue).map_or_else(|| ErrorCode::UnknownReason.refusal(evalue), Refusal::from)
}
