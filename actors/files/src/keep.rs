//! Keeps the content of every file on three hosts.

use std::collections::BTreeSet;

use nbos_mesh::NodeName;
use nbos_objects::BlobId;

use crate::files::{FETCH_WITHIN, Files, blocking};

/// Hosts that keep the content of a file, besides those that have used it.
const COPIES: usize = 3;

/// Chunks fetched in one go, 64 MiB.
const CHUNKS_AT_ONCE: usize = 16;

impl Files {
    /// Brings here what this host is to keep: every chunk is on three hosts, whichever hosts come and go.
    pub async fn keep(&self) {
        self.clear_shelves().await;
        self.keep_among((self.0.hosts)()).await;
    }

    /// Brings here what this host is to keep when another one has left. True when it has all of that.
    pub async fn keep_without(&self, leaving: &NodeName) -> bool {
        let mut hosts = (self.0.hosts)();
        hosts.retain(|host| host != leaving);
        self.keep_among(hosts).await
    }

    async fn keep_among(&self, hosts: Vec<NodeName>) -> bool {
        let (files, mut has_all) = (self.clone(), true);
        let missing = blocking(move || {
            let local = files.0.mesh.local();
            let kept = files.chunks().into_iter().filter(|chunk| keeps(local, &hosts, chunk));
            files.0.objects.missing(&kept.collect::<BTreeSet<_>>())
        });
        for chunks in missing.await.chunks(CHUNKS_AT_ONCE) {
            let peers = self.peers();
            let fetched = self.0.objects.fetch(chunks, &peers, FETCH_WITHIN, |_| ());
            if let Err(error) = fetched.await {
                tracing::info!(%error, "content of files is not kept here yet");
                has_all = false;
            }
        }
        has_all
    }
}

/// Whether a chunk is this host's to keep, of all that there are. Another host that comes or goes changes that for few chunks.
fn keeps(host: &NodeName, hosts: &[NodeName], chunk: &BlobId) -> bool {
    let weight = |host: &NodeName| BlobId::of(format!("{host} {chunk}").as_bytes());
    let own = weight(host);
    hosts.iter().filter(|other| weight(other) > own).count() < COPIES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_hosts_keep_a_chunk_and_few_chunks_move_with_a_host() {
        let all: Vec<NodeName> = ["h1", "h2", "h3", "h4", "h5"].map(NodeName::from).into();
        let keepers = |hosts: &[NodeName], chunk: &BlobId| -> Vec<NodeName> {
            let keepers = hosts.iter().filter(|host| keeps(host, hosts, chunk));
            keepers.cloned().collect()
        };
        for number in 0..100_u8 {
            let chunk = BlobId::of(&[number]);
            let (before, after) = (keepers(&all, &chunk), keepers(&all[..4], &chunk));
            assert_eq!((before.len(), after.len()), (3, 3));
            assert!(before.iter().all(|host| *host == all[4] || after.contains(host)));
        }
    }
}
