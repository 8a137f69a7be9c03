//! Finds out which node is at the other end of a connection, before `ractor_cluster` sees a byte.
//!
//! Frames: magic `NBOS`, protocol version `u16`, length `u16` (little-endian), body. The dialer sends its hello,
//! the acceptor its own, the dialer proves that it knows the secret, then the acceptor does. A proof is an
//! HMAC-SHA256 over both hellos (with 32 random bytes each) and the TLS session if there is one, under a label that
//! names the role, so that neither proof can be reflected or replayed. While the secret is being changed, a node has
//! two: the dialer then sends a proof for each, and the acceptor answers with one that it shares. A refusal is one line of
//! text that begins with the error code.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use nbos_protocol::Levels;
use nbos_protocol::internal::{Coded, ErrorCode};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use uuid::Uuid;

use crate::clock::PeerClock;
use crate::shared::Shared;
use crate::socket::{Duplex, Socket};
use crate::{NodeName, Peer, Secret, Timing, codec, keyless, socket, tls};

const MAGIC: &[u8; 4] = b"NBOS";
/// The layout of the handshake. A new one needs a stop of all nodes, so other changes get a [`Level`](nbos_protocol::Level) instead.
const VERSION: u16 = 6;
/// The bytes of one proof.
const PROOF: usize = 32;
/// A hello with two names of the largest size is under 300 bytes.
const MAX_FRAME: usize = 512;
/// Longest refusal line. After a refusal, so much of a stranger's input is read before the connection is closed, so that the stranger can
/// read the line.
const MAX_LINE: usize = 256;
const SWALLOW: Duration = Duration::from_millis(200);
const SWALLOW_BYTES: u64 = 64 << 10;

/// The first message of each side.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub from: Peer,
    /// The node that the dialer wants to reach. The acceptor repeats the dialer's name.
    pub to: NodeName,
    /// The sender's clock in microseconds. With it, the age of a message is known from the first one on.
    pub clock: u64,
    /// The times by which the sender ends its cells.
    pub timing: Timing,
    pub levels: Levels,
    /// The id of the sender's cluster, if it knows one.
    pub cluster: Option<String>,
    pub nonce: [u8; 32],
}

/// A connection that has passed the handshake.
pub(crate) struct Proved {
    pub peer: Peer,
    /// Number of the session. Both ends know it, and it is never used again.
    pub epoch: u64,
    /// The peer's clock, seen once.
    pub clock: PeerClock,
    /// The times by which the peer ends its cells.
    pub timing: Timing,
    pub socket: Socket,
}

/// What both sides know after the exchange of hellos and proofs.
struct Outcome {
    peer: Peer,
    epoch: u64,
    clock: PeerClock,
    timing: Timing,
}

impl Outcome {
    fn on(self, socket: Socket) -> Proved {
        Proved {
            peer: self.peer,
            epoch: self.epoch,
            clock: self.clock,
            timing: self.timing,
            socket,
        }
    }
}

/// Why this node refused a connection, or the other side did.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("this is the mesh port of a cluster node, not what you were looking for")]
    Garbage,
    #[error("the cluster secret does not match")]
    WrongSecret,
    #[error("this node speaks mesh protocol version {VERSION}, not {0}")]
    Version(u16),
    #[error("the node that dials works at {theirs}, and the node that answers at {ours}")]
    Levels { ours: Levels, theirs: Levels },
    #[error("too many connections are in their handshake")]
    TooMany,
    #[error("the handshake took too long")]
    TooLate,
    #[error("{0}")]
    Stranger(String),
    #[error("the TLS handshake failed: {0}")]
    Tls(io::Error),
    #[error("the links of this cluster are encrypted")]
    Plain,
    #[error("the peer refused: {0}")]
    Refused(String),
    /// The other side closed the connection before it sent anything, as a port probe does.
    #[error("the connection was closed")]
    Closed,
    #[error("the connection failed: {0}")]
    Io(#[from] io::Error),
}

