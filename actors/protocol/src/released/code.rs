//! The error codes that programs can match in full. Special cases are [`crate::Subcode`]s. Each has a page in `docs/errors`.

use std::fmt;

use serde::de::{Deserializer, Visitor};
use serde::{Deserialize, Serialize, Serializer};

use crate::internal::ErrorCode;

macro_rules! codes {
    ($($(#[doc = $title:literal])+ $name:ident,)+) => {
        /// A stable error code: users look it up, programs compare it. It travels and is stored as its text.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Code {
            $($(#[doc = $title])+ $name,)+
        }

        impl Code {
            /// All of them, in the order of their numbers.
            pub const ALL: &'static [Self] = &[$(Self::$name,)+];

            /// As users see it: `NB0603`.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => ErrorCode::$name.as_str(),)+
                }
            }

            /// The code with this text, if this version has it.
            pub fn parse(text: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|code| code.as_str() == text)
            }

            pub(super) fn working(self) -> ErrorCode {
                match self {
                    $(Self::$name => ErrorCode::$name,)+
                }
            }
        }

        impl From<ErrorCode> for Code {
            fn from(code: ErrorCode) -> Self {
                match code.general() {
                    $(ErrorCode::$name => Self::$name,)+
                    _ => Self::UnknownReason,
                }
            }
        }
    };
}

