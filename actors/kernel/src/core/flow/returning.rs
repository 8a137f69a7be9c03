//! Clients that were at another gateway, or are unknown to theirs since it was restarted: they are told what they may have missed.
//!
//! A front end sends a cell once. It listens to the cell over all connections of its session, and shows it as running until both the reply
//! and the `idle` have come.

use nbos_mesh::NodeName;
use nbos_protocol::time::iso8601;
use nbos_protocol::{CellSeq, JupyterMessage, Listener, Origin, ShownCell};

use crate::core::clients::Has;
use crate::core::turn::Cell;
use crate::core::{Core, Micros};
use crate::state::NumberedOutput;

/// We assume that a client has all output that was sent at least this long before its gateway last reported it connected. That is true
/// for a slow network too, and where the hosts' clocks differ a little.
const ARRIVES_WITHIN_US: Micros = 2_000_000;

impl Core {
    /// A gateway says who is connected there.
    pub(in crate::core) fn hear_listeners(&mut self, gateway: &NodeName, listeners: Vec<Listener>) {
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
    pub(in crate::core) fn ended_left_cell(&mut self, seq: CellSeq) {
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
    pub(in crate::core) fn follow_cell(&mut self, client: &Origin, msg_id: &str) {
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
    pub(in crate::core) fn shown_cells(&self, since: Option<&str>) -> Vec<ShownCell> {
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

fn messages(outputs: &[NumberedOutput]) -> Vec<JupyterMessage> {
    outputs.iter().map(|output| output.message.clone()).collect()
}
