//! Clients that were at another gateway, or are unknown to theirs since it was restarted: they are told what they may have missed.
//!
//! A front end sends a cell once. It listens to the cell over all connections of its session, and shows it as running until both the reply
//! and the `idle` have come.

use nbos_mesh::NodeName;
use nbos_protocol::time::iso8601;
use nbos_protocol::{CellSeq, Listener, Origin};

use crate::core::clients::Has;
use crate::core::turn::Cell;
use crate::core::{Clients, Log, Micros, Step, Turn};
use crate::state::NumberedOutput;

/// We assume that a client has all output that was sent at least this long before its gateway last reported it connected. That is true
/// for a slow network too, and where the hosts' clocks differ a little.
const ARRIVES_WITHIN_US: Micros = 2_000_000;

impl Clients {
    /// A gateway says who is connected there.
    pub(in crate::core) fn hear_listeners(
        &mut self,
        gateway: &NodeName,
        listeners: Vec<Listener>,
        log: &Log,
        turn: &mut Turn,
        step: &mut Step,
    ) {
        for listener in listeners {
            let (connection, session) = (listener.connection, listener.session);
            let last = self.hear_of(connection, step.now);
            if session.is_empty() {
                continue;
            }
            let client = Origin {
                gateway: gateway.clone(),
                connection,
            };
            if listener.is_new {
                self.follow(&client);
                turn.follow(&client);
                let since = last.map(|last| iso8601(last.saturating_sub(ARRIVES_WITHIN_US)));
                self.catch_up(&client, &session, since.as_deref(), log, turn, step);
            }
            self.rejoin(&client, &session, turn, step);
            for seq in self.take_owed(&session) {
                if let Some(outcome) = log.state().outcomes().get(seq) {
                    self.replay(Some(outcome), &outcome.msg_id, &client, step);
                }
            }
        }
    }

    /// A cell has ended that another process has left behind. Its gateway may not know who has sent it, if it was restarted meanwhile.
    pub(in crate::core) fn ended_left_cell(&mut self, seq: CellSeq, log: &Log, step: &mut Step) {
        let Some(outcome) = log.state().outcomes().get(seq).filter(|_| log.is_executor()) else {
            return;
        };
        for client in self.take_awaiting() {
            self.tell_outcome(&client, outcome, Has::Nothing, step);
        }
        self.owe(outcome.reply.parent_fields().session, seq);
    }

    /// A page was loaded anew, and shows a cell again that another one has sent.
    pub(in crate::core) fn follow_cell(
        &mut self,
        client: &Origin,
        msg_id: &str,
        log: &Log,
        turn: &mut Turn,
        step: &mut Step,
    ) {
        if turn.add_origin(msg_id, client) {
            if let Some(cell) = turn.cell().filter(|cell| cell.msg_id() == msg_id) {
                self.tell_progress(client, cell, Has::Nothing, step);
            }
            return;
        }
        let running = log.state().running();
        if running.is_some_and(|running| running.msg_id == msg_id) {
            return self.await_end(client.clone());
        }
        let outcomes = log.state().outcomes();
        match outcomes.seq_of(msg_id).and_then(|seq| outcomes.get(seq)) {
            Some(outcome) => self.tell_outcome(client, outcome, Has::Nothing, step),
            None => self.replay(None, msg_id, client, step),
        }
    }

    /// A script that has lost its connection sends its cell again. It is a new client unless it names its old session.
    pub(in crate::core) fn sent_again(
        &mut self,
        client: &Origin,
        msg_id: &str,
        log: &Log,
        turn: &Turn,
        step: &mut Step,
    ) {
        let sender = self.origins.by_id.get(msg_id);
        if sender.is_none_or(|it| it.connection == client.connection) {
            return;
        }
        let outcomes = log.state().outcomes();
        if let Some(cell) = turn.cell().filter(|cell| cell.msg_id() == msg_id) {
            if !cell.origins().contains(client) && !cell.outputs().is_empty() {
                self.tell_progress(client, cell, Has::Nothing, step);
            }
        } else if let Some(outcome) = outcomes.seq_of(msg_id).and_then(|seq| outcomes.get(seq))
            && outcome.is_whole()
            && outcome
                .ended()
                .is_none_or(|at| at >= iso8601(step.now.saturating_sub(ARRIVES_WITHIN_US)))
        {
            // The client may have seen the cell's last outputs. Its gateway would then drop the earlier ones of the replay.
            self.tell_outputs(
                client,
                (msg_id, &outcome.reply.parent_header),
                &outcome.outputs,
                Has::Nothing,
                step,
            );
        }
    }

    /// Tells a client again how the cells of its session have ended since this time, and what the running one has shown.
    fn catch_up(
        &mut self,
        client: &Origin,
        session: &str,
        since: Option<&str>,
        log: &Log,
        turn: &Turn,
        step: &mut Step,
    ) {
        let has = since.map_or(Has::Unknown, Has::Until);
        let mut outcomes = log.state().outcomes().of_session(session).peekable();
        while let Some(outcome) = outcomes.next() {
            let may_be_missed = match since {
                Some(since) => outcome.ended().is_none_or(|ended| ended.as_str() >= since),
                // What the client has had already does no harm if it comes whole.
                None => outcome.is_whole() || outcomes.peek().is_none(),
            };
            if may_be_missed {
                self.tell_outcome(client, outcome, has, step);
            }
        }
        let is_its = |cell: &&Cell| cell.message().header_fields().unwrap_or_default().session == session;
        if let Some(cell) = turn.cell().filter(is_its).filter(|cell| !cell.outputs().is_empty()) {
            self.tell_progress(client, cell, has, step);
        }
    }

    /// The cell had its outcome already: the clients that sent it again get that.
    pub(in crate::core) fn replay_to_all(
        &mut self,
        seq: CellSeq,
        msg_id: &str,
        origins: &[Origin],
        log: &Log,
        step: &mut Step,
    ) {
        let outcome = log.state().outcomes().get(seq);
        for origin in origins {
            self.replay(outcome, msg_id, origin, step);
        }
    }

    /// A client of this Jupyter session is connected. If its cell has gone on here unasked, this replica may not know where the reply goes.
    fn rejoin(&mut self, client: &Origin, session: &str, turn: &mut Turn, step: &mut Step) {
        let is_its = |cell: &&Cell| {
            cell.is_resumed()
                && !cell.origins().contains(client)
                && cell.message().header_fields().is_some_and(|it| it.session == session)
        };
        let Some(cell) = turn.cell().filter(is_its) else {
            return;
        };
        let (msg_id, outputs) = (cell.msg_id().to_owned(), cell.outputs());
        turn.add_origin(&msg_id, client);
        self.remember(&msg_id, client.clone());
        // The cell may have begun before the client's gateway found this replica. Gateways drop what a client has had.
        if !NumberedOutput::are_condensed(&outputs) {
            for output in &outputs {
                Self::publish_output(&msg_id, output, step);
            }
        }
    }
}
