//! What the bridge decides. Pure: the clock and the seed are parameters, ties go by arrival or by order of preference.
//!
//! Requests of all clients of a kernel stand in one list. One `Submit` is in flight at a time, so cells reach the log in the
//! order they came (invariant 7). A request stays in the list until its reply; when the executor changes, everything
//! unanswered is sent again, in order, under the same `msg_id`, which the log runs once.

mod calls;
mod foreign;
mod silence;

use std::collections::BTreeSet;

use bytes::Bytes;
use nbos_mesh::NodeName;
use nbos_protocol::internal::{KernelReply, is_failure};
use nbos_protocol::{Channel, Epoch, EventBody, ExecutionState, KernelEvent, SUBSCRIPTION_RENEWAL};

use self::silence::Silence;
use super::clients::Clients;
use super::event::{Action, Answer, ClientId, Event, Failure, Millis, Notice, SocketId, Ticket};
use super::pending::{Kind, Pending, Phase, Request};
use super::repeats::Repeats;
use super::route::Route;
use super::stream::{Stream, Verdict};
use crate::framing::Inbound;

/// The shortest pause when nothing waits and only the subscription is to be found again.
const IDLE_PAUSE: Millis = 500;

/// Renewal while a hole in the stream is open.
const HOLE_RENEWAL: Millis = 200;

/// An executor that has been idle and silent for this long while a request that it took has no reply has lost the request or its
/// reply.
const LOST_AFTER: Millis = 1_500;

/// Bounds, from the gateway's options.
#[derive(Clone, Debug)]
pub(crate) struct Limits {
    pub(crate) max_pending: usize,
    pub(crate) max_pending_bytes: usize,
    pub(crate) patience: Millis,
    pub(crate) kept: Millis,
    /// The longest wait for hosts while a cell runs.
    pub(crate) silence: Millis,
}

#[derive(Debug)]
pub(crate) struct Core {
    gateway: NodeName,
    limits: Limits,
    clients: Clients,
    pending: Pending,
    route: Route,
    stream: Stream,
    submitting: Option<Submitting>,
    submit_at: Millis,
    subscription: Subscription,
    /// The executor, while it last said that it has something to do.
    at_work: Option<NodeName>,
    /// When the executor last was at work or replied.
    active_at: Millis,
    /// Counts changes after which replicas have reason to answer differently: of hosts, and of the executor's epoch.
    cluster_state: u64,
    repeats: Repeats,
    silence: Silence,
    /// Parent header of the newest output: where a notice is shown.
    last_parent: Bytes,
    tickets: u64,
    phase: Life,
    /// The kernel is one process, and not replicated.
    is_foreign: bool,
}

#[derive(Debug)]
struct Submitting {
    ticket: Ticket,
    seq: u64,
    host: NodeName,
}

#[derive(Debug, Default)]
struct Subscription {
    at: Option<NodeName>,
    in_flight: Option<(Ticket, NodeName)>,
    /// When `at` last confirmed it.
    renewed: Millis,
    next: Millis,
    /// Hosts that answered without subscribing us: a cell may be sent there, which makes a standby take over.
    refused_by: BTreeSet<NodeName>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Life {
    /// No client has come yet.
    New,
    Open,
    Closed,
}

impl Core {
    pub(crate) fn new(gateway: NodeName, limits: Limits, seed: u64) -> Self {
        Self {
            clients: Clients::default(),
            pending: Pending::new(limits.max_pending, limits.max_pending_bytes),
            route: Route::new(gateway.clone()),
            stream: Stream::default(),
            submitting: None,
            submit_at: 0,
            subscription: Subscription::default(),
            at_work: None,
            active_at: 0,
            cluster_state: 0,
            repeats: Repeats::new(seed),
            silence: Silence::default(),
            last_parent: Bytes::from_static(b"{}"),
            tickets: 0,
            phase: Life::New,
            is_foreign: false,
            gateway,
            limits,
        }
    }

