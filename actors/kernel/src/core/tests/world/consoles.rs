//! The cells of subshell consoles. One that runs beside another cell makes a change that only a full pass finds.

use nbos_protocol::{Channel, JupyterMessage, RequestMeta};
use serde_json::{Value, json};

use super::World;
use crate::core::tests::python::CONSOLE;

impl World {
    /// Three seeds in eleven have consoles.
    pub(super) fn name_cell(&mut self, number: usize, code: &str) -> String {
        let is_plain = !code.starts_with('%') || code.starts_with("%nbos");
        match self.seed % 11 < 3 && is_plain && self.chance.one_in(2) {
            true => format!("{CONSOLE}{}-{number}", self.chance.below(2)),
            false => format!("cell-{number}"),
        }
    }

    /// The log may know nothing of a console's cell, so a gateway says when a replica has had it.
    pub(super) fn note_accepted(&mut self, id: &str) {
        if let Some((_, request)) = self.requests.get_mut(id).filter(|_| id.starts_with(CONSOLE)) {
            let mut meta = RequestMeta::default();
            meta.may_have_run = true;
            meta.write(request);
        }
    }

    /// The process gets a message beside its cells.
    pub(super) fn send_beside(&mut self, node: usize, message: JupyterMessage) {
        let header: Value = serde_json::from_slice(&message.header).expect("a header is JSON");
        let id = header["msg_id"].as_str().expect("an id").to_owned();
        let held = self.nodes[node].gpus.held();
        let python = self.nodes[node].child.as_mut().expect("a message goes to a process");
        if header["msg_type"] == "create_subshell_request" {
            let made = json!({"subshell_id": format!("{id} at {}", self.now)});
            python.subshells.push(made["subshell_id"].clone());
            return python.say(&message, Channel::Control, "create_subshell_reply", &made);
        }
        assert!(
            python.subshells.contains(&header["subshell_id"]),
            "{id} goes to a subshell that the process lacks"
        );
        assert!(python.cuda.is_none() || held > 0, "{id} can reach GPUs without a lease");
        assert!(self.oracle.begun.insert(id.clone()), "the code of {id} runs twice");
        python.beside.push_back(message);
        self.oracle.beside.insert(id, self.nodes[node].core.state().epoch());
        self.counts.note("a console's cell ran beside another", true);
    }

    /// A console's cell may outlast several cells of the notebook. True while one runs.
    pub(super) fn console_step(&mut self, node: usize) -> bool {
        let is_paused = self.nodes[node].is_paused(self.now);
        let python = self.nodes[node].child.as_mut();
        let Some(python) = python.filter(|python| !python.beside.is_empty() && !is_paused) else {
            return false;
        };
        if self.chance.one_in([4, 60][self.seed as usize % 2]) {
            python.end_console_cell();
        }
        true
    }
}
