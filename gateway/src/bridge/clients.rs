//! The clients of one kernel on this gateway, and which output each has been given. Pure.

use std::collections::{BTreeMap, VecDeque};

use nbos_protocol::{CellOutput, JupyterMessage, Listener};

use super::event::{ClientId, Millis, SocketId};

/// Cells whose progress is remembered per client; a replay after fail-over concerns the running one and the few queued.
const REMEMBERED_CELLS: usize = 256;

/// Replies that are remembered per client; a second copy comes while an executor is lost or a call was.
const REMEMBERED_REPLIES: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Clients {
    map: BTreeMap<ClientId, Client>,
}

#[derive(Debug)]
struct Client {
    /// What the front end calls its session; empty when it did not say.
    session: String,
    socket: SocketId,
    detached_at: Option<Millis>,
    /// The client has closed `socket` itself.
    said_farewell: bool,
    seen: Seen,
    /// The `msg_id`s of its last answered requests, and whether each was sent through this gateway.
    answered: VecDeque<(String, bool)>,
    acquaintance: Acquaintance,
}

/// Whether the executor knows a client as one of this gateway's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Acquaintance {
    None,
    /// It is being told.
    Announced,
    Made,
}

impl Clients {
    /// A socket opened: it takes over the client of the same session, else a new one called `fresh` begins.
    pub(crate) fn attach(
        &mut self,
        session: &str,
        fresh: ClientId,
        socket: SocketId,
        awaits_cell: impl Fn(ClientId) -> bool,
    ) -> ClientId {
        let known = self
            .map
            .iter_mut()
            .find(|(_, client)| !session.is_empty() && client.session == session);
        if let Some((id, client)) = known {
            // Output that was written to a broken socket is gone. The executor tells a new client all that its cell has shown.
            if !std::mem::take(&mut client.said_farewell) && awaits_cell(*id) {
                client.acquaintance = Acquaintance::None;
            }
            client.seen.doubt();
            client.socket = socket;
            client.detached_at = None;
            return *id;
        }
        let client = Client {
            session: session.to_owned(),
            socket,
            detached_at: None,
            said_farewell: false,
            seen: Seen::default(),
            answered: VecDeque::new(),
            acquaintance: Acquaintance::None,
        };
        self.map.insert(fresh, client);
        fresh
    }

    pub(crate) fn farewell(&mut self, id: ClientId, socket: SocketId) {
        if let Some(client) = self.map.get_mut(&id).filter(|client| client.socket == socket) {
            client.said_farewell = true;
        }
    }

    /// A socket closed. Returns whether the client is gone for good; a replaced socket changes nothing.
    pub(crate) fn detach(&mut self, now: Millis, id: ClientId, socket: SocketId) -> bool {
        let Some(client) = self.map.get_mut(&id).filter(|client| client.socket == socket) else {
            return false;
        };
        client.detached_at = Some(now);
        let gone = client.session.is_empty();
        if gone {
            self.map.remove(&id);
        }
        gone
    }

    /// Takes out the clients that did not come back.
    pub(crate) fn expired(&mut self, now: Millis, kept: Millis) -> Vec<ClientId> {
        let gone = |client: &Client| client.detached_at.is_some_and(|at| at + kept <= now);
        let expired: Vec<ClientId> = self
            .map
            .iter()
            .filter(|(_, client)| gone(client))
            .map(|(id, _)| *id)
            .collect();
        expired.iter().for_each(|id| drop(self.map.remove(id)));
        expired
    }

    pub(crate) fn next_expiry(&self, kept: Millis) -> Option<Millis> {
        self.map
            .values()
            .filter_map(|client| client.detached_at)
            .map(|at| at + kept)
            .min()
    }

    /// The clients that have not been given this output yet.
    pub(crate) fn wanting(&mut self, cell: Option<&CellOutput>) -> Vec<ClientId> {
        let wants = |client: &mut Client| cell.is_none_or(|output| client.seen.pass(output));
        self.map
            .iter_mut()
            .filter_map(|(id, client)| wants(client).then_some(*id))
            .collect()
    }

    /// Whether the client has joined a cell's outputs midway, and has not been told the earlier ones. True only once.
    pub(crate) fn take_lack(&mut self, id: ClientId, msg_id: &str) -> bool {
        let numbers = self.map.get_mut(&id).and_then(|it| it.seen.numbers.get_mut(msg_id));
        numbers.is_some_and(|it| std::mem::take(&mut it.lacks_start))
    }

