//! Events for the kernel's clients, on their way to their gateways.

use std::time::Duration;

use bytes::Bytes;
use nbos_mesh::NodeName;
use nbos_mesh::codec::to_bytes;
use nbos_protocol::{Cursor, EventBody, GATEWAY_PATH, KernelEvent};

use super::actor::{State, now};
use super::message::Message;

/// Above this an event is not cast: a cast takes its whole size from the link's budget at once.
const CAST_BYTES: usize = 512 << 10;

/// The largest event over a slow link.
const LARGE_WITHIN: Duration = Duration::from_secs(30);

impl State {
    /// Hands numbered events to the mesh, in order; what it will not take now is tried again.
    pub(super) fn flush_outbox(&mut self) {
        for gateway in self.outbox.gateways() {
            while let Some((cursor, body)) = self.outbox.pending(&gateway) {
                if self.outbox_large.contains(&gateway) {
                    break;
                }
                let event = KernelEvent {
                    kernel: self.identity.kernel,
                    host: self.services.mesh.local().clone(),
                    cursor,
                    body,
                };
                let event = to_bytes(&event);
                if event.len() > CAST_BYTES {
                    self.send_large(gateway.clone(), cursor, event);
                    break;
                }
                if self.services.mesh.cast(&gateway, GATEWAY_PATH, event).is_err() {
                    self.outbox_stalled = true;
                    break;
                }
                self.outbox.sent(&gateway, cursor);
            }
        }
    }

    /// A large event goes as a call, which the mesh cuts in pieces; what follows waits for it.
    fn send_large(&mut self, gateway: NodeName, cursor: Cursor, event: Bytes) {
        self.outbox_large.insert(gateway.clone());
        let mesh = self.services.mesh.clone();
        self.pipe(async move {
            let sent = mesh.call(&gateway, GATEWAY_PATH, event, LARGE_WITHIN).await.map(drop);
            Message::LargeSent { gateway, cursor, sent }
        });
    }

    pub(super) fn large_sent(&mut self, gateway: &NodeName, cursor: Cursor, sent: Result<(), nbos_mesh::Error>) {
        self.outbox_large.remove(gateway);
        match sent {
            Ok(()) => self.outbox.sent(gateway, cursor),
            // Nothing will ever carry it.
            Err(nbos_mesh::Error::TooLarge { .. }) => {
                self.outbox.sent(gateway, cursor);
                self.outbox
                    .publish_to(now(), gateway, EventBody::Gap { upto: cursor.number });
            }
            Err(_) => self.outbox_stalled = true,
        }
        self.flush_outbox();
    }

    /// A link has room again, or may have.
    pub(super) fn outbox_retry(&mut self) {
        if std::mem::take(&mut self.outbox_stalled) {
            self.flush_outbox();
        }
    }
}
