//! The state of a notebook's widgets, as Jupyter stores it, so that pages without a kernel can show them.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Map, Value, json};

use crate::client::Message;

/// What the format calls itself; pages look for this name.
const FORMAT: &str = "application/vnd.jupyter.widget-state+json";

/// Every widget model that a kernel has told its clients of, by its comm.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Widgets {
    models: BTreeMap<String, Model>,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    state: Map<String, Value>,
    /// Binary parts of the state, by their path in it as JSON.
    buffers: BTreeMap<String, Value>,
}

impl Widgets {
    /// Takes any message; those that carry no widget's state are ignored.
    pub fn apply(&mut self, message: &Message) {
        if !matches!(message.msg_type(), "comm_open" | "comm_msg") {
            return;
        }
        let (data, comm) = (&message.content["data"], &message.content["comm_id"]);
        let (Some(state), Some(comm)) = (data["state"].as_object(), comm.as_str()) else {
            return;
        };
        let model = self.models.entry(comm.to_owned()).or_default();
        model.state.extend(state.clone());
        let paths = data["buffer_paths"].as_array().into_iter().flatten();
        for (path, buffer) in paths.zip(&message.buffers) {
            let stored = json!({"path": path, "encoding": "base64", "data": BASE64_STANDARD.encode(buffer)});
            model.buffers.insert(path.to_string(), stored);
        }
    }

    /// What a notebook's `metadata.widgets` holds; `None` where there are no widgets.
    pub fn metadata(&self) -> Option<Value> {
        // Comms of other kinds have no model.
        let models = self
            .models
            .iter()
            .filter(|(_, model)| model.state.contains_key("_model_name"));
        let models: Map<String, Value> = models.map(|(comm, model)| (comm.clone(), model.stored())).collect();
        (!models.is_empty()).then(|| json!({FORMAT: {"version_major": 2, "version_minor": 0, "state": models}}))
    }
}

impl Model {
    fn stored(&self) -> Value {
        let field = |name: &str| self.state.get(name).cloned().unwrap_or_default();
        let mut stored = json!({
            "model_name": field("_model_name"),
            "model_module": field("_model_module"),
            "model_module_version": field("_model_module_version"),
            "state": self.state,
        });
        if !self.buffers.is_empty() {
            stored["buffers"] = self.buffers.values().cloned().collect();
        }
        stored
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::client::Channel;

    fn message(kind: &str, data: Value, buffers: &[&'static [u8]]) -> Message {
        let content = json!({"comm_id": "c", "data": data});
        let mut message = Message::request(Channel::Iopub, kind, "s", None, content);
        message.buffers = buffers.iter().copied().map(Bytes::from_static).collect();
        message
    }

    #[test]
    fn the_last_state_of_each_widget_is_stored() {
        let mut widgets = Widgets::default();
        widgets.apply(&message("comm_open", json!({"state": {"other": 1}}), &[]));
        assert_eq!(widgets.metadata(), None, "a comm without a model");
        let open = json!({"state": {"_model_name": "IntSlider", "_model_module": "@jupyter-widgets/controls", "_model_module_version": "2.0.0", "value": 1}});
        widgets.apply(&message("comm_open", open, &[]));
        widgets.apply(&message("comm_msg", json!({"method": "custom"}), &[]));
        let update = json!({"method": "update", "state": {"value": 7}, "buffer_paths": [["image", 0]]});
        widgets.apply(&message("comm_msg", update, &[b"PNG!"]));
        let stored = &widgets.metadata().unwrap()[FORMAT]["state"]["c"];
        assert_eq!(stored["model_name"], "IntSlider");
        assert_eq!(stored["state"]["value"], 7);
        assert_eq!(
            stored["buffers"],
            json!([{"path": ["image", 0], "encoding": "base64", "data": "UE5HIQ=="}])
        );
    }
}
