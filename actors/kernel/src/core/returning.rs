//! Clients that were at another gateway, or are unknown to theirs since it was restarted: they are told what they may have missed.
//!
//! A front end sends a cell once. It listens to the cell over all connections of its session, and shows it as running until both the reply
//! and the `idle` have come.

use bytes::Bytes;
use nbos_mesh::NodeName;
use nbos_protocol::time::iso8601;
use nbos_protocol::{CellOutput, CellSeq, Channel, EventBody, JupyterMessage, Listener, Origin, ShownCell};

use super::turn::Cell;
use super::{Action, Clients, Core, Micros, Recipients, Step};
use crate::state::{NumberedOutput, Outcome};

/// What was sent to a client this long before its gateway last spoke of it has arrived. That is true for a slow network too, and where the
/// hosts' clocks differ a little.
const ARRIVES_WITHIN_US: Micros = 2_000_000;

pub(super) const MAY_BE_MISSING: &str = "[NB0515] output lost: not all that this cell has shown is kept, so some of it may be missing here, or stand twice\n";

/// What a client has of a cell's outputs. That matters where not all of them are kept: it may have more than the kernel.
#[derive(Clone, Copy)]
pub(super) enum Has<'a> {
    Nothing,
    /// Those before this time.
    Until(&'a str),
    Unknown,
}

impl Core {
    /// A gateway says who is connected there.
    pub(super) fn hear_listeners(&mut self, gateway: &NodeName, listeners: Vec<Listener>) {
        for listener in listeners {
            let (connection, session) = (listener.connection, listener.session);
            let last = self.clients.hear_of(connection, self.step.now);
            if session.is_empty() {
                continue;
            }
            let client = Origin {
                gateway: gateway.clone(),
                connection,
            };
            if listener.is_new {
                self.clients.follow(&client);
                self.turn.follow(&client);
                let since = last.map(|last| iso8601(last.saturating_sub(ARRIVES_WITHIN_US)));
                self.tell_missed(&client, &session, since.as_deref());
            }
            self.rejoin(&client, &session);
            for seq in self.clients.take_owed(&session) {
                if let Some(outcome) = self.log.state().outcomes().get(seq) {
                    self.clients
                        .replay(Some(outcome), &outcome.msg_id, &client, &mut self.step);
                }
            }
        }
    }

    /// A cell has ended that another process has left behind. Its gateway may not know who has sent it, if it was restarted meanwhile.
    pub(super) fn ended_left_cell(&mut self, seq: CellSeq) {
        let Some(outcome) = self.log.state().outcomes().get(seq).filter(|_| self.is_executor()) else {
            return;
        };
        for client in self.clients.take_awaiting() {
            self.clients
                .tell_outcome(&client, outcome, Has::Nothing, &mut self.step);
        }
        self.clients.owe(outcome.reply.parent_fields().session, seq);
    }

    /// A page was loaded anew, and shows a cell again that another one has sent.
    pub(super) fn follow_cell(&mut self, client: &Origin, msg_id: &str) {
        if self.turn.add_origin(msg_id, client) {
            if let Some(cell) = self.turn.cell().filter(|cell| cell.msg_id() == msg_id) {
                self.clients.tell_progress(client, cell, Has::Nothing, &mut self.step);
            }
            return;
        }
        let running = self.log.state().running();
        if running.is_some_and(|running| running.msg_id == msg_id) {
            return self.clients.await_end(client.clone());
        }
        let outcomes = self.log.state().outcomes();
        match outcomes.seq_of(msg_id).and_then(|seq| outcomes.get(seq)) {
            Some(outcome) => self.clients.tell_outcome(client, outcome, Has::Nothing, &mut self.step),
            None => self.clients.replay(None, msg_id, client, &mut self.step),
        }
    }

    /// What cells have shown that have ended since this time, and those that run or wait.
    pub(super) fn shown_cells(&self, since: Option<&str>) -> Vec<ShownCell> {
        let outcomes = self.log.state().outcomes().all();
        let recent = outcomes.filter(|outcome| match since {
            Some(since) => outcome.ended().is_none_or(|ended| ended.as_str() >= since),
            None => false,
        });
        let ended = recent.map(|outcome| ShownCell {
            header: outcome.reply.parent_header.clone(),
            outputs: messages(&outcome.outputs),
            is_whole: outcome.is_whole() || NumberedOutput::are_condensed(&outcome.outputs),
            reply: Some(outcome.reply.clone()),
        });
        let at_hand = self.turn.cell().map(|cell| ShownCell {
            header: cell.header().clone(),
            outputs: messages(&cell.outputs()),
            is_whole: true,
            reply: None,
        });
        let waiting = self.turn.waiting().map(|message| ShownCell {
            header: message.header.clone(),
            outputs: Vec::new(),
            is_whole: true,
            reply: None,
        });
        ended.chain(at_hand).chain(waiting).collect()
    }

