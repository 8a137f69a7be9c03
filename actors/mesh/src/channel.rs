//! Connections beside the links, for bulk bytes: they use another port, and the same handshake and TLS.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use nbos_protocol::internal::Coded;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::socket::{Duplex, Socket};
use crate::{Address, Mesh, NodeName, Peer, handshake, socket};

/// How long sent data may stay unacknowledged, or the peer's window closed, before the system ends a channel. The receiver writes to a
/// disk, which may be busy for seconds.
const PATIENCE: Duration = Duration::from_secs(15);

/// A connection whose two ends have proved to each other that they are peers.
pub struct Channel {
    /// The node at the other end.
    pub peer: Peer,
    /// The bytes, encrypted when the mesh is.
    pub stream: Box<dyn Duplex>,
}

/// Why a channel could not be made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason} ({code})")]
pub struct ChannelError {
    /// Stable code, as for links.
    pub code: nbos_protocol::Code,
    /// What went wrong.
    pub reason: String,
}

impl From<handshake::Error> for ChannelError {
    fn from(error: handshake::Error) -> Self {
        Self {
            code: error.error_code().into(),
            reason: error.to_string(),
        }
    }
}

impl Mesh {
    /// The address on which this node's mesh listens. A port for channels belongs on the same interface.
    ///
    /// # Errors
    /// None: the address is known since the start.
    pub fn address(&self) -> io::Result<SocketAddr> {
        Ok(self.0.address)
    }

    /// The address on which a peer's mesh listens. None for a peer that is known by a host name.
    pub fn address_of(&self, node: &NodeName) -> Option<SocketAddr> {
        self.0.address_of(node)?.numeric()
    }

    /// Checks that the other end of an accepted connection is a peer and has the same purpose. A stranger is told why it is refused. Takes
    /// at most twice `handshake_ms`; the caller limits how many checks run at once.
    ///
    /// # Errors
    /// With the codes of refused links, NB0202 to NB0209.
    pub async fn accept_channel(&self, stream: TcpStream, purpose: &str) -> Result<Channel, ChannelError> {
        self.channel(handshake::accept(&self.0, stream, purpose).await?)
    }

    /// Connects to a port of a peer. Takes at most `handshake_ms`, and a second for the connect.
    ///
    /// # Errors
    /// With the codes of refused links, NB0202 to NB0209.
    pub async fn dial_channel(
        &self,
        address: SocketAddr,
        to: &NodeName,
        purpose: &str,
    ) -> Result<Channel, ChannelError> {
        self.dial(&address.into(), to, purpose).await
    }

    /// As [`Self::dial_channel`], to a port on the host at which the peer's mesh is reached.
    ///
    /// # Errors
    /// With the codes of refused links, NB0202 to NB0209.
    pub async fn dial_port(&self, port: u16, to: &NodeName, purpose: &str) -> Result<Channel, ChannelError> {
        let unknown = || handshake::Error::Stranger(format!("node `{to}` is no peer any more"));
        let address = self.0.address_of(to).ok_or_else(unknown)?;
        self.dial(&address.with_port(port), to, purpose).await
    }

    async fn dial(&self, address: &Address, to: &NodeName, purpose: &str) -> Result<Channel, ChannelError> {
        let stream = socket::connect(address).await.map_err(handshake::Error::Io)?;
        self.channel(handshake::dial(&self.0, stream, to, purpose).await?)
    }

    fn channel(&self, proved: handshake::Proved) -> Result<Channel, ChannelError> {
        proved.socket.be_patient(PATIENCE).map_err(handshake::Error::Io)?;
        let stream: Box<dyn Duplex> = match proved.socket {
            Socket::Plain(stream) => Box::new(PlainChannel(stream, self.clone())),
            encrypted => encrypted.boxed(),
        };
        let peer = proved.peer;
        Ok(Channel { peer, stream })
    }
}

/// A channel without TLS. It breaks when the cluster begins to encrypt, and its user then makes another one.
struct PlainChannel(TcpStream, Mesh);

impl AsyncRead for PlainChannel {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, into)
    }
}

impl AsyncWrite for PlainChannel {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.1.0.encrypts() {
            return Poll::Ready(Err(io::Error::other(handshake::Error::Plain)));
        }
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
