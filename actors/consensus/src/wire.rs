//! The messages between replicas. The mesh's codec encodes them.

use std::collections::BTreeMap;

use bytes::Bytes;
use nbos_mesh::NodeName;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

use crate::arrival::Piece;
use crate::id::{GroupId, ReplicaId};
use crate::recovery::Memory;
use crate::types::{LogId, Types, Vote};

/// One request, with its sender and its receiver. A node on which `to` does not run refuses it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RpcEnvelope {
    pub(crate) group: GroupId,
    pub(crate) to: ReplicaId,
    pub(crate) from: ReplicaId,
    pub(crate) ask: Ask,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Ask {
    /// `round` is the leader's; see `parking`. `confirmed` is the last entry that the receiver has confirmed to this leader.
    Append {
        round: u64,
        confirmed: Option<LogId>,
        request: AppendEntriesRequest<Types>,
    },
    Vote(VoteRequest<Types>),
    PreVote(VoteRequest<Types>),
    Transfer(TransferLeaderRequest<Types>),
    /// The last piece is answered with `Snapshot`, the others with `Noted`.
    Snapshot(Piece),
    /// Work for the leader.
    Work {
        work: Work,
        within_ms: u64,
    },
    /// Asks a follower to rest with this leader, if its log is applied up to `last`.
    Park {
        vote: Vote,
        last: LogId,
        round: u64,
    },
    /// Tells that a new group's replica has started and can vote.
    Here,
    /// Asks what the receiver remembers of this group, and tells what the sender remembers.
    Recall(Memory),
    /// Asks for the piece of a large answer that begins `at` this byte.
    Parcel {
        number: u64,
        at: usize,
    },
    /// An admin's order after the loss of the majority. The sender is no replica.
    Rescue(crate::rescue::Step),
}

/// Work that only a leader can do.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Work {
    Propose(Bytes),
    /// Asks up to which index a state machine must have applied the log to show all that is committed now.
    Barrier,
    /// Wakes a parked group.
    Wake,
    Reshape(Shape),
    Transfer {
        to: ReplicaId,
    },
}

/// The members that a group is to have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shape {
    pub voters: BTreeMap<ReplicaId, NodeName>,
    /// Members that get the log and do not vote.
    pub learners: BTreeMap<ReplicaId, NodeName>,
    pub newcomers: Newcomers,
}

/// What the leader waits for before it makes new members voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Newcomers {
    /// New members must have all but the last few entries of the log.
    CaughtUp,
    /// Nothing: these members have voted before and still have their logs.
    Known,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    Append(AppendEntriesResponse<Types>),
    Vote(VoteResponse<Types>),
    Transfer(TransferLeaderResponse<Types>),
    Snapshot(SnapshotResponse<Types>),
    Work(Outcome),
    Parked(bool),
    Noted,
    Parcel(Bytes),
    Recalled {
        memory: Memory,
        /// The voters, as the answering replica knows them.
        voters: BTreeMap<ReplicaId, NodeName>,
    },
}

/// How an attempt at some [`Work`] ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Answer(Bytes),
    Index(u64),
    Done,
    /// The asked replica does not lead and did nothing. It may know the leader.
    NotLeader(Option<(ReplicaId, NodeName)>),
    /// The work may have been done, or may still be done.
    Unknown,
    /// Nothing was done, and the same request will be refused again.
    Refused(String),
}