    /// A socket opened. Returns the client it speaks for: the one of the same session, else `fresh`.
    pub(crate) fn attach(
        &mut self,
        now: Millis,
        session: &str,
        fresh: ClientId,
        socket: SocketId,
    ) -> (ClientId, Vec<Action>) {
        if self.phase == Life::New {
            self.phase = Life::Open;
        }
        let awaits_cell = |client| self.pending.has_taken_cell(client);
        let client = self.clients.attach(session, fresh, socket, awaits_cell);
        // The executor counts connections.
        self.subscription.next = now;
        let mut actions = Vec::new();
        self.pump(now, &mut actions);
        (client, actions)
    }

    pub(crate) fn step(&mut self, now: Millis, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        match event {
            Event::Placed(hosts) => {
                if self.route.placed(hosts) {
                    self.world_changed(now);
                }
            }
            Event::Deleted => {
                self.phase = Life::Closed;
                return vec![Action::CloseAll, Action::Stop];
            }
            Event::Foreign => self.is_foreign = true,
            Event::Restarted => self.pending.abandon(now),
            Event::Peers(peers) => {
                if let Some(lost) = self.route.peers(peers) {
                    lost.iter().for_each(|host| self.host_lost(host));
                    self.world_changed(now);
                }
            }
            Event::FromClient { client, inbound } => self.client_sent(now, client, inbound, &mut actions),
            Event::Farewell { client, socket } => self.clients.farewell(client, socket),
            Event::Detach { client, socket } => {
                self.subscription.next = now;
                if self.clients.detach(now, client, socket) {
                    self.forget(client, &mut actions);
                }
                if !self.clients.has_listener() {
                    actions.push(Action::Save);
                }
            }
            Event::Submitted { ticket, answer } => self.submitted(now, ticket, answer, &mut actions),
            Event::Subscribed { ticket, answer } => self.subscribed(now, ticket, answer, &mut actions),
            Event::FromKernel(event) => self.kernel_sent(now, event, &mut actions),
            Event::Wake => {}
        }
        self.pump(now, &mut actions);
        actions
    }

    /// When to be woken at the latest, right after a step at `now`: what is due already waits for an answer, not for time.
    pub(crate) fn next_wake(&self, now: Millis) -> Option<Millis> {
        if self.phase != Life::Open {
            return None;
        }
        let submit = (self.submitting.is_none() && self.pending.has_waiting()).then_some(self.submit_at);
        let subscribe = self.subscription.in_flight.is_none().then_some(self.subscription.next);
        let expiry = self.pending.next_expiry(self.limits.patience);
        let departure = self.clients.next_expiry(self.limits.kept);
        [submit, subscribe, expiry, departure]
            .into_iter()
            .flatten()
            .filter(|at| *at > now)
            .min()
    }

    fn client_sent(&mut self, now: Millis, client: ClientId, inbound: Inbound, actions: &mut Vec<Action>) {
        let has_reply = self.clients.ask(client, &inbound.fields.msg_id);
        if let Err(full) = self.pending.push(now, client, inbound, has_reply) {
            let Inbound {
                channel,
                fields,
                message,
            } = full.0;
            if Kind::of(channel, &fields.msg_type) == Kind::Execute {
                actions.push(Action::Fail {
                    client,
                    request: message,
                    failure: Failure::TooManyPending,
                });
            }
        }
    }