impl Coded for Error {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::Garbage => ErrorCode::MeshStrangeConnection,
            Self::WrongSecret => ErrorCode::MeshWrongSecret,
            Self::Version(_) | Self::Levels { .. } => ErrorCode::MeshVersionMismatch,
            Self::TooMany => ErrorCode::MeshTooManyHandshakes,
            Self::TooLate => ErrorCode::MeshHandshakeLate,
            Self::Stranger(_) => ErrorCode::MeshNotAPeer,
            Self::Tls(_) | Self::Plain => ErrorCode::MeshTls,
            Self::Refused(_) | Self::Closed | Self::Io(_) => ErrorCode::MeshConnectionFailed,
        }
    }
}

impl Error {
    /// The line that the other side is told, if any.
    pub(crate) fn line(&self) -> Option<String> {
        match self {
            Self::Refused(_) | Self::Closed | Self::Io(_) => None,
            // The details that rustls found are for this node's log only.
            Self::Tls(_) => Some(format!("{} this port needs TLS\n", self.error_code())),
            Self::Garbage
            | Self::WrongSecret
            | Self::Version(_)
            | Self::Levels { .. }
            | Self::Plain
            | Self::TooMany
            | Self::TooLate
            | Self::Stranger(_) => Some(format!("{} {self}\n", self.error_code())),
        }
    }
}

/// The purpose of a link between two nodes. If the two ends have different purposes, their proofs do not match.
pub(crate) const LINK: &str = "";

/// The accepting side. The caller sets the deadline and limits the handshakes under way.
pub(crate) async fn accept(shared: &Shared, mut stream: TcpStream, purpose: &str) -> Result<Proved, Error> {
    socket::tune(&stream)?;
    let mut socket = match tls_for(shared, &stream).await {
        Err(error) => {
            refuse(&mut stream, &error).await;
            return Err(error);
        }
        Ok(None) => Socket::Plain(stream),
        Ok(Some(tls)) => {
            let accepting = tls.acceptor.accept(stream).into_fallible();
            match tokio::time::timeout(shared.options.handshake(), accepting).await {
                Ok(Ok(stream)) => Socket::Server(Box::new(stream)),
                Ok(Err((error, mut stream))) => {
                    let error = Error::Tls(error);
                    refuse(&mut stream, &error).await;
                    return Err(error);
                }
                Err(_) => return Err(Error::TooLate),
            }
        }
    };
    let binding = bound(&socket, purpose)?;
    let result = tokio::time::timeout(shared.options.handshake(), accept_on(shared, socket.duplex(), &binding)).await;
    match result.unwrap_or(Err(Error::TooLate)) {
        Ok(outcome) => Ok(outcome.on(socket)),
        Err(error) => {
            refuse(socket.duplex(), &error).await;
            Err(error)
        }
    }
}

/// The TLS with which a connection is accepted. A dialer may know sooner than this node that links are encrypted.
async fn tls_for(shared: &Shared, stream: &TcpStream) -> Result<Option<tls::Context>, Error> {
    if let Some(tls) = shared.tls() {
        return Ok(Some(tls));
    }
    match first_byte(shared, stream).await? {
        keyless::TLS_MARK => Ok(Some(keyless::context().await?)),
        byte if byte == MAGIC[0] && shared.encrypts() => Err(Error::Plain),
        _ => Ok(None),
    }
}

/// The first byte of a connection, which stays to be read. Zero if the connection ends before it.
pub(crate) async fn first_byte(shared: &Shared, stream: &TcpStream) -> Result<u8, Error> {
    let mut first = [0];
    let peeked = tokio::time::timeout(shared.options.handshake(), stream.peek(&mut first)).await;
    peeked.map_err(|_| Error::TooLate)??;
    Ok(first[0])
}

