//! A Python process as the model sees it: a few variables, captured, scrubbed, applied and left for later.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use nbos_objects::BlobId;
use nbos_protocol::internal::Pin;
use nbos_protocol::{Channel, JupyterMessage};
use nbos_python::internal::{Capture, ProcessEvent, ReportedPin, Update};
use nbos_python::{Buffer, Captured, GpuUse, Group, LeftOnDevice, Released};
use serde_json::json;

use super::training::Training;
use super::values::{self, BIG, LIST, PIN, TABLE, Values, WEIGHTS};
use crate::core::ChildCommand;

/// Changed behind the capture's back: only a full pass finds it.
pub(super) const HIDDEN: &str = "hidden";
/// What the cell saw: how many hidden changes its process had reported, and the large value.
pub(super) const SEEN: &str = "seen";
/// A cell with this word changes the group of this key, which no process can take back.
pub(super) const SETTING: &str = "@environ";
/// The value of a variable that has yet to arrive.
pub(super) const ARRIVING: &str = "?";
/// The id of a console's cell begins with this word and the number of its subshell.
pub(super) const CONSOLE: &str = "console";

/// Where the driver has the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Place {
    #[default]
    There,
    Leaving,
    Off,
    Returning,
}

#[derive(Default)]
pub(super) struct Python {
    pub(super) ready: bool,
    pub(super) values: Values,
    /// It has begun a slow task, and does nothing before this time.
    pub(super) busy_until: Option<u64>,
    /// The slow task shows that it goes on.
    pub(super) shows_progress: bool,
    /// It has imported the session's modules.
    pub(super) has_imported: bool,
    /// It has not looked at `list` since that came from elsewhere. A pass reports it then, as the shim does when its own bytes differ.
    is_unsure: bool,
    hidden: Vec<String>,
    /// The hidden changes that it has reported or was told of.
    pub(super) reported: Vec<String>,

    pub(super) arriving: BTreeSet<String>,
    /// It made the pinned object itself.
    live_pin: bool,
    /// The session is in another process: it reports nothing until it runs a cell.
    stands_by: bool,
    /// It ran a cell with GPUs.
    pub(super) used: bool,
    /// It left memory on a GPU.
    left: bool,
    /// It cannot use the GPUs of the next cell that has some.
    pub(super) foreign: bool,
    /// How often it was asked to leave its GPUs since its last cell with some.
    pub(super) asked: u32,
    pub(super) has_started_cuda: bool,
    /// The number of GPUs with which CUDA has started, once the replica has heard of it.
    pub(super) cuda: Option<u32>,
    pub(super) place: Place,
    pub(super) subshells: Vec<serde_json::Value>,
    /// The cells that run in subshells.
    pub(super) beside: VecDeque<JupyterMessage>,
    pins: Vec<Pin>,
    pub(super) tasks: VecDeque<ChildCommand>,
    /// A cell that waits for what it needs.
    waiting: Option<JupyterMessage>,
    pub(super) training: Option<Training>,
    pub(super) needs: u64,
    pub(super) inbox: VecDeque<ProcessEvent>,
    /// Chunks that it made, with their content.
    pub(super) made: Vec<(BlobId, String)>,
}

impl Python {
    pub(super) fn order(&mut self, command: ChildCommand) {
        // Answered by a thread of its own.
        if let ChildCommand::Touches { id, code, of } = &command {
            let names = if code.contains("touch") { of.clone() } else { Vec::new() };
            let may = !code.contains("gpu-free");
            let gpu = GpuUse { may, why: None };
            return self.inbox.push_back(ProcessEvent::Touched { id: *id, names, gpu });
        }
        self.tasks.push_back(command);
    }

    /// The task that it does next, unless a cell waits for variables.
    pub(super) fn next_task(&self) -> Option<&ChildCommand> {
        self.tasks
            .front()
            .filter(|_| self.waiting.is_none() && self.training.is_none())
    }

    /// The request of the cell whose code it has been given and has not run to its end.
    pub(super) fn running(&self) -> Option<&JupyterMessage> {
        let given = self.tasks.iter().find_map(|task| match task {
            ChildCommand::Run { message, .. } => Some(message),
            _ => None,
        });
        given
            .or(self.waiting.as_ref())
            .or_else(|| self.training.as_ref().map(|training| &training.message))
    }

