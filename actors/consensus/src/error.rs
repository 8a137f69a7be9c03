//! What can go wrong, each with the code of its page in `docs/errors`.

use std::io;
use std::path::PathBuf;

use nbos_mesh::NodeName;
use nbos_protocol::Refusal;
use nbos_protocol::internal::{Coded, CodedError, ErrorCode};

use crate::id::{GroupId, ReplicaId};
use crate::types::Voters;

#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// A record of the log does not check out and it is not the torn end of the last segment.
    #[error("log segment {segment} is damaged at byte {offset}: {why}")]
    LogDamaged { segment: PathBuf, offset: u64, why: String },

    #[error("log directory {dir} cannot be opened: {why}")]
    LogUnavailable { dir: PathBuf, why: String },

    /// A write or an fsync failed. Nothing is acknowledged any more; the process has to start again.
    #[error("the log failed and accepts nothing until the process restarts: {why}")]
    LogFailed { why: String },

    #[error("no leader of group {group} answered in time")]
    NoLeader { group: GroupId },

    /// The command may or may not take effect later.
    #[error("no answer from group {group} in time, the outcome is unknown")]
    Timeout { group: GroupId },

    #[error("replica {replica} of group {group} is not a member, or does not run on this node")]
    NotMember { group: GroupId, replica: ReplicaId },

    /// The replica has lost its log, or may have lost it, and does not vote yet.
    #[error("replica {replica} of group {group} has lost its log and is getting it from the others")]
    Recovering { group: GroupId, replica: ReplicaId },

    #[error("replica {replica} of group {group} is stopped")]
    Stopped { group: GroupId, replica: ReplicaId },

    #[error("snapshot {path} is damaged: {why}")]
    SnapshotDamaged { path: PathBuf, why: String },

    /// The members are not those the caller expected, or another change is under way.
    #[error("members of group {group} were not changed: {why}")]
    MembersChanged { group: GroupId, why: String },

    #[error("`{name}` is not a group name: 1 to 64 characters of a-z, A-Z, 0-9, - and _")]
    BadGroupId { name: String },

    #[error("a command of {size} bytes is above the limit of {limit}")]
    TooLarge { size: usize, limit: usize },

    #[error("a replica of group {group} already runs on this node under another id")]
    AlreadyRunning { group: GroupId },

    /// openraft or the supervisor refused an operation that always succeeds in a working group. Causes that are newer than this enum
    /// are here too, because programs match it in full: their `why` begins with a special code, which [`Error::subcode`] gives.
    #[error("{}", internal(.group, .why))]
    Internal { group: GroupId, why: String },
}

impl Coded for Error {
    fn error_code(&self) -> ErrorCode {
        match self {
            Error::LogDamaged { .. } => ErrorCode::LogDamaged,
            Error::LogUnavailable { .. } => ErrorCode::LogUnavailable,
            Error::LogFailed { .. } => ErrorCode::LogFailed,
            Error::NoLeader { .. } => ErrorCode::NoLeader,
            Error::Timeout { .. } => ErrorCode::OutcomeUnknown,
            Error::NotMember { .. } => ErrorCode::NotAMember,
            Error::Stopped { .. } => ErrorCode::ReplicaStopped,
            Error::SnapshotDamaged { .. } => ErrorCode::SnapshotDamaged,
            Error::MembersChanged { .. } => ErrorCode::MembersNotChanged,
            Error::BadGroupId { .. } => ErrorCode::BadGroupName,
            Error::TooLarge { .. } => ErrorCode::CommandTooLarge,
            Error::AlreadyRunning { .. } => ErrorCode::GroupAlreadyRuns,
            Error::Internal { why, .. } => {
                CodedError::from_special(why).map_or(ErrorCode::GroupFailed, |cause| cause.code)
            }
            Error::Recovering { .. } => ErrorCode::LogLost,
        }
    }
}

impl Error {
    /// An entry or a snapshot has the right checksum, and the state machine cannot read it. The replica stays stopped.
    pub(crate) fn unreadable(group: &GroupId, what: &str, why: &str) -> Self {
        let why = format!("the replica of group {group} has stopped, because it cannot read {what}: {why}");
        Self::special(ErrorCode::EntryUnreadable, group, &why)
    }

    /// Nodes were restored from copies of different times, and the group has gone on without what this replica has applied.
    pub(crate) fn forked(group: &GroupId, replica: ReplicaId) -> Self {
        let why = format!(
            "replica {replica} of group {group} has applied entries that its group does not have; it starts again and learns the \
             group's state"
        );
        Self::special(ErrorCode::LogWentBack, group, &why)
    }

    /// The sender of a request has a log that contradicts what this replica has applied, and no majority for it.
    pub(crate) fn contradicts(group: &GroupId, sender: ReplicaId) -> Self {
        let why = format!("the log of replica {sender} of group {group} contradicts what the group has committed");
        Self::special(ErrorCode::LogWentBack, group, &why)
    }

    /// The control nodes of `cluster.toml` are not those with which the cluster was founded.
    pub(crate) fn other_members(group: &GroupId, stored: &Voters, wanted: &Voters) -> Self {
        let names = |voters: &Voters| voters.values().map(NodeName::as_str).collect::<Vec<_>>().join(", ");
        let (stored, wanted) = (names(stored), names(wanted));
        let why = format!(
            "this cluster was founded with the control nodes {stored}, but cluster.toml names {wanted}. The file cannot change \
             them: give the role `control` to {stored} again, and use `nbos member add` and `nbos member remove`"
        );
        Self::special(ErrorCode::ControlGroupDiffers, group, &why)
    }

    fn special(subcode: ErrorCode, group: &GroupId, why: &str) -> Self {
        Self::Internal {
            group: group.clone(),
            why: format!("{subcode}: {why}"),
        }
    }
}

/// A subcode has to stay at the beginning of its message.
fn internal(group: &GroupId, why: &str) -> String {
    match CodedError::from_special(why) {
        Some(_) => why.to_owned(),
        None => format!("group {group} could not go on: {why}"),
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        error.refusal()
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        io::Error::other(error)
    }
}
