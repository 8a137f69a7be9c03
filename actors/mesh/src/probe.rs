//! `GET /healthz` and `GET /readyz` on the mesh port, which is the one port that every node has.

use std::time::Duration;

use tokio::io::{self, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::Mesh;
use crate::shared::Shared;

/// The first byte of a probe's request.
pub(crate) const MARK: u8 = b'G';

/// The most bytes of a probe's request that are read.
const MAX_REQUEST: usize = 2_048;

/// The pause between two looks at a request that comes in pieces.
const PAUSE: Duration = Duration::from_millis(5);

/// Whether a node can do its work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Readiness {
    #[default]
    Starting,
    Ready,
    /// The node was ready, and does not reach a majority of the control nodes now.
    CutOff,
    Stopping,
}

impl Readiness {
    /// The HTTP status and the text of the answer to a probe's path and query. None for any other address.
    pub fn answer(self, path: &str, query: &str) -> Option<(u16, &'static str)> {
        match (path, self) {
            ("/healthz", _) | ("/readyz", Self::Ready) => Some((200, "ok\n")),
            ("/readyz", Self::CutOff) if query == "exclude=majority" => Some((200, "ok\n")),
            ("/readyz", _) => Some((503, "not ready\n")),
            _ => None,
        }
    }
}

impl Mesh {
    pub fn readiness(&self) -> Readiness {
        *self.0.readiness.lock()
    }

    /// Sets the answer that probes get from now on.
    pub fn set_readiness(&self, readiness: Readiness) {
        *self.0.readiness.lock() = readiness;
    }
}

/// Answers a probe. False for any other request, of which nothing has been read then.
pub(crate) async fn answer(shared: &Shared, stream: &mut TcpStream) -> io::Result<bool> {
    let mut head = vec![0; MAX_REQUEST];
    let length = loop {
        let length = stream.peek(&mut head).await?;
        let seen = &head[..length];
        if !b"GET /".starts_with(&seen[..length.min(5)]) {
            return Ok(false);
        }
        if length == MAX_REQUEST || seen.windows(3).any(|end| end == b"\n\r\n") {
            break length;
        }
        tokio::time::sleep(PAUSE).await;
    };
    let request = String::from_utf8_lossy(&head[..length]);
    let target = request.split(' ').nth(1).unwrap_or_default();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let readiness = *shared.readiness.lock();
    let Some((status, text)) = readiness.answer(path, query) else {
        return Ok(false);
    };
    // A socket that is closed with unread bytes resets the connection, and the answer would be lost.
    stream.read_exact(&mut head[..length]).await?;
    let answer = format!(
        "HTTP/1.1 {status} \r\ncontent-type: text/plain\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{text}",
        text.len()
    );
    stream.write_all(answer.as_bytes()).await?;
    Ok(true)
}
