//! What local clients have asked and not been told yet. Pure.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::client::Message;

/// A request that is never answered (a front end's hint, say) makes room in the end.
const KEPT: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct PendingRequests {
    list: VecDeque<Request>,
}

#[derive(Debug)]
struct Request {
    /// Frames that lead back to the client.
    way_back: Vec<Bytes>,
    message: Message,
}

impl PendingRequests {
    /// Remembers a request until its reply. Messages without a reply, such as `comm_msg`, are not kept.
    pub(super) fn sent(&mut self, way_back: Vec<Bytes>, message: Message) {
        if !message.msg_type().ends_with("_request") {
            return;
        }
        if self.list.len() == KEPT {
            self.list.pop_front();
        }
        self.list.push_back(Request { way_back, message });
    }

    /// Where the reply to a request goes; the request is settled.
    pub(super) fn settle(&mut self, msg_id: &str) -> Option<Vec<Bytes>> {
        let index = self.position(msg_id)?;
        self.list.remove(index).map(|request| request.way_back)
    }

    /// Where a question about a request goes, such as `input_request`.
    pub(super) fn way_back(&self, msg_id: &str) -> Option<&[Bytes]> {
        Some(&self.list[self.position(msg_id)?].way_back)
    }

    /// What a new connection to the cluster is asked again, in order: cells run once under their id, and questions change nothing.
    pub(super) fn repeatable(&self) -> Vec<Message> {
        let requests = self.list.iter().map(|request| &request.message);
        requests
            .filter(|message| is_repeatable(message.msg_type()))
            .cloned()
            .collect()
    }

    fn position(&self, msg_id: &str) -> Option<usize> {
        self.list.iter().position(|request| request.message.msg_id() == msg_id)
    }
}

fn is_repeatable(msg_type: &str) -> bool {
    matches!(
        msg_type.strip_suffix("_request"),
        Some("execute" | "kernel_info" | "complete" | "inspect" | "is_complete" | "history" | "comm_info")
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::client::Channel;

    fn message(msg_type: &str, id: &str) -> Message {
        Message::request(Channel::Shell, msg_type, "session", Some(id), json!({}))
    }

    fn way(name: &str) -> Vec<Bytes> {
        vec![Bytes::from(name.to_owned())]
    }

    #[test]
    fn a_reply_goes_to_who_asked_and_once() {
        let mut pending = PendingRequests::default();
        pending.sent(way("console"), message("execute_request", "1"));
        pending.sent(way("lab"), message("execute_request", "2"));
        assert_eq!(pending.way_back("2"), Some(&way("lab")[..]));
        assert_eq!(pending.settle("2"), Some(way("lab")));
        assert_eq!(pending.settle("2"), None);
        assert_eq!(pending.settle("1"), Some(way("console")));
    }

    #[test]
    fn only_what_may_run_again_is_asked_again() {
        let mut pending = PendingRequests::default();
        for (id, msg_type) in ["execute_request", "comm_msg", "debug_request", "complete_request"]
            .iter()
            .enumerate()
        {
            pending.sent(way("lab"), message(msg_type, &id.to_string()));
        }
        let again: Vec<String> = pending
            .repeatable()
            .iter()
            .map(|message| message.msg_id().to_owned())
            .collect();
        assert_eq!(again, ["0", "3"]);
    }

    #[test]
    fn requests_without_reply_do_not_pile_up() {
        let mut pending = PendingRequests::default();
        for id in 0..=KEPT {
            pending.sent(way("lab"), message("complete_request", &id.to_string()));
        }
        assert_eq!(pending.settle("0"), None);
        assert_eq!(pending.settle("1"), Some(way("lab")));
    }
}