    fn submitted(&mut self, now: Millis, ticket: Ticket, answer: Answer, actions: &mut Vec<Action>) {
        let Some(Submitting { seq, host, .. }) = self.submitting.take_if(|call| call.ticket == ticket) else {
            return;
        };
        match answer {
            Answer::Reply(KernelReply::Accepted) => {
                self.executor_is(now, &host);
                if self.subscription.at.as_ref() == Some(&host) {
                    self.pending.queued_in(seq, self.stream.newest_epoch());
                }
                self.pending.accepted(seq, host, now);
                self.pending.taken_in(seq, self.stream.newest_epoch());
            }
            Answer::Reply(KernelReply::Redirect { executor }) => {
                let follow = self.route.redirected(&host, &executor);
                self.submit_at = if follow { now } else { self.after_failure(now) };
            }
            Answer::Reply(KernelReply::Busy) | Answer::Busy => self.submit_at = now + self.pause(now),
            Answer::Reply(KernelReply::Refused(refusal)) => {
                if let Some(request) = self.pending.remove(seq) {
                    self.fail(request, Failure::Refused(refusal), actions);
                }
            }
            Answer::Absent => {
                self.route.failed(&host);
                self.submit_at = self.after_failure(now);
            }
            Answer::Lost | Answer::Reply(_) => {
                self.route.failed(&host);
                self.submit_at = self.after_failure(now);
                self.pending.remove_once(seq);
            }
        }
    }

    fn subscribed(&mut self, now: Millis, ticket: Ticket, answer: Answer, actions: &mut Vec<Action>) {
        let in_flight = self.subscription.in_flight.take_if(|(current, _)| *current == ticket);
        let Some((_, host)) = in_flight else { return };
        match answer {
            Answer::Reply(KernelReply::Subscribed { epoch, status }) if self.follows(&host, epoch) => {
                self.subscription.refused_by.clear();
                self.executor_is(now, &host);
                self.subscription.at = Some(host.clone());
                self.subscription.renewed = now;
                let renewal = match (self.clients.announced(), self.stream.has_hole()) {
                    (true, _) => 0,
                    (false, true) => HOLE_RENEWAL,
                    (false, false) => SUBSCRIPTION_RENEWAL.as_millis() as u64,
                };
                self.subscription.next = now + renewal;
                self.silence_ends(&host, epoch, actions);
                self.executor_says(now, host, status);
            }
            Answer::Reply(KernelReply::Redirect { executor }) if self.route.is_up(&executor) => {
                self.taken_in_vain(&host);
                let follow = self.route.redirected(&host, &executor);
                let next = if follow { now } else { self.after_failure(now) };
                self.subscribe_again(next);
            }
            Answer::Reply(KernelReply::Redirect { .. }) => {
                self.taken_in_vain(&host);
                self.refused_by(now, host);
            }
            Answer::Reply(reply @ (KernelReply::Refused(_) | KernelReply::CellEnding(_))) => {
                self.standby_says(now, &reply, actions);
                // It takes over for what it has taken. Only what it took a while ago may have been dropped meanwhile.
                self.pending.requeue(|by, at| *by == host && now >= at + LOST_AFTER);
                self.refused_by(now, host);
            }
            Answer::Busy | Answer::Reply(KernelReply::Busy) => {
                let next = now + self.pause(now);
                self.subscribe_again(next);
            }
            Answer::Absent | Answer::Lost | Answer::Reply(_) => {
                if matches!(answer, Answer::Absent) {
                    self.taken_in_vain(&host);
                }
                self.route.failed(&host);
                let next = self.after_failure(now);
                self.subscribe_again(next);
            }
        }
    }

    /// `host` says that it is the executor of `epoch`; `false` when it is not any more.
    fn follows(&mut self, host: &NodeName, epoch: Epoch) -> bool {
        if epoch > self.stream.newest_epoch() {
            self.cluster_changed();
        }
        self.stream.subscribed(host, epoch)
    }

    fn executor_says(&mut self, now: Millis, host: NodeName, status: ExecutionState) {
        let active_at = self.active_at;
        match status {
            ExecutionState::Starting | ExecutionState::Busy | ExecutionState::Restarting => {
                self.active_at = now;
                self.at_work = Some(host);
            }
            ExecutionState::Idle => {
                self.at_work = None;
                self.pending
                    .requeue(|by, at| *by != host || now >= at.max(active_at) + LOST_AFTER);
            }
            ExecutionState::Dead => self.at_work = None,
        }
    }

