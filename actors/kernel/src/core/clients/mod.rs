//! The kernel's clients: which of them asked for what, and what they are told.

mod messages;
mod missed;
mod progress;
mod returning;
mod states;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use nbos_protocol::{CellOutput, CellSeq, Channel, EventBody, JupyterMessage, KernelId, Origin};

use super::turn::{Cell, follow};
use super::{Action, Micros, Recipients, Step, Turn};
use crate::state::{NumberedOutput, Outcome, ReplicaNumber};
use states::Recovery;

pub(super) use missed::Has;

/// Messages for a child that is not up yet.
const MAX_BACKLOG: usize = 256;

/// Requests whose sender is remembered.
const MAX_ORIGINS: usize = 4_096;

/// Answers to `input()` that are remembered; a copy comes when the first one's receipt was lost.
const MAX_ANSWERS: usize = 64;

/// Clients whose last sign of life is remembered.
const MAX_LISTENERS: usize = 1_024;

pub(super) struct Clients {
    kernel: KernelId,
    /// This replica.
    replica: ReplicaNumber,
    /// Restarts of the session so far.
    generation: u64,
    /// Who asked what, to route replies.
    origins: Origins,
    /// When a gateway last said that a client is connected, by [`Origin::connection`].
    heard_of: BTreeMap<u64, Micros>,
    /// Clients that ask for a cell which is yet to be ended, since the process that ran it is gone.
    awaiting_end: Vec<Origin>,
    /// Cells that were ended here and ran elsewhere, with the Jupyter session that has sent them.
    owed: VecDeque<(String, CellSeq)>,
    /// The `msg_id`s of the last answers to `input()`.
    answers: VecDeque<String>,
    /// Messages for the child that arrived while it was not ready.
    backlog: VecDeque<(Channel, JupyterMessage)>,
    /// A process died while it served clients.
    recovery: Option<Recovery>,
    /// The cell whose `busy` clients got while it waited.
    busy_for: Option<String>,
    /// The cell whose `idle` was made here, since its process's own did not come.
    idle_for: Option<String>,
    /// Messages that this replica has made itself, to tell them apart.
    messages: u64,
    last_activity: Micros,
}

/// `msg_id` → who sent it, oldest dropped first.
#[derive(Default)]
struct Origins {
    by_id: BTreeMap<String, Origin>,
    order: VecDeque<String>,
}

impl Origins {
    fn insert(&mut self, msg_id: &str, origin: Origin) {
        if self.by_id.insert(msg_id.to_owned(), origin).is_none() {
            self.order.push_back(msg_id.to_owned());
        }
        if self.order.len() > MAX_ORIGINS
            && let Some(oldest) = self.order.pop_front()
        {
            self.by_id.remove(&oldest);
        }
    }
}

impl Clients {
    pub(super) fn new(kernel: KernelId, replica: ReplicaNumber) -> Self {
        Self {
            kernel,
            replica,
            generation: 0,
            origins: Origins::default(),
            heard_of: BTreeMap::new(),
            awaiting_end: Vec::new(),
            owed: VecDeque::new(),
            answers: VecDeque::new(),
            backlog: VecDeque::new(),
            recovery: None,
            busy_for: None,
            idle_for: None,
            messages: 0,
            last_activity: 0,
        }
    }

    pub(super) fn kernel(&self) -> KernelId {
        self.kernel
    }

    /// When a client asked for something, or was told something by a Python process.
    pub(super) fn last_activity(&self) -> Micros {
        self.last_activity
    }

    pub(super) fn note_activity(&mut self, now: Micros) {
        self.last_activity = now;
    }

    /// Remembers who sent a request, so that replies to it find their way.
    pub(super) fn remember(&mut self, msg_id: &str, origin: Origin) {
        self.origins.insert(msg_id, origin);
    }

    /// A client is connected. Gives the time when that was last said before.
    pub(super) fn hear_of(&mut self, connection: u64, now: Micros) -> Option<Micros> {
        let before = self.heard_of.insert(connection, now);
        if self.heard_of.len() > MAX_LISTENERS {
            let oldest = self.heard_of.iter().min_by_key(|(_, at)| **at);
            if let Some(client) = oldest.map(|(client, _)| *client) {
                self.heard_of.remove(&client);
            }
        }
        before
    }

    /// A client is at this gateway now, and gets its replies there.
    pub(super) fn follow(&mut self, client: &Origin) {
        self.origins
            .by_id
            .values_mut()
            .for_each(|origin| follow(origin, client));
    }

    /// Remembers a client until the cell has ended that a process has left behind.
    pub(super) fn await_end(&mut self, client: Origin) {
        if self.awaiting_end.len() < MAX_LISTENERS {
            self.awaiting_end.push(client);
        }
    }

    /// The clients that ask for the cell that has ended now.
    pub(super) fn take_awaiting(&mut self) -> Vec<Origin> {
        std::mem::take(&mut self.awaiting_end)
    }

    /// The client of this session has yet to hear how a cell has ended.
    pub(super) fn owe(&mut self, session: String, seq: CellSeq) {
        self.owed.push_back((session, seq));
        if self.owed.len() > MAX_LISTENERS {
            self.owed.pop_front();
        }
    }

    /// What the client of this session has yet to hear of.
    pub(super) fn take_owed(&mut self, session: &str) -> Vec<CellSeq> {
        let is_its = |(owed, _): &(String, CellSeq)| owed == session;
        let seqs = self.owed.iter().filter(|owed| is_its(owed)).map(|(_, seq)| *seq);
        let seqs = seqs.collect();
        self.owed.retain(|owed| !is_its(owed));
        seqs
    }

