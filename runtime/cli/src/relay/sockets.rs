//! The five sockets of a local kernel, as its connection file names them.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{JupyterMessage, Refusal};
use nbos_python::Signer;
use nbos_supervision::{ScopedTask, spawn_scoped};
use serde::Deserialize;
use zeromq::{PubSocket, RouterSocket, Socket, SocketRecv, SocketSend, ZmqMessage};

pub(super) struct Sockets {
    pub(super) shell: RouterSocket,
    pub(super) control: RouterSocket,
    pub(super) stdin: RouterSocket,
    iopub: PubSocket,
    signer: Signer,
    _heartbeat: ScopedTask,
}

/// What Jupyter's clients write; other keys are theirs.
#[derive(Deserialize)]
struct ConnectionFile {
    shell_port: u16,
    control_port: u16,
    stdin_port: u16,
    iopub_port: u16,
    hb_port: u16,
    ip: String,
    #[serde(default = "tcp")]
    transport: String,
    key: String,
    #[serde(default = "sha256")]
    signature_scheme: String,
}

fn tcp() -> String {
    "tcp".to_owned()
}

fn sha256() -> String {
    "hmac-sha256".to_owned()
}

/// What a client sent, with the frames in front of it that lead back to the client.
pub(super) struct Received {
    pub(super) way_back: Vec<Bytes>,
    pub(super) message: JupyterMessage,
}

impl ConnectionFile {
    fn read(path: &Path) -> Result<Self, Refusal> {
        let unusable = |why: String| {
            let why = format!("{} is not a connection file of Jupyter: {why}", path.display());
            ErrorCode::ConnectionFileUnusable.refusal(why)
        };
        let text = fs::read(path).map_err(|error| unusable(error.to_string()))?;
        let file: Self = serde_json::from_slice(&text).map_err(|error| unusable(error.to_string()))?;
        if file.key.is_empty() {
            return Err(unusable(
                "it has no key, so every user of this machine could run cells".into(),
            ));
        }
        if file.signature_scheme != sha256() {
            return Err(unusable(format!(
                "signatures of {} are not supported",
                file.signature_scheme
            )));
        }
        match file.transport.as_str() {
            "tcp" | "ipc" => Ok(file),
            other => Err(unusable(format!("there is no transport `{other}`"))),
        }
    }

    fn endpoint(&self, port: u16) -> String {
        let between = if self.transport == "ipc" { '-' } else { ':' };
        format!("{}://{}{between}{port}", self.transport, self.ip)
    }

    async fn bind<S: Socket>(&self, port: u16) -> Result<S, Refusal> {
        let endpoint = self.endpoint(port);
        let mut socket = S::new();
        let bound = socket.bind(&endpoint).await;
        bound
            .map_err(|why| ErrorCode::ConnectionFileUnusable.refusal(format!("cannot listen on {endpoint}: {why}")))?;
        Ok(socket)
    }
}

impl Sockets {
    pub(super) async fn bind(file: &Path) -> Result<Self, Refusal> {
        let file = ConnectionFile::read(file)?;
        Ok(Self {
            _heartbeat: spawn_scoped(beat(file.bind(file.hb_port).await?)),
            shell: file.bind(file.shell_port).await?,
            control: file.bind(file.control_port).await?,
            stdin: file.bind(file.stdin_port).await?,
            iopub: file.bind(file.iopub_port).await?,
            signer: Signer::new(&file.key),
        })
    }

    /// What a frame sequence of a client says; `None`, and a line in the log, when it is not signed with the key.
    pub(super) fn read(&self, frames: ZmqMessage) -> Option<Received> {
        let way_back = frames.iter().take_while(|frame| frame.as_ref() != Signer::DELIMITER);
        let way_back = way_back.cloned().collect();
        match self.signer.decode(frames) {
            Ok(message) => Some(Received { way_back, message }),
            Err(error) => {
                tracing::warn!(%error, "message dropped");
                None
            }
        }
    }

    /// To all clients. Those who read slowly miss some, as with every kernel.
    pub(super) async fn publish(&mut self, topic: &str, message: &JupyterMessage) {
        let frames = self.frames(&[Bytes::from(topic.to_owned())], message);
        if let Err(error) = self.iopub.send(frames).await {
            tracing::warn!(%error, "output not published");
        }
    }

    pub(super) fn frames(&self, way: &[Bytes], message: &JupyterMessage) -> ZmqMessage {
        let mut frames = self.signer.encode(message);
        way.iter().rev().for_each(|frame| frames.push_front(frame.clone()));
        frames
    }
}

/// Answers a client's heartbeat with what it sent, whatever the cluster does.
async fn beat(mut socket: RouterSocket) {
    while let Ok(sent) = socket.recv().await {
        // A client that has left needs no answer.
        let _ = socket.send(sent).await;
    }
}