    fn refused_by(&mut self, now: Millis, host: NodeName) {
        self.at_work.take_if(|at_work| *at_work == host);
        self.subscription.refused_by.insert(host);
        self.subscription.next = now + SUBSCRIPTION_RENEWAL.as_millis() as u64;
    }

    /// `host` says that it is not the executor: what it took it may have dropped. Sent again, it runs once all the same.
    fn taken_in_vain(&mut self, host: &NodeName) {
        self.at_work.take_if(|at_work| at_work == host);
        self.pending.requeue(|by, _| by == host);
    }

    /// What waits for the subscription pauses with it.
    fn subscribe_again(&mut self, at: Millis) {
        self.subscription.next = at;
        if self.pending.has_waiting() {
            self.submit_at = self.submit_at.max(at);
        }
    }

    fn kernel_sent(&mut self, now: Millis, event: KernelEvent, actions: &mut Vec<Action>) {
        let KernelEvent { host, cursor, body, .. } = event;
        if let EventBody::Gap { upto } = body {
            if self.stream.gap(&host, cursor.epoch, upto) {
                self.output_lost(actions);
            }
            return;
        }
        let epoch = self.stream.cursor().map(|last| last.epoch);
        match self.stream.accept(now, &host, cursor) {
            Verdict::Drop | Verdict::Hole { first: false } => return,
            Verdict::Hole { first: true } => {
                self.subscription.next = now;
                return;
            }
            Verdict::Next if epoch == Some(cursor.epoch) => {}
            Verdict::Next => self.clients.doubt(),
            Verdict::NextAfterLoss => self.output_lost(actions),
        }
        self.executor_is(now, &host);
        match body {
            EventBody::Iopub { cell, message } => {
                if let Some(output) = &cell {
                    self.pending.begun(&output.msg_id);
                } else {
                    self.pending.may_have_run(|request| {
                        message.parent_fields().msg_id == request.fields.msg_id
                            && message
                                .header_fields()
                                .is_some_and(|header| header.msg_type == "execute_input")
                    });
                }
                for client in self.clients.wanting(cell.as_ref()) {
                    actions.push(Action::Deliver {
                        client,
                        channel: Channel::Iopub,
                        message: message.clone(),
                    });
                }
                self.last_parent = message.parent_header;
            }
            EventBody::Reply {
                origin,
                channel,
                message,
            } if origin.gateway == self.gateway => {
                self.active_at = now;
                self.reply(ClientId(origin.connection), channel, message, actions);
            }
            EventBody::Missed { origin, cell, message } if origin.gateway == self.gateway => {
                let (client, channel) = (ClientId(origin.connection), Channel::Iopub);
                if self.clients.has_missed(client, cell.as_ref(), &message) {
                    actions.push(Action::Deliver {
                        client,
                        channel,
                        message,
                    });
                }
            }
            EventBody::Reply { .. } | EventBody::Missed { .. } | EventBody::Gap { .. } => {}
        }
    }

    fn reply(
        &mut self,
        client: ClientId,
        channel: Channel,
        message: nbos_protocol::JupyterMessage,
        actions: &mut Vec<Action>,
    ) {
        // An `input_request` does not settle the cell that asks.
        if channel != Channel::Stdin {
            let msg_type = message.header_fields().unwrap_or_default().msg_type;
            let asked = message.parent_fields().msg_id;
            // A script that sends its cell again may have seen the last outputs first, so the earlier ones were dropped as repeats.
            if !self.is_foreign
                && self.clients.take_lack(client, &asked)
                && let Some(seq) = self.pending.follow(client, &asked)
            {
                self.submitting.take_if(|call| call.seq == seq);
                return;
            }
            if msg_type == "execute_reply" && !self.clients.has_listener() {
                actions.push(Action::Save);
            }
            let request = self.pending.answered(client, &asked);
            if let Some(request) = &request {
                if !self.pending.is_empty() && is_failure(&message) {
                    self.pending.stop_behind(request);
                }
                // The kernel works, so the next failure is a new one and begins with short pauses.
                self.repeats.changed();
            }
            if Kind::is_tracked_reply(&msg_type) && !self.clients.answer(client, &asked, request.is_some()) {
                return;
            }
        }
        if self.clients.contains(client) {
            actions.push(Action::Deliver {
                client,
                channel,
                message,
            });
        }
    }