    /// An output that the client may have missed has come again. False when the client has it.
    pub(crate) fn has_missed(&mut self, id: ClientId, cell: Option<&CellOutput>, message: &JupyterMessage) -> bool {
        let Some(seen) = self.map.get_mut(&id).map(|client| &mut client.seen) else {
            return true;
        };
        // An executor that takes over hears of the client only after it has begun the client's cells, and then tells them again.
        let parent = message.parent_fields().msg_id;
        let whole = seen.numbers.get(&parent).filter(|numbers| numbers.is_whole);
        if whole.is_some_and(|numbers| cell.is_none_or(|output| output.number <= numbers.highest)) {
            return false;
        }
        let Some(output) = cell else {
            // The page empties the cell, and all its outputs follow.
            if message
                .header_fields()
                .is_some_and(|header| header.msg_type == "clear_output")
                && let Some(numbers) = seen.numbers.get_mut(&parent)
            {
                numbers.from = None;
            }
            return true;
        };
        let has = |numbers: &Numbers| {
            numbers
                .from
                .is_some_and(|from| (from..=numbers.highest).contains(&output.number))
        };
        let is_missing = !seen.numbers.get(&output.msg_id).is_some_and(has);
        seen.pass(output);
        self.take_lack(id, &output.msg_id);
        is_missing
    }

    /// The executor's events have broken off, so any cell may have more outputs than the clients got.
    pub(crate) fn doubt(&mut self) {
        self.map.values_mut().for_each(|client| client.seen.doubt());
    }

    /// A request is answered. `false` when its client has that answer, or is gone.
    pub(crate) fn answer(&mut self, id: ClientId, msg_id: &str, was_asked: bool) -> bool {
        let Some(client) = self.map.get_mut(&id) else {
            return false;
        };
        if client.answered.iter().any(|(answered, _)| answered == msg_id) {
            return false;
        }
        client.answered.push_back((msg_id.to_owned(), was_asked));
        if client.answered.len() > REMEMBERED_REPLIES {
            client.answered.pop_front();
        }
        true
    }

    /// The client sends a request, perhaps once more: it is to have an answer to this one. True when the request has crossed its reply,
    /// which the executor tells a returning client unasked.
    pub(crate) fn ask(&mut self, id: ClientId, msg_id: &str) -> bool {
        let earlier = self.map.get_mut(&id).and_then(|client| {
            if let Some(numbers) = client.seen.numbers.get_mut(msg_id) {
                numbers.is_whole = false;
            }
            let position = client.answered.iter().position(|(answered, _)| answered == msg_id)?;
            client.answered.remove(position)
        });
        earlier.is_some_and(|(_, was_asked)| !was_asked)
    }

    /// Who is connected, for the executor, which is told of new clients.
    pub(crate) fn announce(&mut self) -> Vec<Listener> {
        let open = self.map.iter_mut().filter(|(_, client)| client.detached_at.is_none());
        let listeners = open.map(|(id, client)| {
            let is_new = client.acquaintance != Acquaintance::Made;
            if is_new {
                client.acquaintance = Acquaintance::Announced;
            }
            Listener {
                connection: id.0,
                session: client.session.clone(),
                is_new,
            }
        });
        listeners.collect()
    }

    /// The executor has taken what it was told last. Gives whether clients have come since, whom it does not know.
    pub(crate) fn announced(&mut self) -> bool {
        let clients = self.map.values_mut();
        for client in clients.filter(|client| client.acquaintance == Acquaintance::Announced) {
            client.acquaintance = Acquaintance::Made;
        }
        let mut open = self.map.values().filter(|client| client.detached_at.is_none());
        open.any(|client| client.acquaintance == Acquaintance::None)
    }

    /// Whether a socket is open.
    pub(crate) fn has_listener(&self) -> bool {
        self.map.values().any(|client| client.detached_at.is_none())
    }

    pub(crate) fn contains(&self, id: ClientId) -> bool {
        self.map.contains_key(&id)
    }

    pub(crate) fn ids(&self) -> Vec<ClientId> {
        self.map.keys().copied().collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.map.is_empty()
    }
}

/// The output numbers passed on, per cell.
#[derive(Debug, Default)]
struct Seen {
    numbers: BTreeMap<String, Numbers>,
    order: VecDeque<String>,
}

#[derive(Debug)]
struct Numbers {
    highest: u64,
    /// The page shows every output from this one to the highest.
    from: Option<u64>,
    lacks_start: bool,
    /// The client's present socket got all that the cell has shown, and the client has not asked for it again.
    is_whole: bool,
}

impl Seen {
    fn doubt(&mut self) {
        self.numbers.values_mut().for_each(|numbers| numbers.is_whole = false);
    }

    fn pass(&mut self, output: &CellOutput) -> bool {
        let (highest, from) = (output.number, Some(output.number));
        if let Some(numbers) = self.numbers.get_mut(&output.msg_id) {
            let new = highest > numbers.highest;
            if new {
                let follows = highest - 1 == numbers.highest;
                numbers.is_whole &= follows;
                (numbers.highest, numbers.from) = (highest, numbers.from.filter(|_| follows).or(from));
            }
            return new;
        }
        // The first output is `busy`, which a waiting cell sends without its number.
        let lacks_start = highest > 2;
        let numbers = Numbers {
            highest,
            from,
            lacks_start,
            is_whole: !lacks_start,
        };
        self.numbers.insert(output.msg_id.clone(), numbers);
        self.order.push_back(output.msg_id.clone());
        if self.order.len() > REMEMBERED_CELLS
            && let Some(oldest) = self.order.pop_front()
        {
            self.numbers.remove(&oldest);
        }
        true
    }
}