    /// Does one thing, if there is one it can do now.
    pub(super) fn work(&mut self, contents: &BTreeMap<BlobId, String>) -> bool {
        if let Some(training) = self.training.take() {
            return self.train(training);
        }
        let position = if self.waiting.is_some() {
            self.tasks
                .iter()
                .position(|task| matches!(task, ChildCommand::Apply(apply) if apply.need.is_some()))
        } else {
            (!self.tasks.is_empty()).then_some(0)
        };
        let Some(task) = position.and_then(|position| self.tasks.remove(position)) else {
            return false;
        };
        match task {
            ChildCommand::Apply(apply) => self.apply(&apply, contents),
            ChildCommand::Run { message, .. } => self.begin_cell(message),
            ChildCommand::Scrub { id } => self.scrub(Some(id)),
            ChildCommand::StandBy { again } => {
                self.stands_by = true;
                // The world puts in what the session has.
                if again.first().is_some_and(|key| key == HIDDEN) {
                    self.reported = again[1..].to_vec();
                }
            }
            ChildCommand::Start
            | ChildCommand::Kill
            | ChildCommand::Interrupt
            | ChildCommand::Send { .. }
            | ChildCommand::Saved { .. }
            | ChildCommand::Lend { .. }
            | ChildCommand::Vacate
            | ChildCommand::Suspend
            | ChildCommand::Touches { .. } => {}
        }
        true
    }

    /// The oldest cell in a subshell makes its change and ends.
    pub(super) fn end_console_cell(&mut self) {
        if let Some(message) = self.beside.pop_front() {
            self.hidden.push(message.header_fields().expect("a header").msg_id);
            self.say(&message, Channel::Shell, "execute_reply", &json!({"status": "ok"}));
        }
    }

    /// A full pass while idle: reports only what was missed.
    pub(super) fn idle_scrub(&mut self) {
        if !self.stands_by && self.tasks.is_empty() && self.running().is_none() && self.hidden != self.reported {
            self.scrub(None);
        }
    }

    fn scrub(&mut self, order: Option<u64>) {
        let mut groups = Vec::new();
        if self.hidden != self.reported {
            self.reported.clone_from(&self.hidden);
            groups.push(small(HIDDEN, &self.hidden.join(",")));
        }
        if std::mem::take(&mut self.is_unsure) && order.is_some() {
            groups.push(small(LIST, &self.values[LIST]));
        }
        let delta = self.delta(Captured::Scrub { order }, groups);
        self.inbox.push_back(ProcessEvent::Delta(delta));
    }

    fn apply(&mut self, apply: &Update, contents: &BTreeMap<BlobId, String>) {
        for name in &apply.deleted {
            self.values.remove(name);
            self.arriving.remove(name);
            self.is_unsure &= name != LIST;
            self.live_pin &= name != PIN;
            if name == HIDDEN {
                (self.hidden, self.reported) = (Vec::new(), Vec::new());
            }
        }
        for group in &apply.groups {
            match group.key.as_str() {
                HIDDEN => {
                    self.hidden = words(group);
                    self.reported.clone_from(&self.hidden);
                }
                SEEN => {}
                name => drop(self.values.insert(name.to_owned(), value(group, contents))),
            }
            self.is_unsure |= group.key == LIST && !apply.pinned.is_empty();
            self.live_pin &= group.key != PIN;
            self.arriving.remove(&group.key);
        }
        // No cell waits for such a variable, so one that reads it gets a wrong value.
        for (group, _) in &apply.failed {
            self.values.insert(group.key.clone(), ARRIVING.to_owned());
            self.arriving.remove(&group.key);
        }
        for group in &apply.deferred {
            self.values.insert(group.key.clone(), ARRIVING.to_owned());
            self.arriving.insert(group.key.clone());
        }
        self.pins.clone_from(&apply.pinned);
        self.inbox.push_back(ProcessEvent::Applied {
            id: apply.id,
            failed: Vec::new(),
        });
        if self.arriving.is_empty()
            && let Some(message) = self.waiting.take()
        {
            self.run_cell(&message);
        }
    }

    fn begin_cell(&mut self, message: JupyterMessage) {
        if values::reads_large(&code_of(&message)) && !self.arriving.is_empty() {
            self.needs += 1;
            self.inbox.push_back(ProcessEvent::Need {
                id: self.needs,
                keys: self.arriving.iter().cloned().collect(),
            });
            self.waiting = Some(message);
        } else {
            self.run_cell(&message);
        }
    }

    fn run_cell(&mut self, message: &JupyterMessage) {
        self.stands_by = false;
        match values::trains(&code_of(message)) {
            true => self.begin_training(message.clone()),
            false => self.end_cell(message, Vec::new()),
        }
    }

