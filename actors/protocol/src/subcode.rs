//! The error codes that [`Code`] does not have. Programs match that enum in full, so it cannot grow.
//!
//! A subcode is a special case of a [`Code`], which is what programs get. People read the subcode: it stands at the beginning of the
//! message, and takes the place of the general code wherever the error is shown. Each has a page in `docs/errors`.

use std::fmt;

use crate::{Code, Refusal};

macro_rules! subcodes {
    ($kind:ident: $($(#[doc = $title:literal])+ $name:ident = $text:literal of $general:ident,)+) => {
        /// A stable error code that is a special case of a [`Code`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum $kind {
            $($(#[doc = $title])+ $name,)+
        }

        impl $kind {
            /// All of them, in the order of their numbers.
            pub const ALL: &'static [Self] = &[$(Self::$name,)+];

            /// As users see it: `NB0417`.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)+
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

        impl fmt::Display for $kind {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}
pub(crate) use subcodes;

subcodes! {
    Subcode:
    /// the stored control group has other members than `cluster.toml`
    ControlGroupDiffers = "NB0127" of MembersNotChanged,
    /// the command line is not valid
    BadCommandLine = "NB0170" of BadRequest,
    /// no such error code
    CodeUnknown = "NB0171" of BadRequest,
    /// a local file cannot be read or written
    LocalFileFailed = "NB0172" of FileFailed,
    /// the command failed for an unexpected reason
    CommandFailed = "NB0173" of UnknownReason,
    /// a cell of `nbos run` took too long
    CellTooLong = "NB0174" of KernelNotInTime,
    /// the notebook's code has ended its kernel
    KernelExited = "NB0175" of BadRequest,
    /// `nbos run` cannot give an environment variable to the notebook
    VariableNotPassed = "NB0176" of BadRequest,
    /// a backup is damaged
    BackupDamaged = "NB0180" of FileFailed,
    /// a backup was made by a newer version
    BackupNewer = "NB0181" of FileFailed,
    /// the place of the backups cannot be used
    BackupPlaceUnusable = "NB0182" of FileFailed,
    /// a backup lacks a part of the cluster
    BackupIncomplete = "NB0183" of FileFailed,
    /// a backup cannot be restored into this cluster
    RestoreRefused = "NB0184" of BadRequest,
    /// a cluster cannot go on without these nodes
    RecoveryRefused = "NB0185" of BadRequest,
    /// the join token is wrong
    JoinTokenWrong = "NB0221" of MembersNotChanged,
    /// the join token has expired
    JoinTokenExpired = "NB0222" of MembersNotChanged,
    /// the join token is used up
    JoinTokenUsedUp = "NB0223" of MembersNotChanged,
    /// a node cannot be added
    MemberNotAdded = "NB0224" of MembersNotChanged,
    /// a node cannot be removed
    MemberNeeded = "NB0225" of MembersNotChanged,
    /// this node has been removed
    NodeRemoved = "NB0226" of MembersNotChanged,
    /// a node belongs to another cluster
    OtherCluster = "NB0227" of MeshNotAPeer,
    /// this machine could not join
    JoinFailed = "NB0228" of MeshConnectionFailed,
    /// the cluster has no such member
    MemberUnknown = "NB0229" of UnknownNode,
    /// the cluster's level is too low for this change
    LevelTooLow = "NB0240" of MeshVersionMismatch,
    /// a node cannot work at the level of its cluster
    LevelUnsupported = "NB0241" of MeshVersionMismatch,
    /// an upgrade cannot go on
    UpgradeStopped = "NB0242" of ClusterNotReady,
    /// a node could not read its files again
    NotReloaded = "NB0243" of ConfigUnreadable,
    /// the configurations of two nodes differ
    FilesDiffer = "NB0244" of ConfigBadValue,
    /// kernels have two replicas
    TwoReplicas = "NB0245" of ConfigBadValue,
    /// a drained host keeps a standby
    StandbyStays = "NB0246" of NoHostForReplica,
    /// the settings were changed at the same time
    RulesChanged = "NB0247" of OutcomeUnknown,
    /// a node has no guard process
    GuardMissing = "NB0286" of ActorNotStarted,
    /// an entry of a replica's log cannot be read
    EntryUnreadable = "NB0317" of GroupFailed,
    /// a replica's stored state is older than what it had confirmed
    LogWentBack = "NB0318" of LogLost,
    /// a change was not made from the session's newest state
    DeltaOutdated = "NB0416" of StateNotStored,
    /// a Python process is still loading the session
    SessionLoading = "NB0417" of HandoverLate,
    /// a running cell waits for hosts that do not answer
    HostSilent = "NB0418" of NoExecutorYet,
    /// the host of a running cell is stopped on purpose
    PlannedStop = "NB0419" of ExecutorLost,
    /// a cell held GPUs without using them
    GpusUnused = "NB0423" of GpuMemoryLeft,
    /// the session's history has no such point
    PointUnknown = "NB0450" of BadRequest,
    /// a magic of the history is written wrongly
    HistoryMisused = "NB0451" of BadRequest,
    /// a checkout would end pinned variables or background work
    CheckoutNeedsForce = "NB0452" of WorkLeftBehind,
    /// a session cannot have another mark
    MarkRefused = "NB0453" of LimitReached,
    /// a point, or a part of it, cannot be restored
    PointNotRestored = "NB0454" of StateNotStored,
    /// the history cannot be changed while a cell runs
    SessionBusy = "NB0460" of HandoverLate,
    /// a kernel in another language cannot be forked or exported
    NoImage = "NB0465" of NotReplicated,
    /// a fork or an import has not received its session
    OriginMissing = "NB0466" of StateNotStored,
    /// the data of a session went away while it was being copied
    OriginGone = "NB0467" of StateNotStored,
    /// an export is damaged
    ExportDamaged = "NB0468" of BadRequest,
    /// an export is of a newer version
    ExportNewer = "NB0469" of BadRequest,
    /// a session has too many small variables to be copied
    ImageTooLarge = "NB0470" of StateNotStored,
    /// an import was not confirmed
    ImportNotTrusted = "NB0471" of BadRequest,
    /// the session is back at its last safe cell
    SessionWentBack = "NB0480" of ExecutorLost,
    /// a `%nbos` line is not understood
    MagicNotUnderstood = "NB0481" of BadRequest,
    /// the gateway cannot check named tokens
    TokenNotCheckable = "NB0554" of NoControlNode,
    /// an authenticator does not answer
    AuthenticatorSilent = "NB0555" of HubSilent,
    /// a login at the provider has failed
    LoginFailed = "NB0556" of Unauthorized,
    /// no web app listens on this port
    NoApp = "NB0560" of NoSuchPage,
    /// a web app does not answer
    AppSilent = "NB0561" of KernelUnreachable,
    /// the address of a web app is not valid
    TicketInvalid = "NB0562" of NoSuchPage,
    /// several kernels listen on this port
    SeveralApps = "NB0563" of BadRequest,
    /// your own Jupyter server cannot be used
    UserServerUnusable = "NB0565" of HttpServerEnded,
    /// an extension of JupyterLab is left out
    ExtensionLeftOut = "NB0566" of NoLab,
    /// the page needs a reload for a new extension
    ReloadNeeded = "NB0570" of PythonLacksPackages,
    /// a project cannot add an extension with a server part
    ServerPartInProject = "NB0571" of PythonLacksPackages,
    /// the notebook's folder is gone
    FolderGone = "NB0574" of NoSuchFile,
    /// another node lends the same GPU
    GpuLentTwice = "NB0718" of GpuUnreadable,
    /// the module `nvidia_uvm` is not loaded
    UvmMissing = "NB0719" of DriverUnusable,
    /// a Python process named data that it had not sent
    ChunkNotSent = "NB0811" of ChunkMissing,
    /// the history of a tensor is gone
    TensorHistoryGone = "NB0908" of VariableNotHere,
    /// a GPU reported an error that lasts as long as the process
    CudaFaulted = "NB0919" of KernelDied,
    /// a cell cannot go on from a save point
    NotResumable = "NB0934" of StateNotStored,
    /// a save point could not be stored
    SaveFailed = "NB0935" of StateNotStored,
    /// a cell goes on from its save point
    Resumed = "NB0936" of ExecutorLost,
    /// a Python library lacks a name that nbos relies on
    LibraryLacksName = "NB0937" of PythonLacksPackages,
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
        crate::internal::split_code(message).map_or(code.as_str(), |(shown, _)| shown)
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
