//! The cluster's membership, a [`Roster`]: its id, its members and its join tokens.
//!
//! `change` decides what a request does to it, and `plan` which voters the control groups are to have. `service` answers the requests
//! on a control node, and `reconciler` changes the groups on their leader.

mod change;
pub(crate) mod open_tokens;
mod plan;
mod reconciler;
mod service;
#[cfg(test)]
mod tests;
mod token;

use std::collections::BTreeMap;
use std::sync::Arc;

use nbos_consensus::ReplicaId;
use nbos_mesh::{Address, NodeName};
use nbos_protocol::Refusal;
use nbos_protocol::internal::ErrorCode;
use serde::{Deserialize, Serialize};

pub use self::change::{Applicant, MemberChange};
pub use self::service::{MemberService, PEER_PATH, PeerRequest};
use self::token::JoinToken;
pub use self::token::{JoinKey, JoinProof};
use crate::state::{ControlState, Outcome, refused};

/// Names of removed nodes that are remembered.
const MAX_REMOVED: usize = 500;

/// The members of a cluster. Hosts that scaling ordered are not among them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Roster {
    /// The cluster's id, which is made when the cluster is founded.
    pub id: String,
    /// Each change raises it by one.
    pub revision: u64,
    pub members: BTreeMap<NodeName, Member>,
    /// Removed nodes, the oldest first. They stay outside even where a `cluster.toml` still lists them.
    pub removed: Vec<NodeName>,
    /// Whether links are encrypted. They are from the first join on.
    pub is_encrypted: bool,
    /// Whether a command has changed the control nodes. The role `control` in `cluster.toml` does not count from then on.
    pub has_new_seats: bool,
    /// The last replica id that was given to a control node.
    last_replica: u64,
    tokens: Vec<JoinToken>,
}

/// One node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Member {
    /// The address at which other nodes reach it.
    pub mesh: Address,
    /// Whether `mesh` replaces the address that a `cluster.toml` has for this name.
    pub overrides_file: bool,
    pub is_host: bool,
    pub is_gateway: bool,
    /// Only a control node has a voter id.
    pub seat: Option<Seat>,
    /// Whether it is being removed.
    pub is_leaving: bool,
    /// The [`Applicant::attempt`] with which it joined.
    attempt: Option<String>,
}

/// A control node's place in all control groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Seat {
    /// The id of its replicas. No id is used twice, so a new machine never passes for an old one that has voted.
    pub replica: u64,
    /// Whether it has become a voter of every group.
    pub votes: bool,
}

impl Member {
    /// A node without any role.
    pub fn at(mesh: Address) -> Self {
        Self {
            mesh,
            overrides_file: false,
            is_host: false,
            is_gateway: false,
            seat: None,
            is_leaving: false,
            attempt: None,
        }
    }
}

impl Roster {
    /// The first roster of a cluster, with a new id. `voters` have founded the control groups.
    pub fn founded(mut members: BTreeMap<NodeName, Member>, voters: &BTreeMap<ReplicaId, NodeName>) -> Self {
        for (&ReplicaId(replica), name) in voters {
            if let Some(member) = members.get_mut(name) {
                member.seat = Some(Seat { replica, votes: true });
            }
        }
        Self {
            id: uuid::Uuid::new_v4().to_string(),
            revision: 1,
            members,
            removed: Vec::new(),
            is_encrypted: false,
            has_new_seats: false,
            last_replica: voters.keys().map(|id| id.0).max().unwrap_or_default(),
            tokens: Vec::new(),
        }
    }

    pub fn from_json(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("invariant: texts and numbers are JSON")
    }

    /// The control nodes that vote.
    pub fn voters(&self) -> BTreeMap<ReplicaId, NodeName> {
        let voters = self.voter_ids().filter(|(_, seat)| seat.votes);
        voters
            .map(|(name, seat)| (ReplicaId(seat.replica), name.clone()))
            .collect()
    }

    pub fn seat_of(&self, name: &NodeName) -> Option<Seat> {
        self.members.get(name)?.seat
    }

    /// Checks that a node is still wanted.
    ///
    /// # Errors
    /// `NB0226`.
    pub fn check_not_removed(&self, name: &NodeName) -> Result<(), Refusal> {
        if self.removed.contains(name) {
            return Err(ErrorCode::NodeRemoved.refusal(format!("node {name} has been removed from the cluster")));
        }
        Ok(())
    }

    fn voter_ids(&self) -> impl Iterator<Item = (&NodeName, Seat)> {
        let members = self.members.iter();
        members.filter_map(|(name, member)| Some((name, member.seat?)))
    }

    fn forget(&mut self, name: &NodeName) {
        if let Some(member) = self.members.remove(name) {
            self.has_new_seats |= member.seat.is_some();
            if self.removed.len() == MAX_REMOVED {
                self.removed.remove(0);
            }
            self.removed.push(name.clone());
        }
    }
}

impl ControlState {
    /// None until the first leader has written it.
    #[doc(hidden)]
    pub fn membership(&self) -> Option<&Arc<Roster>> {
        Some(&self.facts.membership.as_ref()?.0)
    }

    /// Whether a member is being removed.
    pub fn is_leaving(&self, name: &NodeName) -> bool {
        let member = self.membership().and_then(|it| it.members.get(name));
        member.is_some_and(|member| member.is_leaving)
    }

    /// Whether a node has been removed from the cluster.
    pub fn has_removed(&self, name: &NodeName) -> bool {
        self.membership().is_some_and(|it| it.removed.contains(name))
    }

    /// Drops the hosts that a new membership removes, or gives the outcome of one that is not to be stored. A membership replaces only
    /// the one that it was made from, so that no change is lost when two are made at once.
    pub(crate) fn prepare_membership(&mut self, new: &Arc<Roster>) -> Option<Outcome> {
        match self.membership() {
            Some(old) if old == new => return Some(Outcome::Done),
            Some(old) if old.id != new.id || old.revision + 1 != new.revision => {
                let why = "the members have changed meanwhile".to_owned();
                return Some(refused(ErrorCode::MembersNotChanged, why));
            }
            Some(_) | None => {}
        }
        let replicas = self.replicas_by_host();
        let has_replicas = |name: &&NodeName| replicas.get(*name).is_some_and(|count| *count > 0);
        if let Some(host) = new.removed.iter().find(has_replicas) {
            return Some(refused(ErrorCode::HostHasReplicas, format!("host {host} has replicas")));
        }
        for name in &new.removed {
            self.forget_node(name);
        }
        None
    }
}
