//! The callers that wait for a reply, and the events on their way to the gateways.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use nbos_mesh::NodeName;
use nbos_mesh::codec::to_bytes;
use nbos_mesh::internal::Caller;
use nbos_protocol::internal::KernelReply;
use nbos_protocol::{Cursor, EventBody, GATEWAY_PATH, KernelEvent};

use super::context::{Context, now};
use super::message::Message;
use super::spill::Spill;
use crate::core::{Attendance, Micros, Recipients, Ticket};
use crate::outbox::Outbox;

/// Above this an event is not cast: a cast takes its whole size from the link's budget at once.
const CAST_BYTES: usize = 512 << 10;

/// The largest event over a slow link.
const LARGE_WITHIN: Duration = Duration::from_secs(30);

/// Subscriptions that were not renewed are looked for this often.
const EXPIRE_EVERY: Duration = Duration::from_secs(1);

pub(super) struct Clients {
    pub(super) outbox: Outbox,
    pub(super) spill: Spill,
    callers: BTreeMap<Ticket, Caller>,
    tickets: u64,
    /// The mesh did not take an event.
    is_stalled: bool,
    /// The gateways that a large event is on its way to.
    sending_large: BTreeSet<NodeName>,
    expire_at: Option<Micros>,
}

impl Clients {
    pub(super) fn new(cx: &Context) -> Self {
        Self {
            outbox: Outbox::with_patience(cx.services.mesh.timing().patience()),
            spill: Spill::default(),
            callers: BTreeMap::new(),
            tickets: 0,
            is_stalled: false,
            sending_large: BTreeSet::new(),
            expire_at: None,
        }
    }

    pub(super) fn deadline(&self) -> Option<Micros> {
        self.is_stalled.then(now).or(self.expire_at)
    }

    /// The step that follows a tick tries a stalled link again.
    pub(super) fn tick(&mut self) {
        (self.expire_at, self.is_stalled) = (None, false);
        self.outbox.expire(now());
    }

    pub(super) fn attendance(&self) -> Attendance {
        if self.outbox.has_subscribers() || !self.spill.is_empty() {
            Attendance::Clients
        } else if self.callers.is_empty() {
            Attendance::None
        } else {
            Attendance::Traffic
        }
    }

    /// The caller waits until the core answers this ticket.
    /// The step that follows a tick tries a stalled link again.
    pub(super) fn ticket(&mut self, caller: Caller) -> Ticket {
        self.tickets += 1;
        self.callers.insert(Ticket(self.tickets), caller);
        Ticket(self.tickets)
    }

    pub(super) fn take_caller(&mut self, ticket: Ticket) -> Option<Caller> {
        self.callers.remove(&ticket)
    }

    pub(super) fn answer(&mut self, ticket: Ticket, mut reply: KernelReply) {
        if let KernelReply::Cells(cells) = &mut reply {
            for cell in cells {
                cell.outputs = cell.outputs.drain(..).flat_map(|it| self.spill.fill(it)).collect();
            }
        }
        if let Some(caller) = self.take_caller(ticket) {
            caller.answer(reply);
        }
    }

    pub(super) fn publish(&mut self, to: Recipients, body: EventBody) {
        match (to, body) {
            (Recipients::Subscribers, body) => self.outbox.publish(&body),
            (Recipients::One(gateway), EventBody::Missed { origin, cell, message }) => {
                for message in self.spill.fill(message) {
                    let (origin, cell) = (origin.clone(), cell.clone());
                    self.outbox
                        .publish_to(now(), &gateway, EventBody::Missed { origin, cell, message });
                }
            }
            (Recipients::One(gateway), body) => self.outbox.publish_to(now(), &gateway, body),
        }
    }

    /// Hands numbered events to the mesh, in order; what it will not take now is tried again.
    pub(super) fn flush(&mut self, cx: &Context) {
        if self.expire_at.is_none() && self.outbox.has_subscribers() {
            self.expire_at = Some(now() + nbos_supervision::on_the_beat(EXPIRE_EVERY).as_micros() as Micros);
        }
        for gateway in self.outbox.gateways() {
            while let Some((cursor, body)) = self.outbox.pending(&gateway) {
                if self.sending_large.contains(&gateway) {
                    break;
                }
                let event = KernelEvent {
                    kernel: cx.identity.kernel,
                    host: cx.services.mesh.local().clone(),
                    cursor,
                    body,
                };
                let event = to_bytes(&event);
                if event.len() > CAST_BYTES {
                    self.send_large(cx, gateway.clone(), cursor, event);
                    break;
                }
                if cx.services.mesh.cast(&gateway, GATEWAY_PATH, event).is_err() {
                    self.is_stalled = true;
                    break;
                }
                self.outbox.sent(&gateway, cursor);
            }
        }
    }

    /// A large event goes as a call, which the mesh cuts in pieces; what follows waits for it.
    fn send_large(&mut self, cx: &Context, gateway: NodeName, cursor: Cursor, event: Bytes) {
        self.sending_large.insert(gateway.clone());
        let mesh = cx.services.mesh.clone();
        cx.pipe(async move {
            let sent = mesh.call(&gateway, GATEWAY_PATH, event, LARGE_WITHIN).await.map(drop);
            Message::LargeSent { gateway, cursor, sent }
        });
    }

    pub(super) fn large_sent(
        &mut self,
        cx: &Context,
        gateway: &NodeName,
        cursor: Cursor,
        sent: Result<(), nbos_mesh::Error>,
    ) {
        self.sending_large.remove(gateway);
        match sent {
            Ok(()) => self.outbox.sent(gateway, cursor),
            // Nothing will ever carry it.
            Err(nbos_mesh::Error::TooLarge { .. }) => {
                self.outbox.sent(gateway, cursor);
                self.outbox
                    .publish_to(now(), gateway, EventBody::Gap { upto: cursor.number });
            }
            Err(_) => self.is_stalled = true,
        }
        self.flush(cx);
    }
}
