//! Events for the kernel's clients, on their way to their gateways.

use std::time::Duration;

use bytes::Bytes;
use nbos_mesh::codec::to_bytes;
use nbos_protocol::time::now_us;
use nbos_protocol::{Channel, Cursor, EventBody, GATEWAY_PATH, JupyterMessage, KernelEvent, NodeName, Origin};
use nbos_supervision::SpawnTask;
use serde_json::json;

use super::{Message, State};

/// Pause before events are tried again that a busy link did not take.
const RETRY: Duration = Duration::from_millis(20);

/// Above this an event is not cast: a cast takes its whole size from the link's budget at once.
const CAST_BYTES: usize = 512 << 10;

/// The largest event over a slow link.
const LARGE_WITHIN: Duration = Duration::from_secs(30);

impl State {
    /// A client has come to another gateway: it is told again how its cells have ended.
    pub(super) fn tell_again(&mut self, connection: u64, gateway: &NodeName) {
        for reply in self.cells.follow(connection, gateway) {
            let (header, content) = (self.header("status"), json!({"execution_state": "idle"}));
            let message = JupyterMessage::build(&header, reply.parent_header.clone(), &content);
            let origin = Origin {
                gateway: gateway.clone(),
                connection,
            };
            self.reply(Channel::Shell, reply);
            let cell = None;
            let idle = EventBody::Missed { origin, cell, message };
            self.outbox.publish_to(now_us(), gateway, idle);
        }
    }

    /// Hands numbered events to the mesh, in order; what it will not take now is tried again.
    pub(super) fn flush(&mut self) {
        let mesh = self.arguments.services.host.mesh.clone();
        for gateway in self.outbox.gateways() {
            while !self.large.contains(&gateway)
                && let Some((cursor, body)) = self.outbox.pending(&gateway)
            {
                let event = to_bytes(&KernelEvent {
                    kernel: self.arguments.identity.kernel,
                    host: mesh.local().clone(),
                    cursor,
                    body,
                });
                if event.len() > CAST_BYTES {
                    self.send_large(gateway.clone(), cursor, event);
                } else if mesh.cast(&gateway, GATEWAY_PATH, event).is_ok() {
                    self.outbox.sent(&gateway, cursor);
                } else {
                    self.myself.send_after(RETRY, || Message::Tick);
                    break;
                }
            }
        }
    }

    /// A large event goes as a call, which the mesh cuts in pieces; what follows waits for it.
    fn send_large(&mut self, gateway: NodeName, cursor: Cursor, event: Bytes) {
        self.large.insert(gateway.clone());
        let (mesh, myself) = (self.arguments.services.host.mesh.clone(), self.myself.clone());
        self.myself.spawn_task(async move {
            let sent = mesh.call(&gateway, GATEWAY_PATH, event, LARGE_WITHIN).await.map(drop);
            let _ = myself.cast(Message::LargeSent { gateway, cursor, sent });
        });
    }

    pub(super) fn large_sent(&mut self, gateway: &NodeName, cursor: Cursor, sent: &Result<(), nbos_mesh::Error>) {
        self.large.remove(gateway);
        match sent {
            Ok(()) => self.outbox.sent(gateway, cursor),
            // Nothing will ever carry it.
            Err(nbos_mesh::Error::TooLarge { .. }) => {
                self.outbox.sent(gateway, cursor);
                let gap = EventBody::Gap { upto: cursor.number };
                self.outbox.publish_to(now_us(), gateway, gap);
            }
            Err(_) => {}
        }
    }
}
