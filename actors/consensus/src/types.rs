//! The types that openraft is given. None of them is public: no openraft type leaves the crate.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use nbos_mesh::NodeName;
use openraft::alias;
use serde::{Deserialize, Serialize};

use crate::id::ReplicaId;

openraft::declare_raft_types!(
    /// The leader id is openraft's default ("advanced"): two candidates of one term do not split the vote, because the greater id wins.
    pub(crate) Types:
        D = Command,
        R = Answer,
        NodeId = u64,
        Node = Home,
);

pub(crate) type LogId = alias::LogIdOf<Types>;
pub(crate) type Entry = alias::EntryOf<Types>;
pub(crate) type Payload = alias::PayloadOf<Types>;
pub(crate) type Vote = alias::VoteOf<Types>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<Types>;
pub(crate) type Snapshot = alias::SnapshotOf<Types, Bytes>;
pub(crate) type Membership = openraft::Membership<u64, Home>;
pub(crate) type Voters = BTreeMap<ReplicaId, NodeName>;

/// An opaque command of the application's state machine.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Command(pub(crate) Bytes);

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command of {} bytes", self.0.len())
    }
}

/// What the state machine answered to a command; empty for entries that are not commands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Answer(pub(crate) Bytes);

/// The node that holds a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Home(pub(crate) String);

pub(crate) fn voters_of(membership: &Membership) -> Voters {
    let voters = membership.voter_ids().filter_map(|id| {
        let home = membership.get_node(&id)?;
        Some((ReplicaId(id), NodeName::from(home.0.as_str())))
    });
    voters.collect()
}
