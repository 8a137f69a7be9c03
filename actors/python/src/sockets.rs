//! The ZeroMQ sockets of a kernel process, connected so that no message is lost.

use std::error::Error;

use bytes::Bytes;
use nbos_protocol::JupyterMessage;
use nbos_supervision::BackOff;
use serde_json::json;
use tokio::time::Instant;
use uuid::Uuid;
use zeromq::{DealerSocket, Socket, SocketOptions, SocketRecv, SocketSend, SubSocket};

use crate::connection::ConnectionFile;
use crate::wire::Signer;

/// `msg_id`s of our own questions begin with this; their answers are not for clients.
pub(crate) const NUDGE_PREFIX: &str = "nbos-nudge-";

type Broken = Box<dyn Error + Send + Sync>;

/// The sockets of a process that answers. The heartbeat is not among them, because the node watches the process itself.
#[non_exhaustive]
pub struct Sockets {
    pub(crate) shell: DealerSocket,
    pub(crate) control: DealerSocket,
    pub(crate) stdin: DealerSocket,
    pub(crate) iopub: SubSocket,
    pub(crate) signer: Signer,
}

impl Sockets {
    /// Connects, and asks with these pauses until answers come on shell and on iopub. The caller sets the deadline.
    pub async fn connect(file: &ConnectionFile, nudges: BackOff) -> Result<Self, String> {
        let connecting = async {
            let [shell, iopub, stdin, control, _heartbeat] = file.ports;
            let identity = Uuid::new_v4().simple().to_string();
            let mut sockets = Self {
                shell: dealer(file, shell, &identity).await?,
                control: dealer(file, control, &identity).await?,
                // Kernels ask for input at the identity that sent the cell.
                stdin: dealer(file, stdin, &identity).await?,
                iopub: SubSocket::new(),
                signer: Signer::new(&file.key),
            };
            sockets.iopub.connect(&file.endpoint(iopub).await?).await?;
            sockets.iopub.subscribe("").await?;
            sockets.nudge(nudges).await?;
            Ok::<_, Broken>(sockets)
        };
        let connected = connecting.await;
        connected.map_err(|error| format!("its sockets cannot be used: {error}"))
    }

    /// The subscription takes a moment to reach the process. From the first output that is heard on, none is lost.
    async fn nudge(&mut self, nudges: BackOff) -> Result<(), Broken> {
        let (mut asked, mut answered, mut heard) = (0, 0, false);
        while !heard || answered == 0 {
            asked += 1;
            self.shell.send(self.signer.encode(&question(asked))).await?;
            // The last answers are awaited for this pause only: a kernel may drop requests while it starts.
            let until = Instant::now() + nudges.pause(asked);
            while !heard || answered < asked {
                tokio::select! {
                    reply = self.shell.recv() => {
                        reply?;
                        answered += 1;
                    }
                    output = self.iopub.recv() => {
                        output?;
                        heard = true;
                    }
                    () = tokio::time::sleep_until(until) => break,
                }
            }
        }
        Ok(())
    }
}

async fn dealer(file: &ConnectionFile, port: u16, identity: &str) -> Result<DealerSocket, Broken> {
    let mut options = SocketOptions::default();
    options.peer_identity(identity.parse()?);
    let mut socket = DealerSocket::with_options(options);
    socket.connect(&file.endpoint(port).await?).await?;
    Ok(socket)
}

fn question(number: u32) -> JupyterMessage {
    own_request(&number.to_string(), "kernel_info_request", &json!({}))
}

pub(crate) fn own_request(id: &str, msg_type: &str, content: &serde_json::Value) -> JupyterMessage {
    let header = json!({
        "msg_id": format!("{NUDGE_PREFIX}{id}"), "msg_type": msg_type,
        "session": "nbos", "username": "nbos", "date": nbos_protocol::time::iso8601(0), "version": "5.4",
    });
    JupyterMessage::build(&header, Bytes::from_static(b"{}"), content)
}