    /// Tells a client again how the cells of its session have ended since this time, and what the running one has shown.
    fn tell_missed(&mut self, client: &Origin, session: &str, since: Option<&str>) {
        let has = since.map_or(Has::Unknown, Has::Until);
        let mut outcomes = self.log.state().outcomes().of_session(session).peekable();
        while let Some(outcome) = outcomes.next() {
            let may_be_missed = match since {
                Some(since) => outcome.ended().is_none_or(|ended| ended.as_str() >= since),
                // What the client has had already does no harm if it comes whole.
                None => outcome.is_whole() || outcomes.peek().is_none(),
            };
            if may_be_missed {
                self.clients.tell_outcome(client, outcome, has, &mut self.step);
            }
        }
        let is_its = |cell: &&Cell| cell.message().header_fields().unwrap_or_default().session == session;
        if let Some(cell) = self.turn.cell().filter(is_its) {
            self.clients.tell_progress(client, cell, has, &mut self.step);
        }
    }
}

impl Clients {
    /// Tells one client what the cell at hand has shown so far.
    fn tell_progress(&mut self, client: &Origin, cell: &Cell, has: Has<'_>, step: &mut Step) {
        self.tell_outputs(client, (cell.msg_id(), cell.header()), &cell.outputs(), has, step);
    }

    /// Tells one client how a cell has ended.
    pub(super) fn tell_outcome(&mut self, client: &Origin, outcome: &Outcome, has: Has<'_>, step: &mut Step) {
        let header = &outcome.reply.parent_header;
        self.tell_outputs(client, (&outcome.msg_id, header), &outcome.outputs, has, step);
        let mut reply = outcome.reply.clone();
        self.name_session(&mut reply);
        Self::reply(client, Channel::Shell, reply, step);
    }

    /// Tells one client what a cell has shown: in the place of what the client has of it, if that is all.
    fn tell_outputs(
        &mut self,
        client: &Origin,
        (msg_id, header): (&str, &Bytes),
        outputs: &[NumberedOutput],
        has: Has<'_>,
        step: &mut Step,
    ) {
        let now = step.now;
        let is_condensed = NumberedOutput::are_condensed(outputs);
        let (outputs, are_all) = match has {
            _ if NumberedOutput::are_whole(outputs) => (outputs, true),
            Has::Nothing if is_condensed => (outputs, true),
            Has::Until(since) if is_condensed => {
                let had = outputs
                    .iter()
                    .rposition(|output| output.date().is_some_and(|date| date.as_str() < since));
                (&outputs[had.map_or(0, |had| had + 1)..], false)
            }
            Has::Nothing | Has::Until(_) | Has::Unknown => (after_gap(outputs), false),
        };
        let mut tell = |cell, message| {
            step.push(Action::Publish {
                to: Recipients::One(client.gateway.clone()),
                body: EventBody::Missed {
                    origin: client.clone(),
                    cell,
                    message,
                },
            });
        };
        let first = match are_all {
            true => self.clear_output(header.clone(), now),
            false => self.stderr(Some(header.clone()), MAY_BE_MISSING, now),
        };
        tell(None, first);
        for output in outputs {
            let mut message = output.message.clone();
            // The page has the widgets that it knows, and asks for the others itself.
            if message
                .header_fields()
                .unwrap_or_default()
                .msg_type
                .starts_with("comm_")
            {
                continue;
            }
            self.name_session(&mut message);
            let place = CellOutput {
                msg_id: msg_id.to_owned(),
                number: output.number,
            };
            tell(Some(place), message);
        }
    }
}

fn messages(outputs: &[NumberedOutput]) -> Vec<JupyterMessage> {
    outputs.iter().map(|output| output.message.clone()).collect()
}

/// The outputs after the last gap.
fn after_gap(outputs: &[NumberedOutput]) -> &[NumberedOutput] {
    let follows = |pair: &[NumberedOutput]| pair[0].number + 1 == pair[1].number;
    let gap = outputs.windows(2).rposition(|pair| !follows(pair));
    &outputs[gap.map_or(0, |gap| gap + 1)..]
}