    /// Runs the words of a cell, whose change has these groups already.
    pub(super) fn end_cell(&mut self, message: &JupyterMessage, mut groups: Vec<Group>) {
        let code = code_of(message);
        let id = message.header_fields().expect("a header").msg_id;
        let touches_in_vain = code.contains("touch") && !self.pins.is_empty() && !self.live_pin;
        self.is_unsure = false;
        let metadata: serde_json::Value = serde_json::from_slice(&message.metadata).unwrap_or_default();
        for pin in &mut self.pins {
            if metadata["nbos"]["ended"]
                .as_array()
                .is_some_and(|ended| ended.contains(&json!(pin.home)))
            {
                pin.home.clear();
            }
        }
        let before = self.values.clone();
        if !touches_in_vain {
            let saw = if code.contains("use-big") {
                before.get(BIG).map_or("none", String::as_str)
            } else {
                "-"
            };
            groups.push(small(SEEN, &format!("{},{saw}", self.reported.len())));
            values::run(&code, &id, &mut self.values);
            for (name, value) in self.values.clone() {
                if before.get(&name) != Some(&value) {
                    groups.push(self.capture(&name, value));
                }
            }
            self.arriving
                .retain(|name| self.values.get(name).is_some_and(|value| value == ARRIVING));
            if code.contains("pin") {
                self.live_pin = true;
                self.pins.clear();
            }
            if code.contains(SETTING) {
                let names = Vec::new();
                groups.push(Group {
                    names,
                    ..small(SETTING, &id)
                });
            }
            if code.contains("miss") {
                self.hidden.push(id.clone());
            }
        }
        if code.contains("leave") || code.contains("gives-back") {
            self.used = true;
            self.left |= code.contains("leave");
            let left = LeftOnDevice {
                index: 0,
                bytes: 1 << 20,
                why: "a graph".to_owned(),
            };
            self.inbox.push_back(ProcessEvent::Released(Released {
                msg_id: id.clone(),
                took_us: 1,
                left: if self.left { vec![left] } else { Vec::new() },
            }));
        }
        let mut delta = self.delta(Captured::Cell { msg_id: id }, groups);
        delta.deleted = before
            .into_keys()
            .filter(|name| !self.values.contains_key(name))
            .collect();
        self.inbox.push_back(ProcessEvent::Delta(delta));
        let status = if touches_in_vain { "error" } else { "ok" };
        self.say(message, Channel::Shell, "execute_reply", &json!({"status": status}));
        self.say(message, Channel::Iopub, "status", &json!({"execution_state": "idle"}));
    }

    pub(super) fn capture(&mut self, name: &str, value: String) -> Group {
        if ![BIG, TABLE, WEIGHTS].contains(&name) {
            return small(name, &value);
        }
        let chunk = BlobId::of(value.as_bytes());
        self.made.push((chunk, value));
        self.inbox.push_back(ProcessEvent::Chunk(chunk));
        let mut group = small(name, "");
        group.buffers.push(Buffer {
            size: 100,
            chunks: vec![chunk],
        });
        group
    }

    pub(super) fn delta(&self, of: Captured, groups: Vec<Group>) -> Capture {
        let own = self.live_pin.then(|| ReportedPin {
            kind: Default::default(),
            name: "pin".to_owned(),
            type_name: "generator".to_owned(),
            why: "it runs".to_owned(),
            home: None,
            cell: None,
        });
        let inherited = self.pins.iter().filter(|_| !self.live_pin).map(|pin| ReportedPin {
            kind: Default::default(),
            name: pin.name.clone(),
            type_name: pin.type_name.clone(),
            why: pin.why.clone(),
            home: Some(pin.home.clone()),
            cell: Some(pin.cell),
        });
        Capture {
            of,
            groups,
            deleted: Vec::new(),
            pinned: own.into_iter().chain(inherited).collect(),
            execution_count: self.values.get(LIST).map_or(0, |list| list.matches(',').count() as u64),
        }
    }

    pub(super) fn say(
        &mut self,
        parent: &JupyterMessage,
        channel: Channel,
        msg_type: &str,
        content: &serde_json::Value,
    ) {
        let header = json!({"msg_id": "x", "msg_type": msg_type});
        let message = JupyterMessage::build(&header, parent.header.clone(), content);
        self.inbox.push_back(ProcessEvent::Message { channel, message });
    }
}

fn small(key: &str, text: &str) -> Group {
    Group {
        key: key.to_owned(),
        names: vec![key.to_owned()],
        rank: 3,
        inline: Bytes::from(text.to_owned()),
        buffers: Vec::new(),
    }
}

/// The value of a group's variable.
pub(super) fn value(group: &Group, contents: &BTreeMap<BlobId, String>) -> String {
    let inline = || String::from_utf8_lossy(&group.inline).into_owned();
    group
        .chunks()
        .next()
        .map_or_else(inline, |chunk| contents[chunk].clone())
}

pub(super) fn words(group: &Group) -> Vec<String> {
    let text = String::from_utf8_lossy(&group.inline);
    text.split(',')
        .filter(|word| !word.is_empty())
        .map(str::to_owned)
        .collect()
}

pub(super) fn code_of(message: &JupyterMessage) -> String {
    let content: serde_json::Value = serde_json::from_slice(&message.content).expect("JSON");
    content["code"].as_str().unwrap_or_default().to_owned()
}
