//! `metadata.nbos` of a cell's request and of its reply.

use std::path::PathBuf;

use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::JupyterMessage;

const KEY: &str = "nbos";

/// The metadata of an `execute_request`. A replica reads them when it takes the cell, and writes them when it sends the cell to Python.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RequestMeta {
    /// From the client: the number of GPUs for the cell, or the JSON that stands there and is no such number.
    pub gpus: Option<Result<u32, String>>,
    /// From the client: the number of GPUs that the cell's notebook asks for, in place of its kernel's. `%gpu` and `%%gpu` come first.
    pub notebook_gpus: Option<u32>,
    /// From the gateway: an earlier executor may have run this cell of a subshell.
    pub may_have_run: bool,
    /// From the executor's core: the cell goes on from a save point.
    pub resumed: bool,
    /// From the executor's core: hosts whose processes have ended with pinned variables of the session.
    pub ended: Vec<String>,
    /// From the executor's lease: the cell's GPUs. A client's own list never reaches Python.
    pub devices: Vec<LentDevice>,
    /// From the executor's working directory: lines about files, for the cell's standard error.
    pub files: Vec<String>,
    /// From the executor's working directory: a number that changes with the project's packages.
    pub packages: Option<u64>,
    /// From the executor's working directory: the kernel's directory and notebook, if they were renamed since its process began.
    pub renamed: Option<Value>,
    /// Giving the cell's GPUs to another session would cost the process.
    costs_process: bool,
    /// All metadata as they were read, so that unknown keys are kept.
    original: Map<String, Value>,
}

/// A GPU of a cell, as Python knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LentDevice {
    pub index: u32,
    pub uuid: String,
    /// The directory that stands for the memory of a simulated GPU.
    pub simulated: Option<PathBuf>,
}

/// `metadata.nbos` of an `execute_reply`. The executor's core writes `why`, and its shell the other fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ReplyMeta {
    /// The host that ran the cell.
    pub host: String,
    /// The number of GPUs in the cell's lease.
    pub gpus: usize,
    /// The time in that host's queue, for a cell with GPUs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waited_us: Option<u64>,
    /// The time of the lease, for a cell with GPUs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_us: Option<u64>,
    /// The reason for the number of GPUs, for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// The effect of `%undo`, `%redo`, `%checkout`, `%mark` or `%forget`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<Value>,
}

impl RequestMeta {
    /// Reads the fields that come from outside the replica. Metadata that are no JSON object count as empty.
    pub fn of(request: &JupyterMessage) -> Self {
        let original = metadata_of(request);
        let field = |name: &str| original.get(KEY)?.get(name);
        let count = |gpus: &Value| gpus.as_u64()?.try_into().ok();
        Self {
            gpus: field("gpus").map(|gpus| count(gpus).ok_or_else(|| gpus.to_string())),
            notebook_gpus: field("notebook_gpus").and_then(count),
            may_have_run: field("may_have_run") == Some(&Value::Bool(true)),
            resumed: field("resumed") == Some(&Value::Bool(true)),
            original,
            ..Self::default()
        }
    }

    /// The id of the notebook's cell, which front ends write beside `nbos`.
    pub fn cell_id(&self) -> Option<&str> {
        self.original.get("cellId")?.as_str()
    }

    /// Tells Python that it has to keep the cell's GPUs at a prompt.
    #[doc(hidden)]
    pub fn note_release_costs_process(&mut self) {
        self.costs_process = true;
    }

    pub(crate) fn field(&self, name: &str) -> Option<&Value> {
        self.original.get(KEY)?.get(name)
    }

