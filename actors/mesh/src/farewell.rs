//! The news that a node's process has ended, for peers on other machines, which cannot see that.
//!
//! A node gives its guard the message in advance, and the guard sends it when the node and its Python processes are gone. The message is
//! signed and names one incarnation. Only a holder of the mesh secret can make the message, and once sent it stays true.

use std::fmt;
use std::io::Write;
use std::net::{TcpStream, ToSocketAddrs};
use std::str::FromStr;
use std::time::Duration;

use subtle::ConstantTimeEq;
use tokio::io::AsyncReadExt;

use crate::handshake::Error;
use crate::{Address, Incarnation, Secret};

/// Neither a hello nor a TLS record begins with this byte.
pub(crate) const MARK: u8 = 0xfe;
/// The mark, the incarnation and the signature.
const LENGTH: usize = 1 + 8 + 32;
/// A peer that is not reached in this time treats the node as silent.
const SEND_WITHIN: Duration = Duration::from_secs(1);

/// The message and the peers that are to get it. Its text form is one line, which is a secret while the node runs.
#[derive(Clone, PartialEq, Eq)]
pub struct Farewell {
    message: Vec<u8>,
    peers: Vec<Address>,
}

impl Farewell {
    pub(crate) fn new(secret: &Secret, incarnation: Incarnation, peers: Vec<Address>) -> Self {
        let message = message(secret, incarnation);
        Self { message, peers }
    }

    /// Tells all peers at once. Blocks for about a second at most, and for as long as a name takes to look up.
    pub fn send(&self) {
        let tell = |peer: &Address| {
            let mut found = peer.to_string().to_socket_addrs().ok()?;
            let mut stream = found.find_map(|address| TcpStream::connect_timeout(&address, SEND_WITHIN).ok())?;
            stream.write_all(&self.message).ok()
        };
        std::thread::scope(|scope| {
            for peer in &self.peers {
                // A peer that misses it waits for the node as for any silent one.
                let _ = std::thread::Builder::new().spawn_scoped(scope, move || tell(peer));
            }
        });
    }
}

/// Reads the message from a connection that begins with [`MARK`]. The caller sets the deadline.
pub(crate) async fn receive(secrets: &[Secret], stream: &mut tokio::net::TcpStream) -> Result<Incarnation, Error> {
    let mut theirs = [0; LENGTH];
    stream.read_exact(&mut theirs).await?;
    let mut number = [0; 8];
    number.copy_from_slice(&theirs[1..9]);
    let incarnation = Incarnation(u64::from_le_bytes(number));
    let has_signed = |secret| bool::from(message(secret, incarnation).ct_eq(&theirs));
    if secrets.iter().any(has_signed) {
        Ok(incarnation)
    } else {
        Err(Error::Garbage)
    }
}

fn message(secret: &Secret, incarnation: Incarnation) -> Vec<u8> {
    let number = incarnation.0.to_le_bytes();
    let signature = secret.sign("nbos mesh farewell", &[&number]);
    [&[MARK][..], &number, &signature].concat()
}

impl fmt::Display for Farewell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.message.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
        self.peers.iter().try_for_each(|peer| write!(f, " {peer}"))
    }
}

impl FromStr for Farewell {
    type Err = ();

    fn from_str(line: &str) -> Result<Self, ()> {
        let mut words = line.split(' ');
        let hex = words.next().ok_or(())?;
        let byte = |at: usize| u8::from_str_radix(hex.get(2 * at..2 * at + 2)?, 16).ok();
        Ok(Self {
            message: (0..LENGTH).map(byte).collect::<Option<_>>().ok_or(())?,
            peers: words.map(str::parse).collect::<Result<_, _>>().map_err(drop)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_node_with_the_secret_is_believed() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let ours = Secret::new(b"ours".to_vec());
        for (secret, heard) in [(&ours, Some(Incarnation(7))), (&Secret::new(b"other".to_vec()), None)] {
            let line = Farewell::new(secret, Incarnation(7), vec![listener.local_addr().unwrap().into()]).to_string();
            line.parse::<Farewell>().unwrap().send();
            let (mut stream, _) = listener.accept().await.unwrap();
            assert_eq!(receive(std::slice::from_ref(&ours), &mut stream).await.ok(), heard);
        }
    }
}
