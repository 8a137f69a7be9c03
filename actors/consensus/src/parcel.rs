//! Answers that may be too large for one message, such as a group's whole state for a node that follows it without a replica.
//!
//! The answering node keeps the bytes and sends a [`Parcel`] in their place. The asking node then fetches them piece by piece.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use nbos_mesh::{Mesh, NodeName, codec};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::group::Group;
use crate::id::{GroupId, ReplicaId};
use crate::mesh::MeshTransport;
use crate::transport::Transport;
use crate::wire::{Ask, Reply, RpcEnvelope};

/// A piece fits into one envelope of the mesh.
const PIECE_BYTES: usize = 768 << 10;
/// Longest wait for one piece. A parcel of which no piece is fetched for this long is given up.
const PIECE_WITHIN: Duration = Duration::from_secs(10);
/// Most parcels that a replica keeps at once.
const AT_ONCE: usize = 8;

/// Stands for an answer that waits on the node that sent this.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Parcel {
    group: GroupId,
    replica: ReplicaId,
    number: u64,
    size: usize,
}

/// The answers that wait, each with the time of its last use.
#[derive(Default)]
pub(crate) struct Parcels(Mutex<BTreeMap<u64, (Bytes, Instant)>>);

impl Group {
    /// Encodes an answer of any size. In the place of a large one it encodes what `instead` makes of its parcel; that gets none while too
    /// many parcels wait.
    pub fn pack<T: Serialize>(&self, answer: &T, instead: impl FnOnce(Option<Parcel>) -> T) -> Bytes {
        self.replica.parcels.expire();
        let bytes = codec::to_bytes(answer);
        let size = bytes.len();
        if size <= codec::ALWAYS_READABLE {
            return bytes;
        }
        let parcel = self.replica.parcels.keep(bytes).map(|number| Parcel {
            group: self.id().clone(),
            replica: self.replica(),
            number,
            size,
        });
        codec::to_bytes(&instead(parcel))
    }
}

impl Parcel {
    /// Fetches the answer from the node that sent this.
    ///
    /// # Errors
    /// When a piece does not come; the question has to be asked again.
    pub async fn fetch<T: DeserializeOwned>(&self, mesh: &Mesh, node: &NodeName) -> Result<T, String> {
        self.fetch_over(&MeshTransport { mesh: mesh.clone() }, node).await
    }

    pub(crate) async fn fetch_over<T: DeserializeOwned>(
        &self,
        transport: &dyn Transport,
        node: &NodeName,
    ) -> Result<T, String> {
        let mut bytes = Vec::new();
        while bytes.len() < self.size {
            let envelope = RpcEnvelope {
                group: self.group.clone(),
                to: self.replica,
                from: ReplicaId(crate::founding::NO_REPLICA),
                ask: Ask::Parcel {
                    number: self.number,
                    at: bytes.len(),
                },
            };
            let answer = transport.call(node, codec::to_bytes(&envelope), PIECE_WITHIN).await;
            match codec::decode(&answer.map_err(|error| error.to_string())?) {
                Ok(Reply::Parcel(piece)) if !piece.is_empty() => bytes.extend_from_slice(&piece),
                _ => return Err(format!("{node} does not have the rest of its answer any more")),
            }
        }
        codec::decode_any_size(&bytes).map_err(|error| error.to_string())
    }
}

impl Parcels {
    fn keep(&self, bytes: Bytes) -> Option<u64> {
        // The checksum and the size name the parcel, so that nodes that ask for the same state share one.
        let number = u64::from(crc32c::crc32c(&bytes)) << 32 | bytes.len() as u64 & u64::from(u32::MAX);
        let mut waiting = self.0.lock();
        if waiting.len() >= AT_ONCE && !waiting.contains_key(&number) {
            return None;
        }
        waiting.insert(number, (bytes, Instant::now()));
        Some(number)
    }

    /// The piece is empty when the parcel is gone.
    pub(crate) fn piece(&self, number: u64, at: usize) -> Bytes {
        let mut waiting = self.0.lock();
        let Some((bytes, used)) = waiting.get_mut(&number) else {
            return Bytes::new();
        };
        *used = Instant::now();
        bytes.slice(at.min(bytes.len())..at.saturating_add(PIECE_BYTES).min(bytes.len()))
    }

    /// The sender frees a parcel that its receiver has stopped fetching, because that may be gone.
    fn expire(&self) {
        self.0.lock().retain(|_, (_, used)| used.elapsed() < PIECE_WITHIN);
    }
}
