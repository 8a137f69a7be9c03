//! A Jupyter message, parsed.

use bytes::Bytes;
pub use nbos_protocol::Channel;
use nbos_protocol::time::{iso8601, now_us};
use serde_json::{Value, json};

#[derive(Clone, Debug, PartialEq)]
pub struct Message {
    pub channel: Channel,
    pub header: Value,
    pub parent_header: Value,
    pub metadata: Value,
    pub content: Value,
    pub buffers: Vec<Bytes>,
}

impl Message {
    /// A request of this client, with a fresh id unless one is given.
    pub fn request(channel: Channel, msg_type: &str, session: &str, msg_id: Option<&str>, content: Value) -> Self {
        let msg_id = msg_id.map_or_else(fresh_id, str::to_owned);
        let header = json!({
            "msg_id": msg_id,
            "msg_type": msg_type,
            "session": session,
            "username": "nbos",
            "date": iso8601(now_us()),
            "version": "5.4",
        });
        Self {
            channel,
            header,
            parent_header: json!({}),
            metadata: json!({}),
            content,
            buffers: Vec::new(),
        }
    }

    pub fn msg_id(&self) -> &str {
        text(&self.header, "msg_id")
    }

    pub fn msg_type(&self) -> &str {
        text(&self.header, "msg_type")
    }

    /// Id of the request that this message belongs to; empty when there is none.
    pub fn parent_id(&self) -> &str {
        text(&self.parent_header, "msg_id")
    }

    /// A `status` message's state; `None` for any other message.
    pub fn status(&self) -> Option<&str> {
        (self.msg_type() == "status").then(|| text(&self.content, "execution_state"))
    }
}

/// A new id for a message or a session.
pub(super) fn fresh_id() -> String {
    uuid::Uuid::new_v4().simple().to_string()
}

pub(super) fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value.get(key).and_then(Value::as_str).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_have_distinct_ids_unless_one_is_given() {
        let request = |id| Message::request(Channel::Shell, "execute_request", "s", id, json!({}));
        assert_ne!(request(None).msg_id(), request(None).msg_id());
        let given = request(Some("x"));
        assert_eq!(
            (given.msg_id(), given.msg_type(), given.parent_id()),
            ("x", "execute_request", "")
        );
    }
}
