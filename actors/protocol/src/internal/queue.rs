//! A cell's place among the cells that were sent with it.
//!
//! An executor's queue is lost with its host, and a gateway hands over one cell at a time. So a cell may arrive after the failure that
//! should have stopped it. Only its gateway knows that it was sent before, and says so in the request's metadata.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::set_meta;
use crate::{Epoch, JupyterMessage, RequestMeta};

const FIELD: &str = "queue";

/// `metadata.nbos.queue` of an `execute_request`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueMeta {
    /// The `msg_id` of the nearest cell before this one that has no reply yet, and whose failure stops the queue.
    pub after: Option<String>,
    /// Such a cell has failed.
    pub is_stopped: bool,
    /// The epoch of the first executor in whose queue this cell has stood.
    pub queued_in: Option<Epoch>,
}

impl QueueMeta {
    pub fn of(meta: &RequestMeta) -> Self {
        let read = meta.field(FIELD).and_then(|field| Self::deserialize(field).ok());
        read.unwrap_or_default()
    }

    /// A cell that comes alone keeps its bytes.
    pub fn write(&self, request: &mut JupyterMessage) {
        if *self != Self::default() {
            set_meta(request, FIELD, json!(self));
        }
    }
}

/// Whether a failure of this request stops the cells behind it. As in ipykernel, that of a silent one does not.
pub fn stops_on_error(request: &JupyterMessage) -> bool {
    let content: Value = serde_json::from_slice(&request.content).unwrap_or_default();
    content["stop_on_error"] != false && content["silent"] != true
}

/// Whether a reply says that its cell has failed or was aborted.
pub fn is_failure(reply: &JupyterMessage) -> bool {
    let content: Value = serde_json::from_slice(&reply.content).unwrap_or_default();
    content.get("status").is_some_and(|status| status != "ok")
}
