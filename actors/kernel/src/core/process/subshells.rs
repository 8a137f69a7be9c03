//! Subshells, in which a Python process answers some messages beside its cells.
//!
//! They end with their process. A front end that does not notice that the session has moved goes on to address them: JupyterLab has one for the
//! messages of widgets. Such a message goes to the main shell, for ipykernel answers none to a subshell that it does not know.
//! For the cells of a subshell console the new process makes another subshell, which stands in for the subshell that the front end names.

use std::collections::BTreeMap;

use nbos_protocol::time::iso8601;
use nbos_protocol::{Channel, JupyterMessage};
use serde_json::{Value, json};

use super::Process;
use crate::core::Step;

/// The key of a header that names a subshell.
const KEY: &str = "subshell_id";

/// Begins the `msg_id` of a request for a stand-in. The id that the front end uses follows.
const STAND_IN: &str = "nbos-subshell-";

/// A process with so many subshells gets no more stand-ins: each is a thread.
const MAX_SUBSHELLS: usize = 64;

/// The subshells of one process.
#[derive(Debug, Default)]
pub(in crate::core) struct Subshells {
    process: u64,
    /// The process's id for each id that front ends use; none while a stand-in is being made.
    ids: BTreeMap<String, Option<String>>,
}

impl Subshells {
    /// The subshell that a request names.
    pub(in crate::core) fn named(request: &JupyterMessage) -> Option<String> {
        let header: Value = serde_json::from_slice(&request.header).ok()?;
        header[KEY].as_str().map(str::to_owned)
    }

    /// The request for the main shell, whichever shell it names.
    pub(in crate::core) fn for_main_shell(message: JupyterMessage) -> JupyterMessage {
        Self::default().address(0, message)
    }

    /// A process replies to a client; perhaps it has made a subshell.
    pub(in crate::core) fn hear(&mut self, process: u64, channel: Channel, reply: &JupyterMessage) {
        let made = channel == Channel::Control
            && reply.header_fields().unwrap_or_default().msg_type == "create_subshell_reply";
        if !made {
            return;
        }
        let content: Value = serde_json::from_slice(&reply.content).unwrap_or_default();
        if let Some(id) = content[KEY].as_str() {
            let asked = reply.parent_fields().msg_id;
            let name = asked.strip_prefix(STAND_IN).unwrap_or(id);
            self.of(process).insert(name.to_owned(), Some(id.to_owned()));
        }
    }

    /// Whether the process has this subshell. A process that lacks it is asked, once, for a stand-in.
    pub(in crate::core) fn provide(&mut self, process: u64, name: &str, step: &mut Step) -> bool {
        let ids = self.of(process);
        if !ids.contains_key(name) && ids.len() < MAX_SUBSHELLS {
            ids.insert(name.to_owned(), None);
            let header = json!({
                "msg_id": format!("{STAND_IN}{name}"), "msg_type": "create_subshell_request",
                "session": "nbos", "username": "nbos", "date": iso8601(step.now), "version": "5.4",
            });
            let request = JupyterMessage::build(&header, "{}".into(), &json!({}));
            Process::send(Channel::Control, request, step);
        }
        ids.get(name).is_some_and(Option::is_some)
    }

    /// The message as this process is to get it.
    pub(in crate::core) fn address(&mut self, process: u64, mut message: JupyterMessage) -> JupyterMessage {
        let Ok(Value::Object(mut header)) = serde_json::from_slice(&message.header) else {
            return message;
        };
        let ids = self.of(process);
        if header
            .get("msg_type")
            .is_some_and(|kind| kind == "delete_subshell_request")
        {
            let content: Value = serde_json::from_slice(&message.content).unwrap_or_default();
            if let Some(id) = content[KEY].as_str().and_then(|name| ids.remove(name)?) {
                message.content = json!({ KEY: id }).to_string().into();
            }
        }
        let Some(name) = header.get(KEY).and_then(Value::as_str) else {
            return message;
        };
        match ids.get(name).and_then(Option::as_deref) {
            Some(id) if id == name => return message,
            Some(id) => header.insert(KEY.to_owned(), Value::from(id)),
            None => header.remove(KEY),
        };
        message.header = Value::Object(header).to_string().into();
        message
    }

    fn of(&mut self, process: u64) -> &mut BTreeMap<String, Option<String>> {
        if std::mem::replace(&mut self.process, process) != process {
            self.ids.clear();
        }
        &mut self.ids
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(header: &Value, content: &Value) -> JupyterMessage {
        JupyterMessage::build(header, "{}".into(), content)
    }

    #[test]
    fn only_subshells_of_the_living_process_are_addressed() {
        let mut subshells = Subshells::default();
        let made = message(
            &json!({"msg_type": "create_subshell_reply"}),
            &json!({"subshell_id": "a"}),
        );
        subshells.hear(3, Channel::Control, &made);
        let of = |id: Value| message(&json!({"msg_id": "m", "subshell_id": id}), &json!({}));
        let plain = message(&json!({"msg_id": "m"}), &json!({}));
        assert_eq!(subshells.address(3, of(json!("a"))), of(json!("a")));
        assert_eq!(subshells.address(3, of(json!("b"))), plain);
        assert_eq!(subshells.address(4, of(json!("a"))), plain, "the session has moved");
        assert_eq!(subshells.address(4, of(Value::Null)), of(Value::Null));
        assert_eq!(subshells.address(4, plain.clone()), plain);
    }
}
