//! Connections to the mesh port that carry the bytes of one other connection, so that they hold up no link and need no further port.
//!
//! Such a connection begins with one byte of its own, and goes on with the handshake and the TLS of a link.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use crate::handshake::{self, Error, Proved};
use crate::shared::Shared;
use crate::socket::{self, Duplex};
use crate::{Mesh, NodeName};

/// Neither a hello, a TLS record, a farewell, a guest nor a probe begins with this byte.
pub(crate) const MARK: u8 = 0xfc;

const PURPOSE: &str = "tunnel";

/// Tunnels that wait for the node. Further ones are closed.
const WAITING: usize = 256;

/// Bytes on their way in a tunnel whose two ends are in one node.
const LOCAL_BYTES: usize = 64 << 10;

/// How long a tunnel's reader may take nothing before the system ends it. The reader is a browser in the end.
const PATIENCE: std::time::Duration = std::time::Duration::from_secs(120);

impl Mesh {
    /// The tunnels that nodes open to this one from now on. An earlier receiver gets no more.
    pub fn tunnels(&self) -> mpsc::Receiver<Box<dyn Duplex>> {
        let (sender, receiver) = mpsc::channel(WAITING);
        *self.0.tunnels.lock() = Some(sender);
        receiver
    }

    /// Opens a tunnel to a peer, or to this node. Takes at most `handshake_ms`, and the time of the connect.
    pub async fn tunnel(&self, to: &NodeName) -> io::Result<Box<dyn Duplex>> {
        if to == self.local() {
            let (near, far) = tokio::io::duplex(LOCAL_BYTES);
            hand_over(&self.0, Box::new(far)).map_err(io::Error::other)?;
            return Ok(Box::new(near));
        }
        let address = self.0.address_of(to).ok_or(io::ErrorKind::NotFound)?;
        let mut stream = socket::connect(&address).await?;
        stream.write_all(&[MARK]).await?;
        let proved = handshake::dial(&self.0, stream, to, PURPOSE).await;
        patient(proved.map_err(io::Error::other)?)
    }
}

/// Takes a connection that has begun with [`MARK`].
pub(crate) async fn receive(shared: &Shared, mut stream: TcpStream) -> Result<(), Error> {
    stream.read_u8().await?;
    hand_over(shared, patient(handshake::accept(shared, stream, PURPOSE).await?)?)
}

fn patient(proved: Proved) -> io::Result<Box<dyn Duplex>> {
    proved.socket.be_patient(PATIENCE)?;
    Ok(proved.socket.boxed())
}

fn hand_over(shared: &Shared, tunnel: Box<dyn Duplex>) -> Result<(), Error> {
    let tunnels = shared.tunnels.lock().clone().ok_or(Error::Closed)?;
    tunnels.try_send(tunnel).map_err(|_| Error::TooMany)
}
