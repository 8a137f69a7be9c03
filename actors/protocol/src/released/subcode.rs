//! The error codes that [`Code`] does not have. Programs match that enum in full, so it cannot grow.
//!
//! A subcode is a special case of a [`Code`], which is what programs get. People read the subcode: it stands at the beginning of the
//! message, and takes the place of the general code wherever the error is shown. Each has a page in `docs/errors`.

use std::fmt;

use super::refusal::split_special;
use crate::internal::ErrorCode;
use crate::{Code, Refusal};

macro_rules! subcodes {
    ($($(#[doc = $title:literal])+ $name:ident of $general:ident,)+) => {
        /// A stable error code that is a special case of a [`Code`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum Subcode {
            $($(#[doc = $title])+ $name,)+
        }

        impl Subcode {
            /// All of them, in the order of their numbers.
            pub const ALL: &'static [Self] = &[$(Self::$name,)+];

            /// As users see it: `NB0417`.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => ErrorCode::$name.as_str(),)+
                }
            }

            /// The code that programs get for it.
            pub const fn general(self) -> Code {
                match self {
                    $(Self::$name => Code::$general,)+
                }
            }

            /// A refusal with the general code, whose message begins with this one.
            pub fn refusal(self, why: impl fmt::Display) -> Refusal {
                Refusal::new(self.general(), format!("{self}: {why}"))
            }
        }

        impl fmt::Display for Subcode {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

subcodes! {
    /// the stored control group has other members than `cluster.toml`
    ControlGroupDiffers of MembersNotChanged,
    /// the command line is not valid
    BadCommandLine of BadRequest,
    /// no such error code
    CodeUnknown of BadRequest,
    /// a local file cannot be read or written
    LocalFileFailed of FileFailed,
    /// the command failed for an unexpected reason
    CommandFailed of UnknownReason,
    /// a cell of `nbos run` took too long
    CellTooLong of KernelNotInTime,
    /// the notebook's code has ended its kernel
    KernelExited of BadRequest,
    /// `nbos run` cannot give an environment variable to the notebook
    VariableNotPassed of BadRequest,
    /// a backup is damaged
    BackupDamaged of FileFailed,
    /// a backup was made by a newer version
    BackupNewer of FileFailed,
    /// the place of the backups cannot be used
    BackupPlaceUnusable of FileFailed,
    /// a backup lacks a part of the cluster
    BackupIncomplete of FileFailed,
    /// a backup cannot be restored into this cluster
    RestoreRefused of BadRequest,
    /// a cluster cannot go on without these nodes
    RecoveryRefused of BadRequest,
    /// the join token is wrong
    JoinTokenWrong of MembersNotChanged,
    /// the join token has expired
    JoinTokenExpired of MembersNotChanged,
    /// the join token is used up
    JoinTokenUsedUp of MembersNotChanged,
    /// a node cannot be added
    MemberNotAdded of MembersNotChanged,
    /// a node cannot be removed
    MemberNeeded of MembersNotChanged,
    /// this node has been removed
    NodeRemoved of MembersNotChanged,
    /// a node belongs to another cluster
    OtherCluster of MeshNotAPeer,
    /// this machine could not join
    JoinFailed of MeshConnectionFailed,
    /// the cluster has no such member
    MemberUnknown of UnknownNode,
    /// the cluster's level is too low for this change
    LevelTooLow of MeshVersionMismatch,
    /// a node cannot work at the level of its cluster
    LevelUnsupported of MeshVersionMismatch,
    /// an upgrade cannot go on
    UpgradeStopped of ClusterNotReady,
    /// a node could not read its files again
    NotReloaded of ConfigUnreadable,
    /// the configurations of two nodes differ
    FilesDiffer of ConfigBadValue,
    /// kernels have two replicas
    TwoReplicas of ConfigBadValue,
    /// a drained host keeps a standby
    StandbyStays of NoHostForReplica,
    /// the settings were changed at the same time
    RulesChanged of OutcomeUnknown,
    /// a node has no guard process
    GuardMissing of ActorNotStarted,
    /// an entry of a replica's log cannot be read
    EntryUnreadable of GroupFailed,
    /// a replica's stored state is older than what it had confirmed
    LogWentBack of LogLost,
    /// a change was not made from the session's newest state
    DeltaOutdated of StateNotStored,
    /// a Python process is still loading the session
    SessionLoading of HandoverLate,
    /// a running cell waits for hosts that do not answer
    HostSilent of NoExecutorYet,
    /// the host of a running cell is stopped on purpose
    PlannedStop of ExecutorLost,
    /// a cell held GPUs without using them
    GpusUnused of GpuMemoryLeft,
    /// the session's history has no such point
    PointUnknown of BadRequest,
    /// a magic of the history is written wrongly
    HistoryMisused of BadRequest,
    /// a checkout would end pinned variables or background work
    CheckoutNeedsForce of WorkLeftBehind,
    /// a session cannot have another mark
    MarkRefused of LimitReached,
    /// a point, or a part of it, cannot be restored
    PointNotRestored of StateNotStored,
    /// the history cannot be changed while a cell runs
    SessionBusy of HandoverLate,
    /// a kernel in another language cannot be forked or exported
    NoImage of NotReplicated,
    /// a fork or an import has not received its session
    OriginMissing of StateNotStored,
    /// the data of a session went away while it was being copied
    OriginGone of StateNotStored,
    /// an export is damaged
    ExportDamaged of BadRequest,
    /// an export is of a newer version
    ExportNewer of BadRequest,
    /// a session has too many small variables to be copied
    ImageTooLarge of StateNotStored,
    /// an import was not confirmed
    ImportNotTrusted of BadRequest,
    /// the session is back at its last safe cell
    SessionWentBack of ExecutorLost,
    /// a `%nbos` line is not understood
    MagicNotUnderstood of BadRequest,
    /// the gateway cannot check named tokens
    TokenNotCheckable of NoControlNode,
    /// an authenticator does not answer
    AuthenticatorSilent of HubSilent,
    /// a login at the provider has failed
    LoginFailed of Unauthorized,
    /// no web app listens on this port
    NoApp of NoSuchPage,
    /// a web app does not answer
    AppSilent of KernelUnreachable,
    /// the address of a web app is not valid
    TicketInvalid of NoSuchPage,
    /// several kernels listen on this port
    SeveralApps of BadRequest,
    /// your own Jupyter server cannot be used
    UserServerUnusable of HttpServerEnded,
    /// an extension of JupyterLab is left out
    ExtensionLeftOut of NoLab,
    /// the page needs a reload for a new extension
    ReloadNeeded of PythonLacksPackages,
    /// a project cannot add an extension with a server part
    ServerPartInProject of PythonLacksPackages,
    /// the notebook's folder is gone
    FolderGone of NoSuchFile,
    /// another node lends the same GPU
    GpuLentTwice of GpuUnreadable,
    /// the module `nvidia_uvm` is not loaded
    UvmMissing of DriverUnusable,
    /// a Python process named data that it had not sent
    ChunkNotSent of ChunkMissing,
    /// the history of a tensor is gone
    TensorHistoryGone of VariableNotHere,
    /// a GPU reported an error that lasts as long as the process
    CudaFaulted of KernelDied,
    /// a cell cannot go on from a save point
    NotResumable of StateNotStored,
    /// a save point could not be stored
    SaveFailed of StateNotStored,
    /// a cell goes on from its save point
    Resumed of ExecutorLost,
    /// a Python library lacks a name that nbos relies on
    LibraryLacksName of PythonLacksPackages,
}

impl Subcode {
    /// The subcode with which a message begins, and the rest of the message.
    pub fn split(message: &str) -> Option<(Self, &str)> {
        let (text, rest) = message.split_once(": ")?;
        let subcode = Self::ALL.iter().find(|subcode| subcode.as_str() == text)?;
        Some((*subcode, rest))
    }

    /// The code that people read for an error with this code and message.
    pub fn shown(code: Code, message: &str) -> &'static str {
        split_special(message).map_or(code.as_str(), |(shown, _)| shown.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_ascend_and_none_is_a_general_code() {
        assert!(Subcode::ALL.is_sorted_by(|a, b| a.as_str() < b.as_str()));
        assert!(Subcode::ALL.iter().all(|it| Code::parse(it.as_str()).is_none()));
    }

    #[test]
    fn programs_get_the_general_code_and_people_read_the_subcode() {
        let refusal = Subcode::SessionLoading.refusal("still loading");
        assert_eq!(refusal.code, Code::HandoverLate);
        assert_eq!(refusal.to_string(), "NB0417: still loading");
        assert_eq!(refusal.subcode(), Some(Subcode::SessionLoading));
        let plain = Refusal::new(Code::HandoverLate, "a cell runs: NB0417");
        assert_eq!(
            (plain.subcode(), plain.to_string()),
            (None, "NB0405: a cell runs: NB0417".to_owned())
        );
    }
}
