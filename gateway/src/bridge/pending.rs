//! The ordered list of requests that are not settled yet. Pure and bounded.

use std::collections::VecDeque;

use nbos_mesh::NodeName;
use nbos_protocol::internal::{QueueMeta, stops_on_error};
use nbos_protocol::{Channel, Epoch, HeaderFields, JupyterMessage};
use serde_json::Value;

use super::event::{ClientId, Millis};
use crate::framing::Inbound;

/// After a restart a request may still be answered for this long; it is not sent again.
const ABANDONED_FOR: Millis = 10_000;

const FOLLOW: &str = "nbos_follow_request";

/// How a request may be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A cell: kept until its reply, sent again if the executor is lost (the log runs a `msg_id` once).
    Execute,
    /// A question without side effects: kept until its reply like a cell.
    Query,
    /// A question that a front end asks at each keystroke of its user, kept in the same way. The oldest ones make room when the list
    /// is full.
    Hint,
    /// Sent until some executor takes it; a repetition does no harm, since a replica passes an answer to `input()` on once.
    UntilTaken,
    /// Everything else, `comm_*` above all: never sent twice.
    Once,
}

impl Kind {
    pub(crate) fn of(channel: Channel, msg_type: &str) -> Self {
        match (channel, msg_type) {
            (_, "execute_request") => Self::Execute,
            (_, "kernel_info_request" | "history_request" | "comm_info_request" | FOLLOW) => Self::Query,
            (_, "complete_request" | "inspect_request" | "is_complete_request") => Self::Hint,
            (Channel::Stdin, _) | (Channel::Control, "interrupt_request" | "shutdown_request") => Self::UntilTaken,
            (Channel::Shell | Channel::Control | Channel::Iopub, _) => Self::Once,
        }
    }

    /// Whether a request of this kind is kept until its reply.
    fn is_kept(self) -> bool {
        match self {
            Self::Execute | Self::Query | Self::Hint => true,
            Self::UntilTaken | Self::Once => false,
        }
    }

