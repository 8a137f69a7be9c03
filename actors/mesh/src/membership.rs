//! The cluster that a mesh belongs to. The node tells its mesh whenever that changes.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use crate::{Address, Mesh, NodeName};

/// A node's knowledge of its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Membership {
    /// The cluster's id. Two nodes with different ids refuse each other; a node that has none yet is accepted.
    pub cluster: Option<String>,
    /// The other nodes. An entry for this one is ignored.
    pub peers: BTreeMap<NodeName, Address>,
    /// The control nodes, if they are not those of the configuration.
    pub control_nodes: Option<Vec<NodeName>>,
    /// Whether links use TLS even without `[mesh.tls]`. Once on, it stays on.
    pub is_encrypted: bool,
}

impl Mesh {
    /// Replaces what this node knows of its cluster. Links that do not fit any more end or are replaced.
    pub fn set_membership(&self, mut membership: Membership) {
        membership.peers.remove(self.local());
        self.0.encrypts.fetch_or(membership.is_encrypted, Ordering::Relaxed);
        let cluster = membership.cluster.clone();
        let before = std::mem::replace(&mut *self.0.membership.lock(), membership);
        if before.cluster.is_some() && before.cluster != cluster {
            self.0.all_links_down();
        }
    }

    /// The control nodes as they are now. They are the `configured` ones until the cluster changes them.
    pub fn control_nodes(&self, configured: &[NodeName]) -> Vec<NodeName> {
        let changed = self.0.membership.lock().control_nodes.clone();
        changed.unwrap_or_else(|| configured.to_vec())
    }
}
