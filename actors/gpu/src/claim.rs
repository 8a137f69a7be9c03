//! Keeps a second node of this machine from lending a GPU that one lends already, also a node of another cluster.
//!
//! A node binds a Unix socket in Linux's abstract namespace for each real device, named by its uuid. The system frees the name when the
//! process ends, so no file can be left over.

use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::{Duration, Instant};

use nbos_protocol::Refusal;
use nbos_protocol::internal::ErrorCode;

use crate::Gpus;

/// A node that was killed lets go of its names a moment after it has let go of its directory.
const FREED_WITHIN: Duration = Duration::from_secs(2);
const TRY_EVERY: Duration = Duration::from_millis(50);

/// The right of this process to lend its real GPUs. It lasts as long as this value.
#[derive(Debug)]
pub struct Claim {
    _names: Vec<UnixDatagram>,
}

impl Claim {
    /// # Errors
    /// `NB0718` when another process has claimed one of the devices.
    pub async fn of(gpus: &Gpus) -> Result<Self, Refusal> {
        let until = Instant::now() + FREED_WITHIN;
        let mut names = Vec::new();
        for uuid in gpus.real_uuids() {
            let bind = || UnixDatagram::bind_addr(&name_of(uuid)?);
            loop {
                match bind() {
                    Ok(name) => names.push(name),
                    Err(error) if error.kind() != ErrorKind::AddrInUse => {
                        tracing::warn!(%error, uuid, "gpu not claimed")
                    }
                    Err(_) if Instant::now() >= until => return Err(lent_twice(uuid, "another node of this machine")),
                    Err(_) => {
                        tokio::time::sleep(TRY_EVERY).await;
                        continue;
                    }
                }
                break;
            }
        }
        Ok(Self { _names: names })
    }
}

/// Whether a node lends this GPU. The name is not bound for the test, because that could keep a node from starting.
pub(crate) fn is_claimed(uuid: &str) -> bool {
    name_of(uuid)
        .and_then(|name| UnixDatagram::unbound()?.connect_addr(&name))
        .is_ok()
}

fn name_of(uuid: &str) -> std::io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("nbos-gpu-{uuid}"))
}

/// Why a node does not start when `lender` lends one of its GPUs.
pub fn lent_twice(uuid: &str, lender: &str) -> Refusal {
    let message = format!(
        "{lender} lends {uuid} already: run one node with `nvml = true` on a machine, or give each its own GPUs with CUDA_VISIBLE_DEVICES"
    );
    ErrorCode::GpuLentTwice.refusal(message)
}
