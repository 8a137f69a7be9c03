//! Carries messages between the local sockets and the kernel's WebSocket.

use std::time::Duration;

use bytes::Bytes;
use nbos_protocol::JupyterMessage;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use zeromq::{SocketRecv, SocketSend};

use super::pending::PendingRequests;
use super::sockets::{Received, Sockets};
use crate::client::{Channel, Client, Error, Framing, KernelConnection, Message};

const RETRY_AFTER: Duration = Duration::from_millis(500);
/// A cluster that was stopped for the night keeps its sessions, so the local kernel waits for it.
const GIVE_UP_AFTER: Duration = Duration::from_secs(24 * 60 * 60);

pub(super) struct Relay<'a> {
    client: &'a Client,
    kernel: &'a str,
    connection: KernelConnection,
    sockets: Sockets,
    pending: PendingRequests,
}

/// Whether the local kernel goes on.
enum Next {
    Go,
    ShutDown,
}

impl<'a> Relay<'a> {
    pub(super) async fn open(client: &'a Client, kernel: &'a str, sockets: Sockets) -> Result<Self, Error> {
        Ok(Self {
            client,
            kernel,
            connection: client.connect(kernel, Framing::V1).await?,
            sockets,
            pending: PendingRequests::default(),
        })
    }

    /// Returns when a client asks for the kernel's end.
    pub(super) async fn run(&mut self) -> Result<(), Error> {
        loop {
            let (channel, frames) = tokio::select! {
                frames = self.sockets.shell.recv() => (Channel::Shell, frames),
                frames = self.sockets.control.recv() => (Channel::Control, frames),
                frames = self.sockets.stdin.recv() => (Channel::Stdin, frames),
                message = self.connection.recv() => {
                    match message {
                        Ok(message) => self.deliver(message).await,
                        Err(Error::Malformed(why)) => tracing::warn!(why, "message of the gateway dropped"),
                        Err(error) => self.reconnect(error).await?,
                    }
                    continue;
                }
            };
            let received = match frames {
                Ok(frames) => self.sockets.read(frames),
                Err(error) => {
                    tracing::warn!(%error, channel = channel.name(), "message dropped");
                    None
                }
            };
            if let Some(received) = received
                && let Next::ShutDown = self.forward(channel, received).await?
            {
                return Ok(());
            }
        }
    }

    async fn forward(&mut self, channel: Channel, received: Received) -> Result<Next, Error> {
        let Received { way_back, message } = received;
        let request = match parsed(channel, &message) {
            Ok(request) => request,
            Err(error) => {
                tracing::warn!(%error, channel = channel.name(), "message dropped");
                return Ok(Next::Go);
            }
        };
        if request.msg_type() == "shutdown_request" {
            // The cluster's kernel is deleted by the caller. A restart makes a new process, and with it an empty kernel.
            let reply =
                json!({"status": "ok", "restart": request.content.get("restart").unwrap_or(&Value::Bool(false))});
            let reply = Message {
                parent_header: request.header,
                ..Message::request(channel, "shutdown_reply", self.connection.session(), None, reply)
            };
            self.reply(&way_back, &reply).await;
            return Ok(Next::ShutDown);
        }
        // Remembered first: what a lost connection swallowed is sent by the next one.
        self.pending.sent(way_back, request.clone());
        if let Err(error) = self.connection.send(&request).await {
            self.reconnect(error).await?;
        }
        Ok(Next::Go)
    }

    async fn deliver(&mut self, message: Message) {
        let way_back = match message.channel {
            Channel::Iopub => {
                let topic = format!("kernel.{}.{}", self.kernel, message.msg_type());
                return self.sockets.publish(&topic, &raw(&message)).await;
            }
            Channel::Stdin => self.pending.way_back(message.parent_id()).map(<[Bytes]>::to_vec),
            Channel::Shell | Channel::Control => self.pending.settle(message.parent_id()),
        };
        // A reply that came before the connection was lost comes again after it.
        if let Some(way_back) = way_back {
            self.reply(&way_back, &message).await;
        }
    }

    async fn reply(&mut self, way_back: &[Bytes], message: &Message) {
        let frames = self.sockets.frames(way_back, &raw(message));
        let socket = match message.channel {
            Channel::Control => &mut self.sockets.control,
            Channel::Stdin => &mut self.sockets.stdin,
            Channel::Shell | Channel::Iopub => &mut self.sockets.shell,
        };
        if let Err(error) = socket.send(frames).await {
            tracing::warn!(%error, "the client of a reply has left");
        }
    }

    /// Goes on through any gateway, however long the cluster takes, as long as it knows the kernel.
    async fn reconnect(&mut self, lost: Error) -> Result<(), Error> {
        let since = Instant::now();
        tracing::warn!(error = %lost, "waiting for the cluster");
        let session = self.connection.session().to_owned();
        loop {
            match self.again(&session).await {
                Ok(()) => return Ok(()),
                Err(error) if error.status() == Some(404) || since.elapsed() >= GIVE_UP_AFTER => return Err(error),
                Err(_) => sleep(RETRY_AFTER).await,
            }
        }
    }

    async fn again(&mut self, session: &str) -> Result<(), Error> {
        self.connection = self.client.connect_as(self.kernel, Framing::V1, session).await?;
        for request in self.pending.repeatable() {
            self.connection.send(&request).await?;
        }
        Ok(())
    }
}

fn parsed(channel: Channel, message: &JupyterMessage) -> Result<Message, serde_json::Error> {
    Ok(Message {
        channel,
        header: serde_json::from_slice(&message.header)?,
        parent_header: serde_json::from_slice(&message.parent_header)?,
        metadata: serde_json::from_slice(&message.metadata)?,
        content: serde_json::from_slice(&message.content)?,
        buffers: message.buffers.clone(),
    })
}

fn raw(message: &Message) -> JupyterMessage {
    JupyterMessage {
        header: message.header.to_string().into(),
        parent_header: message.parent_header.to_string().into(),
        metadata: message.metadata.to_string().into(),
        content: message.content.to_string().into(),
        buffers: message.buffers.clone(),
    }
}