    /// Whether a reply of this type answers a request that is kept here: without one it is a duplicate.
    pub(crate) fn is_tracked_reply(msg_type: &str) -> bool {
        msg_type.strip_suffix("_reply").is_some_and(|stem| {
            matches!(
                stem,
                "execute" | "kernel_info" | "complete" | "inspect" | "is_complete" | "history" | "comm_info"
            )
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// To be sent.
    Waiting,
    /// In the memory of that host's replica.
    Accepted { by: NodeName, at: Millis },
    /// Overtaken by a restart.
    Abandoned,
}

#[derive(Clone, Debug)]
pub(crate) struct Request {
    /// Order of arrival.
    pub(crate) seq: u64,
    pub(crate) client: ClientId,
    pub(crate) channel: Channel,
    pub(crate) kind: Kind,
    pub(crate) fields: HeaderFields,
    pub(crate) message: JupyterMessage,
    pub(crate) phase: Phase,
    /// Its client's patience counts from here: from its arrival, or from when an executor was last at work on what it took.
    pub(crate) patient_since: Millis,
    /// A replica has taken it at some time.
    pub(crate) taken: bool,
    /// The epoch in which one did last.
    pub(crate) taken_in: Option<Epoch>,
    /// The executor that took it has sent output of it.
    pub(crate) begun: bool,
    /// State of the cluster, by the core's count, in which it was last sent.
    pub(crate) sent_in: Option<u64>,
    /// It is a subshell's cell, and no executor is suspected yet of having run it.
    may_pass_the_log: bool,
    /// The subshell of a cell. Each has a queue of its own.
    subshell: Option<String>,
    /// A cell that was sent before this one has failed.
    is_stopped: bool,
    /// Its client was given its reply before it came.
    has_reply: bool,
    /// The epoch of the first executor that has taken it.
    queued_in: Option<Epoch>,
}

#[derive(Debug)]
pub(crate) struct Pending {
    list: VecDeque<Request>,
    bytes: usize,
    next_seq: u64,
    max_requests: usize,
    max_bytes: usize,
}

/// The list is full; the request comes back.
#[derive(Debug)]
pub(crate) struct Full(pub(crate) Inbound);

impl Pending {
    pub(crate) fn new(max_requests: usize, max_bytes: usize) -> Self {
        Self {
            list: VecDeque::new(),
            bytes: 0,
            next_seq: 0,
            max_requests,
            max_bytes,
        }
    }

    /// Adds a request at the end. The same one of the same client, still unanswered, is kept once.
    pub(crate) fn push(
        &mut self,
        now: Millis,
        client: ClientId,
        inbound: Inbound,
        has_reply: bool,
    ) -> Result<(), Box<Full>> {
        let kind = Kind::of(inbound.channel, &inbound.fields.msg_type);
        if kind.is_kept() && self.position(client, &inbound.fields.msg_id).is_some() {
            return Ok(());
        }
        let size = inbound.message.size();
        while self.is_full(size) {
            let Some(hint) = self.list.iter().position(Request::is_old_hint) else {
                return Err(Box::new(Full(inbound)));
            };
            self.take(hint);
        }
        let Inbound {
            channel,
            fields,
            message,
        } = inbound;
        self.next_seq += 1;
        self.bytes += size;
        let header = (kind == Kind::Execute).then(|| serde_json::from_slice::<Value>(&message.header).ok());
        let subshell = header
            .flatten()
            .and_then(|it| it["subshell_id"].as_str().map(str::to_owned));
        self.list.push_back(Request {
            may_pass_the_log: subshell.is_some(),
            subshell,
            is_stopped: false,
            has_reply,
            queued_in: None,
            seq: self.next_seq,
            client,
            channel,
            kind,
            fields,
            message,
            phase: Phase::Waiting,
            patient_since: now,
            taken: false,
            taken_in: None,
            begun: false,
            sent_in: None,
        });
        Ok(())
    }

    /// The request to send next: control before stdin before shell, each in its order.
    pub(crate) fn next_waiting(&self) -> Option<&Request> {
        let of = |channel| {
            self.list
                .iter()
                .find(|request| request.channel == channel && request.is_waiting())
        };
        of(Channel::Control)
            .or_else(|| of(Channel::Stdin))
            .or_else(|| of(Channel::Shell))
    }

    /// The message of a request. That of a cell says which failures stop it.
    pub(crate) fn with_place(&self, request: &Request) -> JupyterMessage {
        let mut message = request.message.clone();
        if request.kind == Kind::Execute {
            let mut earlier = self.list.iter().rev().filter(|it| request.is_behind(it));
            let place = QueueMeta {
                after: earlier.find(|it| it.stops_queue()).map(|it| it.fields.msg_id.clone()),
                is_stopped: request.is_stopped,
                queued_in: request.queued_in,
            };
            place.write(&mut message);
        }
        message
    }

    /// A request has failed. The cells behind it still go to the executor, which knows whether they have run.
    pub(crate) fn stop_behind(&mut self, failed: &Request) {
        if failed.stops_queue() {
            let behind = self.list.iter_mut().filter(|it| it.is_behind(failed));
            behind.for_each(|request| request.is_stopped = true);
        }
    }

    /// The executor of this epoch has put the request into its queue. The first epoch stays, because a successor that aborts the cell
    /// takes it too, and its reply may be lost.
    pub(crate) fn queued_in(&mut self, seq: u64, epoch: Epoch) {
        if let Some(request) = self.list.iter_mut().find(|request| request.seq == seq) {
            request.queued_in.get_or_insert(epoch);
        }
    }

    /// The request is sent in this state of the cluster.
    pub(crate) fn sent(&mut self, seq: u64, state: u64) {
        if let Some(request) = self.list.iter_mut().find(|request| request.seq == seq) {
            request.sent_in = Some(state);
        }
    }

    /// A replica has taken the request.
    pub(crate) fn accepted(&mut self, seq: u64, by: NodeName, now: Millis) {
        let Some(index) = self.list.iter().position(|request| request.seq == seq) else {
            return;
        };
        let request = &mut self.list[index];
        if !request.kind.is_kept() {
            self.take(index);
        } else if request.is_waiting() {
            request.phase = Phase::Accepted { by, at: now };
            request.taken = true;
        }
    }

    /// The epoch of the replica that has taken a request.
    pub(crate) fn taken_in(&mut self, seq: u64, epoch: Epoch) {
        if let Some(request) = self.list.iter_mut().find(|request| request.seq == seq) {
            request.taken_in = Some(epoch);
        }
    }

    /// Takes out the cells that are to be sent again, though a replica has taken them in another epoch than this, and those that they stop.
    pub(crate) fn lost(&mut self, epoch: Epoch) -> Vec<Request> {
        let is_lost = |request: &Request| {
            let elsewhere = request.taken_in.is_some_and(|taken| taken != epoch);
            request.kind == Kind::Execute && request.is_waiting() && elsewhere
        };
        let first = self
            .list
            .iter()
            .find(|request| is_lost(request) && request.stops_queue());
        let lost: Vec<u64> = self
            .list
            .iter()
            .filter(|request| is_lost(request) || request.is_waiting() && first.is_some_and(|it| request.is_behind(it)))
            .map(|request| request.seq)
            .collect();
        lost.into_iter().filter_map(|seq| self.remove(seq)).collect()
    }

    /// Output of a cell came from the executor.
    pub(crate) fn begun(&mut self, msg_id: &str) {
        let cell = |request: &&mut Request| request.kind == Kind::Execute && request.fields.msg_id == msg_id;
        for request in self.list.iter_mut().filter(cell) {
            request.begun = true;
        }
    }

    /// An executor may have run these requests. A subshell's cell runs beside another without a trace in the log, so its metadata tell
    /// the next executor not to run it again.
    pub(crate) fn may_have_run(&mut self, which: impl Fn(&Request) -> bool) {
        for request in self
            .list
            .iter_mut()
            .filter(|request| request.may_pass_the_log && which(request))
        {
            request.may_pass_the_log = false;
            self.bytes -= request.message.size();
            let mut meta = nbos_protocol::RequestMeta::default();
            meta.may_have_run = true;
            meta.write(&mut request.message);
            self.bytes += request.message.size();
        }
    }

    /// `executor` is at work: the patience of clients that wait for what it took begins anew, if `excused` agrees.
    pub(crate) fn at_work(&mut self, now: Millis, executor: &NodeName, excused: impl Fn(&Request) -> bool) {
        // An executor whose cell is paused takes no further cell, and the requests behind that one wait with it.
        let has_begun = self.has_begun();
        for request in &mut self.list {
            let taken = matches!(&request.phase, Phase::Accepted { by, .. } if by == executor);
            if (taken || has_begun && request.is_waiting()) && excused(request) {
                request.patient_since = now;
            }
        }
    }

    /// The patience of all clients begins anew.
    pub(crate) fn excuse_all(&mut self, now: Millis) {
        let open = self.list.iter_mut().filter(|request| request.phase != Phase::Abandoned);
        open.for_each(|request| request.patient_since = now);
    }

    /// An executor has sent output of a cell that has no reply yet.
    pub(crate) fn has_begun(&self) -> bool {
        self.list.iter().any(|request| request.begun)
    }

    /// A replica has taken a cell of this client, and has not answered it.
    pub(crate) fn has_taken_cell(&self, client: ClientId) -> bool {
        let mut cells = self.list.iter().filter(|request| request.kind == Kind::Execute);
        cells.any(|cell| cell.client == client && cell.taken)
    }

    /// The header of the oldest cell without a reply.
    pub(crate) fn first_cell(&self) -> Option<&bytes::Bytes> {
        let cell = self.list.iter().find(|request| request.kind == Kind::Execute)?;
        Some(&cell.message.header)
    }

    /// The request asks for all outputs of its cell, which has ended, and then for the reply again.
    pub(crate) fn follow(&mut self, client: ClientId, msg_id: &str) -> Option<u64> {
        let index = self.position(client, msg_id)?;
        let request = self.list.get_mut(index).filter(|it| it.phase != Phase::Abandoned)?;
        (request.fields.msg_type, request.phase) = (FOLLOW.to_owned(), Phase::Waiting);
        Some(request.seq)
    }

    /// A reply came: the request is settled.
    pub(crate) fn answered(&mut self, client: ClientId, msg_id: &str) -> Option<Request> {
        let index = self.position(client, msg_id)?;
        self.take(index)
    }

    pub(crate) fn remove(&mut self, seq: u64) -> Option<Request> {
        let index = self.list.iter().position(|request| request.seq == seq)?;
        self.take(index)
    }

    /// The request may have been carried out: one that must not be repeated is given up.
    pub(crate) fn remove_once(&mut self, seq: u64) {
        self.may_have_run(|request| request.seq == seq);
        self.retain(|request| request.seq != seq || request.kind != Kind::Once);
    }

    /// Makes accepted requests that `lost` names wait again, in their old places.
    pub(crate) fn requeue(&mut self, mut lost: impl FnMut(&NodeName, Millis) -> bool) {
        for request in &mut self.list {
            if let Phase::Accepted { by, at } = &request.phase
                && lost(by, *at)
            {
                request.phase = Phase::Waiting;
                request.begun = false;
            }
        }
    }

    /// Nothing sent so far is sent again.
    pub(crate) fn abandon(&mut self, now: Millis) {
        for request in &mut self.list {
            request.phase = Phase::Abandoned;
            request.patient_since = now;
        }
    }

    /// Drops what only a client that has left could use; its cells stay.
    pub(crate) fn forget_client(&mut self, client: ClientId) {
        self.retain(|request| request.client != client || request.kind == Kind::Execute);
    }

    /// Takes out what has waited longer than `patience`.
    pub(crate) fn expired(&mut self, now: Millis, patience: Millis) -> Vec<Request> {
        let mut expired = Vec::new();
        let mut index = 0;
        while index < self.list.len() {
            if self.list[index].expires_at(patience) <= now {
                expired.extend(self.take(index));
            } else {
                index += 1;
            }
        }
        expired
    }

    /// When the next one expires.
    pub(crate) fn next_expiry(&self, patience: Millis) -> Option<Millis> {
        self.list.iter().map(|request| request.expires_at(patience)).min()
    }

    pub(crate) fn has_waiting(&self) -> bool {
        self.list.iter().any(Request::is_waiting)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    fn is_full(&self, size: usize) -> bool {
        let full = self.list.len() >= self.max_requests || self.bytes + size > self.max_bytes;
        full && !self.list.is_empty()
    }

    fn position(&self, client: ClientId, msg_id: &str) -> Option<usize> {
        self.list
            .iter()
            .position(|request| request.client == client && request.fields.msg_id == msg_id)
    }

    fn take(&mut self, index: usize) -> Option<Request> {
        let request = self.list.remove(index)?;
        self.bytes -= request.message.size();
        Some(request)
    }

    fn retain(&mut self, keep: impl Fn(&Request) -> bool) {
        self.list.retain(keep);
        self.bytes = self.list.iter().map(|request| request.message.size()).sum();
    }
}

impl Request {
    fn is_behind(&self, other: &Self) -> bool {
        self.kind == Kind::Execute && other.seq < self.seq && other.subshell == self.subshell
    }

    /// A cell that is stopped itself, or that has its reply, stops no other: their client has sent them after it saw the error.
    fn stops_queue(&self) -> bool {
        self.kind == Kind::Execute
            && !self.is_stopped
            && !self.has_reply
            && self.phase != Phase::Abandoned
            && stops_on_error(&self.message)
    }

    fn is_waiting(&self) -> bool {
        matches!(self.phase, Phase::Waiting)
    }

    /// The Python process has the question already; only its answer would be missed.
    fn is_old_hint(&self) -> bool {
        self.kind == Kind::Hint && matches!(self.phase, Phase::Accepted { .. })
    }

    fn expires_at(&self, patience: Millis) -> Millis {
        let patience = match self.phase {
            Phase::Waiting | Phase::Accepted { .. } => patience,
            Phase::Abandoned => ABANDONED_FOR,
        };
        self.patient_since + patience
    }
}
