//! Sockets of the mesh, plain or with TLS, and their settings.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use ractor_cluster::{BoxRead, BoxWrite};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio_rustls::{client, server};

use crate::Address;

/// How long data may stay unacknowledged before the system ends the connection; Linux's default is 15 minutes. Below the default
/// `down_after_ms`, so that a link whose packets vanish is dialed again before the peer counts as down.
const USER_TIMEOUT: Duration = Duration::from_secs(4);
/// The system probes an idle connection after this time. Heartbeats usually notice a lost peer first.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// Longest wait for a TCP connect: ten times a slow round trip.
const CONNECT_DEADLINE: Duration = Duration::from_secs(1);
/// Longest wait for a name. A resolver asks its second server after five seconds.
const LOOKUP_DEADLINE: Duration = Duration::from_secs(12);

/// Binds the mesh port. An address that a killed process has just left can be taken at once.
pub(crate) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let domain = socket2::Domain::for_address(address);
    let socket = socket2::Socket::new(domain, socket2::Type::STREAM, Some(socket2::Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(256)?;
    TcpListener::from_std(socket.into())
}

/// Opens a connection to a peer. A name is looked up anew, and its addresses are tried in turn.
pub(crate) async fn connect(address: &Address) -> io::Result<TcpStream> {
    let found = tokio::time::timeout(LOOKUP_DEADLINE, lookup_host(address.to_string())).await??;
    let mut failure = io::Error::from(io::ErrorKind::NotFound);
    for address in found {
        match tokio::time::timeout(CONNECT_DEADLINE, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => failure = error,
            Err(late) => failure = late.into(),
        }
    }
    Err(failure)
}

/// Sets the options of every mesh connection.
pub(crate) fn tune(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    socket.set_tcp_user_timeout(Some(USER_TIMEOUT))?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE / 5))
}

/// A connection, encrypted or not.
pub(crate) enum Socket {
    Plain(TcpStream),
    Server(Box<server::TlsStream<TcpStream>>),
    Client(Box<client::TlsStream<TcpStream>>),
}

/// Both directions of a connection.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Duplex for S {}

impl Socket {
    /// The stream, for the handshake.
    pub(crate) fn duplex(&mut self) -> &mut dyn Duplex {
        match self {
            Self::Plain(stream) => stream,
            Self::Server(stream) => stream,
            Self::Client(stream) => stream,
        }
    }

    /// Changes how long data may stay unacknowledged.
    pub(crate) fn be_patient(&self, patience: Duration) -> io::Result<()> {
        let stream = match self {
            Self::Plain(stream) => stream,
            Self::Server(stream) => stream.get_ref().0,
            Self::Client(stream) => stream.get_ref().0,
        };
        SockRef::from(stream).set_tcp_user_timeout(Some(patience))
    }

    /// The stream, for callers that only need a byte stream.
    pub(crate) fn boxed(self) -> Box<dyn Duplex> {
        match self {
            Self::Plain(stream) => Box::new(stream),
            Self::Server(stream) => stream,
            Self::Client(stream) => stream,
        }
    }

    /// Bytes that only the two ends of this very connection know. They tie the proofs to the TLS session. Empty without TLS.
    pub(crate) fn binding(&self) -> io::Result<Vec<u8>> {
        let label = b"EXPORTER-nbos-mesh";
        let exported = match self {
            Self::Plain(_) => return Ok(Vec::new()),
            Self::Server(stream) => stream.get_ref().1.export_keying_material([0; 32], label, None),
            Self::Client(stream) => stream.get_ref().1.export_keying_material([0; 32], label, None),
        };
        exported.map(|bytes| bytes.to_vec()).map_err(io::Error::other)
    }

    /// The two halves of the stream, for the session.
    pub(crate) fn split(self) -> (BoxRead, BoxWrite) {
        match self {
            Self::Plain(stream) => {
                let (reader, writer) = stream.into_split();
                (Box::new(reader), Box::new(writer))
            }
            Self::Server(_) | Self::Client(_) => {
                let (reader, writer) = tokio::io::split(self.boxed());
                (Box::new(reader), Box::new(writer))
            }
        }
    }
}
