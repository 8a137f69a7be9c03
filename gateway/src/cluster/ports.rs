//! Connections to the ports of a kernel, on whichever of its hosts a server listens.

use std::io;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use nbos_control::KernelRecord;
use nbos_mesh::Duplex;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{KernelPort, NodeName, PortReply};
use nbos_web::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::Cluster;

/// Longer than a host itself waits.
const OPEN_WITHIN: Duration = Duration::from_secs(15);

/// Handshakes under way. A page asks for many files at once, and a mesh port turns away more than `max_unauthenticated`.
static DIALS: Semaphore = Semaphore::const_new(16);

impl Cluster {
    /// The executor's server comes first: another host may still have one from before the session moved.
    pub(crate) async fn connect(&self, record: &KernelRecord, port: u16) -> Result<Box<dyn Duplex>, Error> {
        let asked = KernelPort::new(record.id, port);
        let hosts = record.placements().map(|placement| &placement.host);
        let mut answers: FuturesUnordered<_> = hosts
            .filter(|host| self.is_up(host))
            .map(|host| async move { (host, timeout(OPEN_WITHIN, self.open(host, asked)).await) })
            .collect();
        let (mut found, mut trouble) = (None, None);
        while let Some((host, answer)) = answers.next().await {
            match answer.unwrap_or_else(|late| Err(late.into())) {
                Ok((PortReply::OfExecutor, tunnel)) => return Ok(tunnel),
                Ok((PortReply::OfStandby, tunnel)) => found = Some(tunnel),
                Ok((PortReply::Full, _)) => trouble = Some(format!("the kernel has too many connections on {host}")),
                Ok(_) => {}
                Err(error) => trouble = Some(format!("{host} does not answer: {error}")),
            }
        }
        found.ok_or_else(|| {
            Error::Refused(match trouble {
                Some(why) => ErrorCode::AppSilent.refusal(why),
                None => ErrorCode::NoApp.refusal(format!("no process of this kernel listens on port {port}")),
            })
        })
    }

    async fn open(&self, host: &NodeName, asked: KernelPort) -> io::Result<(PortReply, Box<dyn Duplex>)> {
        let turn = DIALS.acquire().await;
        let mut tunnel = self.mesh.tunnel(host).await?;
        drop(turn);
        tunnel.write_all(&asked.to_bytes()).await?;
        tunnel.flush().await?;
        let reply = PortReply::from_byte(tunnel.read_u8().await?).ok_or(io::ErrorKind::InvalidData)?;
        Ok((reply, tunnel))
    }
}