codes! {
    /// `cluster.toml` cannot be read or is not TOML
    ConfigUnreadable,
    /// unknown key in `cluster.toml`
    ConfigUnknownKey,
    /// a key of `cluster.toml` has an unusable value
    ConfigBadValue,
    /// the cluster has no nodes
    ConfigNoNodes,
    /// a name has characters that cannot be used
    ConfigBadName,
    /// two nodes have the same name
    ConfigDuplicateName,
    /// unknown role
    ConfigUnknownRole,
    /// not an address
    ConfigBadAddress,
    /// two listeners have the same address
    ConfigDuplicateAddress,
    /// wrong number of control nodes
    ConfigControlCount,
    /// more replicas than hosts
    ConfigTooManyReplicas,
    /// gateway role and gateway address do not fit together
    ConfigGatewayAddress,
    /// a port cannot be used
    PortUnusable,
    /// the state directory is in use
    StateInUse,
    /// the state directory cannot be used
    StateUnusable,
    /// the cluster did not become ready
    ClusterNotReady,
    /// no such node
    UnknownNode,
    /// a node has no secrets
    SecretMissing,
    /// a secret protects nothing
    SecretWeak,
    /// no cluster is running there
    NoClusterRuns,
    /// not a gateway's address
    BadGatewayAddress,
    /// a gateway cannot be reached
    GatewayUnreachable,
    /// a gateway refused a request
    GatewayRefused,
    /// an answer was not understood
    AnswerNotUnderstood,
    /// the connection to a kernel was lost
    ConnectionLost,
    /// no single kernel fits
    NoSingleKernel,
    /// the trace cannot be read
    TraceUnreadable,
    /// this load cannot be run
    LoadImpossible,
    /// the results of a load cannot be written
    LoadResultsUnwritable,
    /// a notebook cannot be read
    NotebookUnreadable,
    /// a notebook cannot be written
    NotebookUnwritable,
    /// the journal of a load broke off
    LoadJournalBrokeOff,
    /// the parameters of a notebook cannot be used
    ParametersUnusable,
    /// the kernel of a notebook's run has not started in time
    KernelNotInTime,
    /// this simulation cannot be run
    SimulationImpossible,
    /// the results of a simulation cannot be written
    SimulationResultsUnwritable,
    /// the journal cannot be replayed
    JournalNotReplayable,
    /// a file or directory that a notebook's run was given cannot be used
    RunPlaceUnusable,
    /// a connection file cannot be used
    ConnectionFileUnusable,
    /// a kernelspec cannot be installed or removed
    KernelspecUnusable,
    /// the helper for isolation cannot start
    HelperNotStarted,
    /// the helper for isolation does not serve this node
    HelperUnreachable,
    /// the mesh cannot listen on its address
    MeshAddressUnusable,
    /// something that is no cluster node connected to the mesh port
    MeshStrangeConnection,
    /// the cluster secret does not match
    MeshWrongSecret,
    /// two nodes speak different mesh protocol versions
    MeshVersionMismatch,
    /// too many connections are waiting to prove themselves
    MeshTooManyHandshakes,
    /// the mesh handshake was not over in time
    MeshHandshakeLate,
    /// the node is no peer of this one
    MeshNotAPeer,
    /// TLS on the mesh does not work
    MeshTls,
    /// a connection to a peer failed
    MeshConnectionFailed,
    /// the node cannot be reached
    NodeUnreachable,
    /// the node did not answer in time
    NodeSilent,
    /// too much is under way to the node
    NodeBusy,
    /// nothing is registered at the path
    NoSuchPath,
    /// the other node answered with a failure
    RemoteFailure,
    /// the message is too large
    MessageTooLarge,
    /// the endpoint did not answer
    EndpointSilent,
    /// the message arrived after its deadline
    MessageExpired,
    /// the mesh configuration cannot work
    MeshConfig,
    /// a message between nodes could not be read
    MessageUnreadable,
    /// another node refused for a reason that this version does not know
    UnknownReason,
    /// an actor could not be started
    ActorNotStarted,
    /// something of that name is already supervised
    ActorAlreadyThere,
    /// a child's name is not usable
    ActorBadName,
    /// there is nothing to restart at the path
    NoSuchActor,
    /// the supervisor does not answer
    SupervisorSilent,
    /// a supervisor gave up
    SupervisorGaveUp,
    /// a log segment is damaged
    LogDamaged,
    /// the log directory cannot be opened
    LogUnavailable,
    /// the log failed and accepts nothing
    LogFailed,
    /// the disk of the log is full
    LogDiskFull,
    /// no leader answered in time
    NoLeader,
    /// no answer in time, the outcome is unknown
    OutcomeUnknown,
    /// the replica is not a member, or does not run here
    NotAMember,
    /// the replica is stopped
    ReplicaStopped,
    /// a snapshot is damaged
    SnapshotDamaged,
    /// the members of the group were not changed
    MembersNotChanged,
    /// not a group name
    BadGroupName,
    /// a command is too large
    CommandTooLarge,
    /// the group already runs on this node
    GroupAlreadyRuns,
    /// a group could not go on
    GroupFailed,
    /// too many messages at once
    TooManyMessages,
    /// a replica has lost its log
    LogLost,
    /// ExecutorLost: a cell's executor was lost while it ran
    ExecutorLost,
    /// KernelDied: the Python process died while it ran a cell
    KernelDied,
    /// OutcomeForgotten: the reply of a cell that was sent again is no longer kept
    OutcomeForgotten,
    /// A request to a replica is not readable
    RequestUnreadable,
    /// A hand-over did not finish in time
    HandoverLate,
    /// The Python process of a kernel cannot be started
    PythonNotStarted,
    /// No answer to a request for GPUs
    GpuRequestUnanswered,
    /// the executor is lost and no other replica has taken over yet
    NoExecutorYet,
    /// StateNotStored: what a cell changed could not be stored in time
    StateNotStored,
    /// A change that was found after a cell could not be stored
    LateChangeNotStored,
    /// The Python process that held pinned variables has ended
    PinnedHomeEnded,
    /// GPUs did not come free in time
    GpusNotFreeInTime,
    /// GPUs are not held for a cell at this replica
    GpusNotHeld,
    /// a cell does not say how many GPUs it needs
    GpuCountUnclear,
    /// A cell of a subshell was cut
    SubshellCellCut,
    /// memory stays on GPUs that a cell has given back
    GpuMemoryLeft,
    /// background work of a session ended, or stayed on another host
    WorkLeftBehind,
    /// a session could not leave GPUs as it was, or could not go back to them
    ProcessNotSuspended,
    /// a kernel that is not replicated has lost its process
    ForeignKernelLost,
    /// a kernel in another language cannot be started
    ForeignNotStarted,
    /// a kernel's process ran out of memory
    OutOfMemory,
    /// a kernel's process cannot be isolated
    NotIsolated,
    /// a kernel used a GPU without a lease
    GpuWithoutLease,
    /// a user was filling the disk of the homes
    DiskReserveTaken,
    /// the gateway cannot listen on its address
    GatewayAddressUnusable,
    /// token missing or wrong
    Unauthorized,
    /// a foreign page asked without a token
    ForeignOrigin,
    /// the request body or query is not usable
    BadRequest,
    /// the request body is too large
    BodyTooLarge,
    /// no such kernel
    NoSuchKernel,
    /// no such kernelspec
    NoSuchKernelSpec,
    /// no such session
    NoSuchSession,
    /// no such page
    NoSuchPage,
    /// method not allowed
    MethodNotAllowed,
    /// no replica of the kernel could take the request in time
    KernelUnreachable,
    /// too many requests of this kernel are waiting
    TooManyPending,
    /// malformed WebSocket message
    WebSocketMessageMalformed,
    /// WebSocket message too large
    WebSocketMessageTooLarge,
    /// output lost
    OutputLost,
    /// environment variable refused
    BadEnvironment,
    /// too many kernels
    TooManyKernels,
    /// no such host or node
    NoSuchNode,
    /// the client does not read
    SlowClient,
    /// WebSocket connections only
    NotWebSocket,
    /// the session's kernel is gone
    KernelGone,
    /// the HTTP server ended
    HttpServerEnded,
    /// output that jupyter_server cannot pass on
    OutputNotPassedOn,
    /// JupyterLab's pages are not on this machine
    NoLab,
    /// The replica was not moved
    ReplicaNotMoved,
    /// There is no journal to read
    NoJournal,
    /// no such file or directory
    NoSuchFile,
    /// a file of that name exists
    FileExists,
    /// the cluster's account may not use a file
    FileDenied,
    /// a file cannot be read or written
    FileFailed,
    /// a file is too large to be shown
    FileTooLarge,
    /// the directory of the notebooks cannot be used
    NoNotebooks,
    /// a file cannot be moved to the trash
    FileNotDiscarded,
    /// the disk of the notebooks does not answer
    DiskSilent,
    /// too many large files are opened and saved at once
    NoRoomForFile,
    /// the user may not do this
    Forbidden,
    /// JupyterHub does not answer
    HubSilent,
    /// people's tokens would cross the network unencrypted
    PlainHttp,
    /// the gateway's certificate or key cannot be used
    GatewayTls,
    /// No control node answered in time
    NoControlNode,
    /// No suitable hosts for a kernel
    NoSuitableHosts,
    /// The kernel does not exist
    KernelUnknown,
    /// A replica does not exist
    ReplicaUnknown,
    /// The session does not exist
    SessionUnknown,
    /// A control request is not readable
    ControlRequestUnreadable,
    /// A host or node did not answer as expected
    UnexpectedAnswer,
    /// A restarted actor did not come up in time
    ActorNotRestarted,
    /// The replica is on its way out
    ReplicaLeaving,
    /// A replica of the kernel is moving already
    AlreadyMoving,
    /// No host can take the replica
    NoHostForReplica,
    /// Too many replicas are moving
    TooManyMoves,
    /// The move is not at that step
    MoveNotAtStep,
    /// No such host
    HostUnknown,
    /// Every host that fits is subscribed up to the limit
    HostsFull,
    /// The cluster has as many hosts as it may have
    TooManyHosts,
    /// A host with replicas cannot be removed
    HostHasReplicas,
    /// Not a host that scaling added
    HostNotScaled,
    /// The host is being removed
    HostLeaving,
    /// no such environment was added
    EnvironmentUnknown,
    /// an environment has that name already
    EnvironmentTaken,
    /// kernels use the environment
    EnvironmentInUse,
    /// there is no room for another environment
    EnvironmentsFull,
    /// the kernel is not replicated and cannot move
    NotReplicated,
    /// a limit of the user or their group is reached
    LimitReached,
    /// other cells hold the GPUs that a limit allows
    LimitInUse,
    /// a limit is nearly reached
    LimitNear,
    /// no such token
    TokenUnknown,
    /// this host can never give that many GPUs
    GpusImpossible,
    /// no GPUs came free in time
    NoRoomForGpus,
    /// too many requests wait for this host's GPUs
    GpuLineFull,
    /// the request comes from an epoch that is over
    StaleEpoch,
    /// the GPU lease is over
    LeaseOver,
    /// the GPU ledger does not answer
    LedgerSilent,
    /// the NVIDIA driver cannot be used
    DriverUnusable,
    /// a GPU cannot be read
    GpuUnreadable,
    /// the node was started for none of the machine's GPUs
    NoGpuVisible,
    /// the CUDA driver cannot suspend processes
    CheckpointUnavailable,
    /// a process could not be taken off its GPUs or brought back
    CheckpointFailed,
    /// the CUDA driver does not answer
    CheckpointSilent,
    /// a suspended process cannot move to other GPUs
    CheckpointFixedDevice,
    /// too many requests of one user wait for this host's GPUs
    UserGpuLineFull,
    /// a GPU of the lease failed
    LeasedGpuFailed,
    /// faults can be injected in simulated GPUs only
    GpuNotSimulated,
    /// the host has no GPU of this number
    NoSuchGpu,
    /// a chunk is nowhere to be found
    ChunkMissing,
    /// no space left for a chunk
    ChunkDiskFull,
    /// a copy of a chunk is damaged
    ChunkDamaged,
    /// a chunk did not reach enough peers in time
    ChunkCopiesMissing,
    /// the chunk store's files cannot be used
    ChunkStoreUnusable,
    /// a chunk is too large
    ChunkTooLarge,
    /// a chunk did not arrive in time
    ChunkLate,
    /// the store of cold copies cannot be used
    ColdStoreUnusable,
    /// a variable cannot be replicated and lives on one host
    VariablePinned,
    /// the Python process lost its node
    NodeLost,
    /// the side channel carried something that is not a frame
    SideChannelFrame,
    /// a cell's changes could not be captured
    CaptureFailed,
    /// another host would have a variable wrong
    AuditDiffers,
    /// a variable was not replicated because its replication was interrupted
    ReplicationInterrupted,
    /// a variable has not arrived on this host yet
    VariableNotHere,
    /// the session's tensors do not fit on the GPUs of the cell
    TensorsDoNotFit,
    /// CUDA runs in this process with other GPUs
    CudaHasOtherGpus,
    /// the cell has no such simulated GPU
    NoSuchSimulatedGpu,
    /// the cell has no GPU, and its code has looked for one
    CellHasNoGpu,
    /// a file stays on its host
    FileStays,
    /// a file of the session is not on this host
    FileNotHere,
    /// an installed package stays on its host
    PackageStays,
    /// a package of the project is not on this host
    PackageNotHere,
    /// two hosts changed a file at once
    FileChangedTwice,
    /// no Python was found
    NoPython,
    /// Python cannot make a private environment
    NoVirtualEnvironment,
    /// the kernel's packages could not be installed
    PackagesNotInstalled,
    /// the interpreter lacks what kernels need
    PythonLacksPackages,
    /// Python is too old
    PythonTooOld,
    /// the Python environment's directory cannot be used
    PythonDirectoryUnusable,
    /// not a Python interpreter
    PythonDoesNotRun,
    /// a function was compiled by another version of Python, and its source is lost
    FunctionOfAnotherPython,
    /// what a notebook says of its packages cannot be read
    ScriptBlockUnreadable,
    /// the notebook needs another version of Python
    NotebookNeedsAnotherPython,
    /// a package that the notebook names cannot be installed
    NotebookPackageNotInstalled,
}

impl Code {
    /// Whether a kernel's replica gave it: `NB04xx`.
    pub fn is_of_replica(self) -> bool {
        self.working().is_of_replica()
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for Code {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Code {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Text;

        impl Visitor<'_> for Text {
            type Value = Code;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an error code such as NB0603")
            }

            /// A newer node may refuse for a reason that came later: the refusal is still one.
            fn visit_str<E>(self, text: &str) -> Result<Code, E> {
                Ok(Code::parse(text).unwrap_or(Code::UnknownReason))
            }
        }

        deserializer.deserialize_str(Text)
    }
}

#[cfg(test)]
#[path = "code_tests.rs"]
mod tests;