/// The dialing side. It has a deadline of its own.
pub(crate) async fn dial(shared: &Shared, stream: TcpStream, to: &NodeName, purpose: &str) -> Result<Proved, Error> {
    let work = async {
        socket::tune(&stream)?;
        let tls = match shared.tls() {
            None if shared.encrypts() => Some(keyless::context().await?),
            tls => tls,
        };
        let mut socket = match tls {
            None => Socket::Plain(stream),
            Some(tls) => {
                let stream = tls
                    .connector
                    .connect(tls.server_name.clone(), stream)
                    .await
                    .map_err(Error::Tls)?;
                Socket::Client(Box::new(stream))
            }
        };
        let binding = bound(&socket, purpose)?;
        let outcome = dial_on(shared, socket.duplex(), to, &binding).await;
        // A node that was down when the cluster began to encrypt learns it here, and its next dial uses TLS.
        if matches!(&outcome, Err(Error::Refused(line)) if line.ends_with(&Error::Plain.to_string())) {
            shared.encrypts.store(true, Ordering::Relaxed);
        }
        Ok(outcome?.on(socket))
    };
    tokio::time::timeout(shared.options.handshake(), work)
        .await
        .unwrap_or(Err(Error::TooLate))
}

/// What both proofs cover besides the hellos: the TLS session and the purpose.
fn bound(socket: &Socket, purpose: &str) -> io::Result<Vec<u8>> {
    let mut binding = socket.binding()?;
    binding.extend_from_slice(purpose.as_bytes());
    Ok(binding)
}

async fn accept_on(shared: &Shared, stream: &mut dyn Duplex, binding: &[u8]) -> Result<Outcome, Error> {
    let first = read_frame(stream).await?;
    let theirs: Hello = codec::decode(&first).map_err(|_| Error::Garbage)?;
    let clock = PeerClock::seen(shared.micros(), theirs.clock);
    let second = hello(shared, &theirs.from.node)?;
    write_frame(stream, &second).await?;
    let transcript: [&[u8]; 3] = [&first, &second, binding];
    let proof = read_frame(stream).await?;
    let secret = check(&shared.secrets(), "nbos mesh dialer", &transcript, &proof)?;
    // The names are checked after the proof, so that strangers do not learn them.
    let cluster = shared.membership.lock().cluster.clone();
    if let Some((ours, other)) = cluster.zip(theirs.cluster).filter(|(ours, other)| ours != other) {
        let (code, dialer) = (ErrorCode::OtherCluster, &theirs.from.node);
        return Err(Error::Stranger(format!(
            "{code}: node `{dialer}` belongs to cluster {other}, and this node to {ours}"
        )));
    }
    if theirs.to != shared.me.node {
        return Err(Error::Stranger(format!(
            "this is node `{}`, not `{}`",
            shared.me.node, theirs.to
        )));
    }
    if theirs.from.node == shared.me.node || !shared.knows(&theirs.from.node) {
        return Err(Error::Stranger(format!(
            "node `{}` is no peer of node `{}`",
            theirs.from.node, shared.me.node
        )));
    }
    let ours = *shared.levels.lock();
    if !ours.overlap(theirs.levels) {
        let theirs = theirs.levels;
        return Err(Error::Levels { ours, theirs });
    }
    write_frame(stream, &secret.sign("nbos mesh acceptor", &transcript)).await?;
    Ok(Outcome {
        peer: theirs.from,
        epoch: epoch(&secret, &transcript),
        clock,
        timing: theirs.timing,
    })
}

async fn dial_on(shared: &Shared, stream: &mut dyn Duplex, to: &NodeName, binding: &[u8]) -> Result<Outcome, Error> {
    let first = hello(shared, to)?;
    write_frame(stream, &first).await?;
    let second = read_frame(stream).await?;
    let theirs: Hello = codec::decode(&second).map_err(|_| Error::Garbage)?;
    let clock = PeerClock::seen(shared.micros(), theirs.clock);
    let transcript: [&[u8]; 3] = [&first, &second, binding];
    let secrets = shared.secrets();
    let prove = |secret: &Secret| secret.sign("nbos mesh dialer", &transcript);
    let proofs: Vec<u8> = secrets.iter().flat_map(prove).collect();
    write_frame(stream, &proofs).await?;
    let proof = read_frame(stream).await?;
    let secret = check(&secrets, "nbos mesh acceptor", &transcript, &proof)?;
    if theirs.from.node != *to {
        return Err(Error::Stranger(format!(
            "node `{}` answered in place of `{to}`",
            theirs.from.node
        )));
    }
    Ok(Outcome {
        peer: theirs.from,
        epoch: epoch(&secret, &transcript),
        clock,
        timing: theirs.timing,
    })
}