    /// Makes these the request's metadata. If no field has changed, the request stays as it is, byte for byte.
    pub fn write(&self, request: &mut JupyterMessage) {
        let before = self.original.get(KEY).and_then(Value::as_object);
        let before = before.cloned().unwrap_or_default();
        let has_news = !self.files.is_empty() || self.packages.is_some();
        let fields = [
            ("gpus", self.gpus.clone().and_then(Result::ok).map(Value::from)),
            ("may_have_run", self.may_have_run.then_some(Value::Bool(true))),
            ("resumed", self.resumed.then_some(Value::Bool(true))),
            ("ended", (!self.ended.is_empty()).then(|| json!(self.ended))),
            ("devices", (!self.devices.is_empty()).then(|| json!(self.devices))),
            ("keeps_process", self.costs_process.then_some(Value::Bool(false))),
            ("files", has_news.then(|| json!(self.files))),
            ("packages", has_news.then(|| json!(self.packages))),
            ("renamed", self.renamed.clone()),
        ];
        let mut after = before.clone();
        after.remove("devices");
        after.remove("keeps_process");
        after.remove("renamed");
        for (name, value) in fields {
            after.extend(value.map(|value| (name.to_owned(), value)));
        }
        if after != before {
            replace(request, self.original.clone(), after.into());
        }
    }
}

impl LentDevice {
    pub fn new(index: u32, uuid: String, simulated: Option<PathBuf>) -> Self {
        Self { index, uuid, simulated }
    }
}

impl ReplyMeta {
    /// Puts these beside the other metadata of the reply.
    pub fn write(&self, reply: &mut JupyterMessage) {
        replace(reply, metadata_of(reply), json!(self));
    }

    /// Adds `safe_cell` to a reply that comes before its cell's change is on other hosts: the number of the last cell whose change is.
    pub fn name_safe_cell(reply: &mut JupyterMessage, number: u64) {
        set_meta(reply, "safe_cell", number.into());
    }
}

/// Sets one field of a message's `metadata.nbos`.
pub fn set_meta(message: &mut JupyterMessage, name: &str, value: Value) {
    let metadata = metadata_of(message);
    let ours = metadata.get(KEY).and_then(Value::as_object);
    let mut ours = ours.cloned().unwrap_or_default();
    ours.insert(name.to_owned(), value);
    replace(message, metadata, ours.into());
}

fn metadata_of(message: &JupyterMessage) -> Map<String, Value> {
    serde_json::from_slice(&message.metadata).unwrap_or_default()
}

fn replace(message: &mut JupyterMessage, mut metadata: Map<String, Value>, ours: Value) {
    metadata.insert(KEY.to_owned(), ours);
    message.metadata = Value::Object(metadata).to_string().into();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(metadata: &'static str, change: fn(&mut RequestMeta)) -> String {
        let mut request = JupyterMessage {
            metadata: metadata.into(),
            ..JupyterMessage::default()
        };
        let mut meta = RequestMeta::of(&request);
        change(&mut meta);
        meta.write(&mut request);
        String::from_utf8(request.metadata.to_vec()).unwrap()
    }

    #[test]
    fn metadata_without_a_change_keep_their_bytes() {
        for metadata in ["", "[]", r#"{"nbos": 7}"#, r#"{"nbos": {"gpus":  2, "resumed": "no"}}"#] {
            assert_eq!(rewritten(metadata, |_| {}), metadata);
        }
    }

    #[test]
    fn unknown_keys_are_kept_and_a_clients_devices_are_not() {
        let metadata = r#"{"a": 1, "nbos": {"b": 2, "devices": [{"index": 9}]}}"#;
        assert_eq!(rewritten(metadata, |_| {}), r#"{"a":1,"nbos":{"b":2}}"#);
        assert_eq!(
            rewritten(metadata, |meta| meta.devices =
                vec![LentDevice::new(0, "u".into(), None)]),
            r#"{"a":1,"nbos":{"b":2,"devices":[{"index":0,"simulated":null,"uuid":"u"}]}}"#
        );
        assert_eq!(
            rewritten("[]", |meta| meta.packages = Some(3)),
            r#"{"nbos":{"files":[],"packages":3}}"#
        );
    }
}