    /// Another replica speaks for the kernel now.
    pub(super) fn forget_owed(&mut self) {
        self.owed.clear();
    }

    /// Keeps an answer to `input()` as below, unless it has come before: the next question would take the copy.
    pub(super) fn keep_answer(&mut self, msg_id: String, message: JupyterMessage) -> bool {
        if self.answers.contains(&msg_id) {
            return true;
        }
        let is_kept = self.keep(Channel::Stdin, message);
        if is_kept {
            self.answers.push_back(msg_id);
            if self.answers.len() > MAX_ANSWERS {
                self.answers.pop_front();
            }
        }
        is_kept
    }

    /// Keeps a message until the Python process can take it. False when too many wait.
    pub(super) fn keep(&mut self, channel: Channel, message: JupyterMessage) -> bool {
        let has_room = self.backlog.len() < MAX_BACKLOG;
        if has_room {
            self.backlog.push_back((channel, message));
        }
        has_room
    }

    /// The next message that waits for the Python process.
    pub(super) fn next_kept(&mut self) -> Option<(Channel, JupyterMessage)> {
        self.backlog.pop_front()
    }

    pub(super) fn has_kept(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// The messages that wait are void: the process that they were for is gone, or they belong to another replica.
    pub(super) fn drop_kept(&mut self) {
        self.backlog.clear();
    }

    /// Tells all clients something. `output` is its place when it is one of a cell's outputs.
    pub(super) fn publish(output: Option<CellOutput>, message: JupyterMessage, step: &mut Step) {
        step.push(Action::Publish {
            to: Recipients::Subscribers,
            body: EventBody::Iopub { cell: output, message },
        });
    }

    /// Tells all clients a line for the stderr of the cell with this header, or of none. The line is not among the cell's outputs.
    pub(super) fn warn(&mut self, parent: Option<Bytes>, text: &str, step: &mut Step) {
        Self::publish(None, self.stderr(parent, text, step.now), step);
    }

    /// Tells all clients one of a cell's outputs.
    pub(super) fn publish_output(msg_id: &str, output: &NumberedOutput, step: &mut Step) {
        Self::publish(Some(place_of(msg_id, output)), output.message.clone(), step);
    }

    /// Answers one client.
    pub(super) fn reply(origin: &Origin, channel: Channel, message: JupyterMessage, step: &mut Step) {
        step.push(Action::Publish {
            to: Recipients::One(origin.gateway.clone()),
            body: EventBody::Reply {
                origin: origin.clone(),
                channel,
                message,
            },
        });
    }

    /// Passes a reply or an input request of the Python process to the client that asked, if that is known.
    pub(super) fn route(&self, channel: Channel, message: JupyterMessage, step: &mut Step) {
        let asked = message.parent_fields().msg_id;
        if let Some(origin) = self.origins.by_id.get(&asked) {
            Self::reply(origin, channel, message, step);
        }
    }

    /// Sends the outputs and the reply of a finished cell to a client that asks for them (again). None when they are no longer kept.
    pub(super) fn replay(&mut self, outcome: Option<&Outcome>, msg_id: &str, origin: &Origin, step: &mut Step) {
        let Some(outcome) = outcome else {
            let reply = self.forgotten(msg_id, step.now);
            return Self::reply(origin, Channel::Shell, reply, step);
        };
        if NumberedOutput::are_condensed(&outcome.outputs) {
            // A gateway cannot tell by its number which part of a joined text its client has.
            if outcome.is_whole() {
                return self.tell_outcome(origin, outcome, Has::Unknown, step);
            }
            let message = self.may_be_missing(&outcome.reply.parent_header, step.now);
            Self::tell_missed(origin, None, message, step);
        }
        for output in outcome
            .outputs
            .iter()
            .filter(|output| output.number != NumberedOutput::CONDENSED)
        {
            let (cell, mut message) = (Some(place_of(msg_id, output)), output.message.clone());
            self.name_session(&mut message);
            step.push(Action::Publish {
                to: Recipients::One(origin.gateway.clone()),
                body: EventBody::Iopub { cell, message },
            });
        }
        let mut reply = outcome.reply.clone();
        self.name_session(&mut reply);
        Self::reply(origin, Channel::Shell, reply, step);
    }

    pub(super) fn answer_cell(cell: &Cell, reply: &JupyterMessage, idle: Option<&NumberedOutput>, step: &mut Step) {
        for origin in cell.origins() {
            Self::reply(origin, Channel::Shell, reply.clone(), step);
        }
        if let Some(idle) = idle {
            Self::publish_output(cell.msg_id(), idle, step);
        }
    }

    /// Says something on the cell's stderr. Before it starts, that is not one of its outputs: it may run on another host, which numbers them
    /// from the first, and clients are given each number once. An end that is being committed has its numbers, and a higher one would hide it.
    pub(super) fn tell(&mut self, text: &str, turn: &mut Turn, step: &mut Step) {
        if let Some(cell) = turn.cell_mut() {
            let header = cell.header().clone();
            let message = self.stderr(Some(header), text, step.now);
            let place = cell.phase().takes_outputs().then(|| cell.add_output(&message, step));
            Self::publish(place, message, step);
        }
    }
}

fn place_of(msg_id: &str, output: &NumberedOutput) -> CellOutput {
    let (msg_id, number) = (msg_id.to_owned(), output.number);
    CellOutput { msg_id, number }
}