fn hello(shared: &Shared, to: &NodeName) -> Result<Vec<u8>, Error> {
    let mut nonce = [0; 32];
    nonce[..16].copy_from_slice(Uuid::new_v4().as_bytes());
    nonce[16..].copy_from_slice(Uuid::new_v4().as_bytes());
    let hello = Hello {
        from: shared.me.clone(),
        to: to.clone(),
        clock: shared.micros(),
        timing: Timing::of(&shared.options),
        levels: *shared.levels.lock(),
        cluster: shared.membership.lock().cluster.clone(),
        nonce,
    };
    Ok(codec::encode(&hello).map_err(io::Error::other)?.to_vec())
}

/// The first of this node's secrets that the other side has proved. A side has two at most.
fn check(secrets: &[Secret], role: &str, transcript: &[&[u8]], proofs: &[u8]) -> Result<Secret, Error> {
    let is_proved = |secret: &&Secret| {
        let expected = secret.sign(role, transcript);
        let mut proofs = proofs.chunks(PROOF).take(2);
        proofs.any(|proof| bool::from(expected.ct_eq(proof)))
    };
    secrets.iter().find(is_proved).cloned().ok_or(Error::WrongSecret)
}

fn epoch(secret: &Secret, transcript: &[&[u8]]) -> u64 {
    let digest = secret.sign("nbos mesh session", transcript);
    let mut bytes = [0; 8];
    bytes.copy_from_slice(&digest[..8]);
    u64::from_le_bytes(bytes)
}

pub(crate) async fn write_frame(stream: &mut dyn Duplex, body: &[u8]) -> Result<(), Error> {
    let length = u16::try_from(body.len()).map_err(io::Error::other)?;
    let mut frame = MAGIC.to_vec();
    frame.extend_from_slice(&VERSION.to_le_bytes());
    frame.extend_from_slice(&length.to_le_bytes());
    frame.extend_from_slice(body);
    stream.write_all(&frame).await?;
    stream.flush().await?;
    Ok(())
}

pub(crate) async fn read_frame(stream: &mut dyn Duplex) -> Result<Vec<u8>, Error> {
    let mut magic = [0; 4];
    let first = stream.read(&mut magic).await?;
    if first == 0 {
        return Err(Error::Closed);
    }
    // Input that does not begin like a hello is refused at once, and not only at the deadline.
    if !MAGIC.starts_with(&magic[..first]) && !b"NB02".starts_with(&magic[..first]) {
        return Err(Error::Garbage);
    }
    stream.read_exact(&mut magic[first..]).await?;
    if magic.starts_with(b"NB02") {
        return Err(Error::Refused(read_line(stream, &magic).await?));
    }
    if magic != *MAGIC {
        return Err(Error::Garbage);
    }
    let version = stream.read_u16_le().await?;
    if version != VERSION {
        return Err(Error::Version(version));
    }
    let length = usize::from(stream.read_u16_le().await?);
    if length > MAX_FRAME {
        return Err(Error::Garbage);
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    Ok(body)
}

async fn read_line(stream: &mut dyn Duplex, start: &[u8]) -> Result<String, Error> {
    let mut line = start.to_vec();
    while line.len() < MAX_LINE {
        match stream.read_u8().await {
            Ok(b'\n') | Err(_) => break,
            Ok(byte) => line.push(byte),
        }
    }
    // The other end may be anything, so its control characters stay out of the log.
    Ok(String::from_utf8_lossy(&line)
        .chars()
        .filter(|char| !char.is_control())
        .collect())
}

/// Tells the other side why it is refused. Reads its input first, because unread input would turn the close into a reset, and the line
/// would be lost.
pub(crate) async fn refuse(stream: &mut dyn Duplex, error: &Error) {
    let Some(line) = error.line() else { return };
    let work = async {
        stream.write_all(line.as_bytes()).await?;
        stream.shutdown().await?;
        tokio::io::copy(&mut stream.take(SWALLOW_BYTES), &mut tokio::io::sink()).await
    };
    // The connection is over, whether this worked or not.
    let _ = tokio::time::timeout(SWALLOW, work).await;
}

#[cfg(test)]
#[path = "handshake_tests.rs"]
mod tests;
