//! Connections to the mesh port from machines that are no nodes yet, and want to join.
//!
//! Such a connection begins with one byte of its own, and goes on with TLS. Messages have a length of four bytes (little-endian) before them.

use std::io;
use std::net::IpAddr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use crate::handshake::Error;
use crate::shared::Shared;
use crate::socket::{self, Socket};
use crate::{Address, Mesh, keyless};

/// Neither a hello, a TLS record nor a farewell begins with this byte.
pub(crate) const MARK: u8 = 0xfd;

/// Guests that wait for the node. Further ones are turned away, and try again.
const WAITING: usize = 16;

/// One end of an encrypted connection whose other end has proved nothing yet. The caller sets all deadlines.
#[non_exhaustive]
pub struct Guest {
    socket: Socket,
    local_ip: IpAddr,
}

impl Guest {
    /// Connects to the mesh port of a node.
    pub async fn visit(address: &Address) -> io::Result<Self> {
        let (tls, mut stream) = (keyless::context().await?, socket::connect(address).await?);
        let local_ip = stream.local_addr()?.ip();
        stream.write_all(&[MARK]).await?;
        let socket = Socket::Client(Box::new(tls.connector.connect(tls.server_name, stream).await?));
        Ok(Self { socket, local_ip })
    }

    /// Bytes that only the two ends of this connection know. Proofs have to cover them.
    pub fn session(&self) -> io::Result<Vec<u8>> {
        self.socket.binding()
    }

    /// This machine's address on the way to the other end.
    pub fn local_ip(&self) -> IpAddr {
        self.local_ip
    }

    pub async fn send(&mut self, message: &[u8]) -> io::Result<()> {
        let length = u32::try_from(message.len()).map_err(io::Error::other)?;
        let stream = self.socket.duplex();
        stream.write_all(&[&length.to_le_bytes()[..], message].concat()).await?;
        stream.flush().await
    }

    /// Receives a message of at most `limit` bytes.
    pub async fn receive(&mut self, limit: usize) -> io::Result<Vec<u8>> {
        let stream = self.socket.duplex();
        let length = stream.read_u32_le().await? as usize;
        if length > limit {
            return Err(io::Error::other("the message is too large"));
        }
        let mut message = vec![0; length];
        stream.read_exact(&mut message).await?;
        Ok(message)
    }
}

impl Mesh {
    /// The guests that connect from now on. An earlier receiver gets no more.
    pub fn guests(&self) -> mpsc::Receiver<Guest> {
        let (sender, receiver) = mpsc::channel(WAITING);
        *self.0.guests.lock() = Some(sender);
        receiver
    }
}

/// Takes a connection that begins with [`MARK`]. The caller sets the deadline.
pub(crate) async fn receive(shared: &Shared, mut stream: TcpStream) -> Result<(), Error> {
    let local_ip = stream.local_addr()?.ip();
    stream.read_u8().await?;
    let tls = keyless::context().await?;
    let stream = tls.acceptor.accept(stream).await.map_err(Error::Tls)?;
    let socket = Socket::Server(Box::new(stream));
    let guests = shared.guests.lock().clone().ok_or(Error::Closed)?;
    guests.try_send(Guest { socket, local_ip }).map_err(|_| Error::TooMany)
}