    /// Output did not reach this gateway, and perhaps a reply with it: say so, and ask again for what is unanswered.
    fn output_lost(&mut self, actions: &mut Vec<Action>) {
        self.pending.requeue(|_, _| true);
        self.clients.doubt();
        for client in self.clients.ids() {
            let parent = self.last_parent.clone();
            actions.push(Action::Notice {
                client,
                parent,
                notice: Notice::OutputLost,
            });
        }
    }

    /// `host` acted as the executor; what another one took and did not answer is lost with it.
    fn executor_is(&mut self, now: Millis, host: &NodeName) {
        if self.route.is_executor(host) {
            self.at_work.take_if(|at_work| at_work != host);
            self.pending.requeue(|by, _| by != host);
            self.submit_at = now;
            if self.subscription.at.as_ref() != Some(host) {
                self.subscription.next = now;
            }
        }
    }

    /// A host's process is silent, gone or another one.
    fn host_lost(&mut self, host: &NodeName) {
        self.pending
            .may_have_run(|request| matches!(&request.phase, Phase::Accepted { by, .. } if by == host));
        self.at_work.take_if(|at_work| at_work == host);
        self.pending.requeue(|by, _| by == host);
        self.subscription.at.take_if(|at| at == host);
        self.subscription.in_flight.take_if(|(_, at)| at == host);
        if let Some(call) = self.submitting.take_if(|call| call.host == *host) {
            self.pending.remove_once(call.seq);
        }
    }

    /// Hosts came, went or recovered: ask at once.
    fn world_changed(&mut self, now: Millis) {
        self.cluster_changed();
        self.subscription.refused_by.clear();
        self.submit_at = now;
        if self.subscription.at.is_none() {
            self.subscription.next = now;
        }
    }

    fn cluster_changed(&mut self) {
        self.cluster_state += 1;
        self.repeats.changed();
    }

    fn fail(&mut self, request: Request, failure: Failure, actions: &mut Vec<Action>) {
        self.pending.stop_behind(&request);
        if request.kind == Kind::Execute && self.clients.answer(request.client, &request.fields.msg_id, true) {
            actions.push(Action::Fail {
                client: request.client,
                request: request.message,
                failure,
            });
        }
    }

    fn forget(&mut self, client: ClientId, actions: &mut Vec<Action>) {
        self.pending.forget_client(client);
        actions.push(Action::Forget { client });
    }

    /// Everything that time or a new situation makes possible.
    fn pump(&mut self, now: Millis, actions: &mut Vec<Action>) {
        if self.phase != Life::Open {
            return;
        }
        self.excuse_executor(now);
        if self.subscription.at.is_none() {
            self.stream.excuse_hole(now);
        }
        for request in self.pending.expired(now, self.limits.patience) {
            if request.phase != Phase::Abandoned {
                // A replica that is being asked at this moment may take it.
                let asked = self.submitting.as_ref().is_some_and(|sent| sent.seq == request.seq);
                let taken = request.taken || asked;
                self.fail(request, Failure::Unreachable { taken }, actions);
            }
        }
        for client in self.clients.expired(now, self.limits.kept) {
            self.forget(client, actions);
        }
        if self.clients.is_empty() && self.pending.is_empty() {
            self.phase = Life::Closed;
            actions.extend(self.subscription.at.take().map(|host| Action::Unsubscribe { host }));
            actions.push(Action::Stop);
            return;
        }
        self.fail_lost(actions);
        self.submit(now, actions);
        self.subscribe(now, actions);
    }
}

#[cfg(test)]
mod tests;
