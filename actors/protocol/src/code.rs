//! The error codes that programs can match in full. Special cases are [`crate::Subcode`]s. Each has a page in `docs/errors`.

use std::fmt;

use serde::de::{Deserializer, Visitor};
use serde::{Deserialize, Serialize, Serializer};

macro_rules! codes {
    ($($(#[doc = $title:literal])+ $name:ident = $text:literal,)+) => {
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
                    $(Self::$name => $text,)+
                }
            }

            /// The code with this text, if this version has it.
            pub fn parse(text: &str) -> Option<Self> {
                match text {
                    $($text => Some(Self::$name),)+
                    _ => None,
                }
            }
        }
    };
}

codes! {
    /// `cluster.toml` cannot be read or is not TOML
    ConfigUnreadable = "NB0101",
    /// unknown key in `cluster.toml`
    ConfigUnknownKey = "NB0102",
    /// a key of `cluster.toml` has an unusable value
    ConfigBadValue = "NB0103",
    /// the cluster has no nodes
    ConfigNoNodes = "NB0104",
    /// a name has characters that cannot be used
    ConfigBadName = "NB0105",
    /// two nodes have the same name
    ConfigDuplicateName = "NB0106",
    /// unknown role
    ConfigUnknownRole = "NB0107",
    /// not an address
    ConfigBadAddress = "NB0108",
    /// two listeners have the same address
    ConfigDuplicateAddress = "NB0109",
    /// wrong number of control nodes
    ConfigControlCount = "NB0110",
    /// more replicas than hosts
    ConfigTooManyReplicas = "NB0111",
    /// gateway role and gateway address do not fit together
    ConfigGatewayAddress = "NB0112",
    /// a port cannot be used
    PortUnusable = "NB0120",
    /// the state directory is in use
    StateInUse = "NB0121",
    /// the state directory cannot be used
    StateUnusable = "NB0122",
    /// the cluster did not become ready
    ClusterNotReady = "NB0123",
    /// no such node
    UnknownNode = "NB0124",
    /// a node has no secrets
    SecretMissing = "NB0125",
    /// a secret protects nothing
    SecretWeak = "NB0126",
    /// no cluster is running there
    NoClusterRuns = "NB0130",
    /// not a gateway's address
    BadGatewayAddress = "NB0131",
    /// a gateway cannot be reached
    GatewayUnreachable = "NB0132",
    /// a gateway refused a request
    GatewayRefused = "NB0133",
    /// an answer was not understood
    AnswerNotUnderstood = "NB0134",
    /// the connection to a kernel was lost
    ConnectionLost = "NB0135",
    /// no single kernel fits
    NoSingleKernel = "NB0136",
    /// the trace cannot be read
    TraceUnreadable = "NB0137",
    /// this load cannot be run
    LoadImpossible = "NB0138",
    /// the results of a load cannot be written
    LoadResultsUnwritable = "NB0139",
    /// a notebook cannot be read
    NotebookUnreadable = "NB0140",
    /// a notebook cannot be written
    NotebookUnwritable = "NB0141",
    /// the journal of a load broke off
    LoadJournalBrokeOff = "NB0142",
    /// the parameters of a notebook cannot be used
    ParametersUnusable = "NB0143",
    /// the kernel of a notebook's run has not started in time
    KernelNotInTime = "NB0144",
    /// this simulation cannot be run
    SimulationImpossible = "NB0145",
    /// the results of a simulation cannot be written
    SimulationResultsUnwritable = "NB0146",
    /// the journal cannot be replayed
    JournalNotReplayable = "NB0147",
    /// a file or directory that a notebook's run was given cannot be used
    RunPlaceUnusable = "NB0148",
    /// a connection file cannot be used
    ConnectionFileUnusable = "NB0150",
    /// a kernelspec cannot be installed or removed
    KernelspecUnusable = "NB0151",
    /// the helper for isolation cannot start
    HelperNotStarted = "NB0160",
    /// the helper for isolation does not serve this node
    HelperUnreachable = "NB0161",
    /// the mesh cannot listen on its address
    MeshAddressUnusable = "NB0201",
    /// something that is no cluster node connected to the mesh port
    MeshStrangeConnection = "NB0202",
    /// the cluster secret does not match
    MeshWrongSecret = "NB0203",
    /// two nodes speak different mesh protocol versions
    MeshVersionMismatch = "NB0204",
    /// too many connections are waiting to prove themselves
    MeshTooManyHandshakes = "NB0205",
    /// the mesh handshake was not over in time
    MeshHandshakeLate = "NB0206",
    /// the node is no peer of this one
    MeshNotAPeer = "NB0207",
    /// TLS on the mesh does not work
    MeshTls = "NB0208",
    /// a connection to a peer failed
    MeshConnectionFailed = "NB0209",
    /// the node cannot be reached
    NodeUnreachable = "NB0210",
    /// the node did not answer in time
    NodeSilent = "NB0211",
    /// too much is under way to the node
    NodeBusy = "NB0212",
    /// nothing is registered at the path
    NoSuchPath = "NB0213",
    /// the other node answered with a failure
    RemoteFailure = "NB0214",
    /// the message is too large
    MessageTooLarge = "NB0215",
    /// the endpoint did not answer
    EndpointSilent = "NB0216",
    /// the message arrived after its deadline
    MessageExpired = "NB0217",
    /// the mesh configuration cannot work
    MeshConfig = "NB0218",
    /// a message between nodes could not be read
    MessageUnreadable = "NB0219",
    /// another node refused for a reason that this version does not know
    UnknownReason = "NB0220",
    /// an actor could not be started
    ActorNotStarted = "NB0280",
    /// something of that name is already supervised
    ActorAlreadyThere = "NB0281",
    /// a child's name is not usable
    ActorBadName = "NB0282",
    /// there is nothing to restart at the path
    NoSuchActor = "NB0283",
    /// the supervisor does not answer
    SupervisorSilent = "NB0284",
    /// a supervisor gave up
    SupervisorGaveUp = "NB0285",
    /// a log segment is damaged
    LogDamaged = "NB0301",
    /// the log directory cannot be opened
    LogUnavailable = "NB0302",
    /// the log failed and accepts nothing
    LogFailed = "NB0303",
    /// the disk of the log is full
    LogDiskFull = "NB0304",
    /// no leader answered in time
    NoLeader = "NB0305",
    /// no answer in time, the outcome is unknown
    OutcomeUnknown = "NB0306",
    /// the replica is not a member, or does not run here
    NotAMember = "NB0307",
    /// the replica is stopped
    ReplicaStopped = "NB0308",
    /// a snapshot is damaged
    SnapshotDamaged = "NB0309",
    /// the members of the group were not changed
    MembersNotChanged = "NB0310",
    /// not a group name
    BadGroupName = "NB0311",
    /// a command is too large
    CommandTooLarge = "NB0312",
    /// the group already runs on this node
    GroupAlreadyRuns = "NB0313",
    /// a group could not go on
    GroupFailed = "NB0314",
    /// too many messages at once
    TooManyMessages = "NB0315",
    /// a replica has lost its log
    LogLost = "NB0316",
    /// ExecutorLost: a cell's executor was lost while it ran
    ExecutorLost = "NB0401",
    /// KernelDied: the Python process died while it ran a cell
    KernelDied = "NB0402",
    /// OutcomeForgotten: the reply of a cell that was sent again is no longer kept
    OutcomeForgotten = "NB0403",
    /// A request to a replica is not readable
    RequestUnreadable = "NB0404",
    /// A hand-over did not finish in time
    HandoverLate = "NB0405",
    /// The Python process of a kernel cannot be started
    PythonNotStarted = "NB0406",
    /// No answer to a request for GPUs
    GpuRequestUnanswered = "NB0407",
    /// the executor is lost and no other replica has taken over yet
    NoExecutorYet = "NB0408",
    /// StateNotStored: what a cell changed could not be stored in time
    StateNotStored = "NB0409",
    /// A change that was found after a cell could not be stored
    LateChangeNotStored = "NB0410",
    /// The Python process that held pinned variables has ended
    PinnedHomeEnded = "NB0411",
    /// GPUs did not come free in time
    GpusNotFreeInTime = "NB0412",
    /// GPUs are not held for a cell at this replica
    GpusNotHeld = "NB0413",
    /// a cell does not say how many GPUs it needs
    GpuCountUnclear = "NB0414",
    /// A cell of a subshell was cut
    SubshellCellCut = "NB0415",
    /// memory stays on GPUs that a cell has given back
    GpuMemoryLeft = "NB0420",
    /// background work of a session ended, or stayed on another host
    WorkLeftBehind = "NB0421",
    /// a session could not leave GPUs as it was, or could not go back to them
    ProcessNotSuspended = "NB0422",
    /// a kernel that is not replicated has lost its process
    ForeignKernelLost = "NB0430",
    /// a kernel in another language cannot be started
    ForeignNotStarted = "NB0431",
    /// a kernel's process ran out of memory
    OutOfMemory = "NB0440",
    /// a kernel's process cannot be isolated
    NotIsolated = "NB0441",
    /// a kernel used a GPU without a lease
    GpuWithoutLease = "NB0442",
    /// a user was filling the disk of the homes
    DiskReserveTaken = "NB0443",
    /// the gateway cannot listen on its address
    GatewayAddressUnusable = "NB0501",
    /// token missing or wrong
    Unauthorized = "NB0502",
    /// a foreign page asked without a token
    ForeignOrigin = "NB0503",
    /// the request body or query is not usable
    BadRequest = "NB0504",
    /// the request body is too large
    BodyTooLarge = "NB0505",
    /// no such kernel
    NoSuchKernel = "NB0506",
    /// no such kernelspec
    NoSuchKernelSpec = "NB0507",
    /// no such session
    NoSuchSession = "NB0508",
    /// no such page
    NoSuchPage = "NB0509",
    /// method not allowed
    MethodNotAllowed = "NB0510",
    /// no replica of the kernel could take the request in time
    KernelUnreachable = "NB0511",
    /// too many requests of this kernel are waiting
    TooManyPending = "NB0512",
    /// malformed WebSocket message
    WebSocketMessageMalformed = "NB0513",
    /// WebSocket message too large
    WebSocketMessageTooLarge = "NB0514",
    /// output lost
    OutputLost = "NB0515",
    /// environment variable refused
    BadEnvironment = "NB0516",
    /// too many kernels
    TooManyKernels = "NB0517",
    /// no such host or node
    NoSuchNode = "NB0518",
    /// the client does not read
    SlowClient = "NB0519",
    /// WebSocket connections only
    NotWebSocket = "NB0520",
    /// the session's kernel is gone
    KernelGone = "NB0521",
    /// the HTTP server ended
    HttpServerEnded = "NB0522",
    /// output that jupyter_server cannot pass on
    OutputNotPassedOn = "NB0523",
    /// JupyterLab's pages are not on this machine
    NoLab = "NB0524",
    /// The replica was not moved
    ReplicaNotMoved = "NB0530",
    /// There is no journal to read
    NoJournal = "NB0531",
    /// no such file or directory
    NoSuchFile = "NB0540",
    /// a file of that name exists
    FileExists = "NB0541",
    /// the cluster's account may not use a file
    FileDenied = "NB0542",
    /// a file cannot be read or written
    FileFailed = "NB0543",
    /// a file is too large to be shown
    FileTooLarge = "NB0544",
    /// the directory of the notebooks cannot be used
    NoNotebooks = "NB0545",
    /// a file cannot be moved to the trash
    FileNotDiscarded = "NB0546",
    /// the disk of the notebooks does not answer
    DiskSilent = "NB0547",
    /// too many large files are opened and saved at once
    NoRoomForFile = "NB0548",
    /// the user may not do this
    Forbidden = "NB0550",
    /// JupyterHub does not answer
    HubSilent = "NB0551",
    /// people's tokens would cross the network unencrypted
    PlainHttp = "NB0552",
    /// the gateway's certificate or key cannot be used
    GatewayTls = "NB0553",
    /// No control node answered in time
    NoControlNode = "NB0601",
    /// No suitable hosts for a kernel
    NoSuitableHosts = "NB0602",
    /// The kernel does not exist
    KernelUnknown = "NB0603",
    /// A replica does not exist
    ReplicaUnknown = "NB0604",
    /// The session does not exist
    SessionUnknown = "NB0605",
    /// A control request is not readable
    ControlRequestUnreadable = "NB0606",
    /// A host or node did not answer as expected
    UnexpectedAnswer = "NB0607",
    /// A restarted actor did not come up in time
    ActorNotRestarted = "NB0608",
    /// The replica is on its way out
    ReplicaLeaving = "NB0610",
    /// A replica of the kernel is moving already
    AlreadyMoving = "NB0611",
    /// No host can take the replica
    NoHostForReplica = "NB0612",
    /// Too many replicas are moving
    TooManyMoves = "NB0613",
    /// The move is not at that step
    MoveNotAtStep = "NB0614",
    /// No such host
    HostUnknown = "NB0615",
    /// Every host that fits is subscribed up to the limit
    HostsFull = "NB0620",
    /// The cluster has as many hosts as it may have
    TooManyHosts = "NB0621",
    /// A host with replicas cannot be removed
    HostHasReplicas = "NB0622",
    /// Not a host that scaling added
    HostNotScaled = "NB0623",
    /// The host is being removed
    HostLeaving = "NB0624",
    /// no such environment was added
    EnvironmentUnknown = "NB0630",
    /// an environment has that name already
    EnvironmentTaken = "NB0631",
    /// kernels use the environment
    EnvironmentInUse = "NB0632",
    /// there is no room for another environment
    EnvironmentsFull = "NB0633",
    /// the kernel is not replicated and cannot move
    NotReplicated = "NB0634",
    /// a limit of the user or their group is reached
    LimitReached = "NB0640",
    /// other cells hold the GPUs that a limit allows
    LimitInUse = "NB0641",
    /// a limit is nearly reached
    LimitNear = "NB0642",
    /// no such token
    TokenUnknown = "NB0643",
    /// this host can never give that many GPUs
    GpusImpossible = "NB0701",
    /// no GPUs came free in time
    NoRoomForGpus = "NB0702",
    /// too many requests wait for this host's GPUs
    GpuLineFull = "NB0703",
    /// the request comes from an epoch that is over
    StaleEpoch = "NB0704",
    /// the GPU lease is over
    LeaseOver = "NB0705",
    /// the GPU ledger does not answer
    LedgerSilent = "NB0706",
    /// the NVIDIA driver cannot be used
    DriverUnusable = "NB0707",
    /// a GPU cannot be read
    GpuUnreadable = "NB0708",
    /// the node was started for none of the machine's GPUs
    NoGpuVisible = "NB0709",
    /// the CUDA driver cannot suspend processes
    CheckpointUnavailable = "NB0710",
    /// a process could not be taken off its GPUs or brought back
    CheckpointFailed = "NB0711",
    /// the CUDA driver does not answer
    CheckpointSilent = "NB0712",
    /// a suspended process cannot move to other GPUs
    CheckpointFixedDevice = "NB0713",
    /// too many requests of one user wait for this host's GPUs
    UserGpuLineFull = "NB0714",
    /// a GPU of the lease failed
    LeasedGpuFailed = "NB0715",
    /// faults can be injected in simulated GPUs only
    GpuNotSimulated = "NB0716",
    /// the host has no GPU of this number
    NoSuchGpu = "NB0717",
    /// a chunk is nowhere to be found
    ChunkMissing = "NB0801",
    /// no space left for a chunk
    ChunkDiskFull = "NB0802",
    /// a copy of a chunk is damaged
    ChunkDamaged = "NB0803",
    /// a chunk did not reach enough peers in time
    ChunkCopiesMissing = "NB0804",
    /// the chunk store's files cannot be used
    ChunkStoreUnusable = "NB0805",
    /// a chunk is too large
    ChunkTooLarge = "NB0807",
    /// a chunk did not arrive in time
    ChunkLate = "NB0809",
    /// the store of cold copies cannot be used
    ColdStoreUnusable = "NB0810",
    /// a variable cannot be replicated and lives on one host
    VariablePinned = "NB0901",
    /// the Python process lost its node
    NodeLost = "NB0902",
    /// the side channel carried something that is not a frame
    SideChannelFrame = "NB0903",
    /// a cell's changes could not be captured
    CaptureFailed = "NB0904",
    /// another host would have a variable wrong
    AuditDiffers = "NB0905",
    /// a variable was not replicated because its replication was interrupted
    ReplicationInterrupted = "NB0906",
    /// a variable has not arrived on this host yet
    VariableNotHere = "NB0907",
    /// the session's tensors do not fit on the GPUs of the cell
    TensorsDoNotFit = "NB0910",
    /// CUDA runs in this process with other GPUs
    CudaHasOtherGpus = "NB0911",
    /// the cell has no such simulated GPU
    NoSuchSimulatedGpu = "NB0912",
    /// the cell has no GPU, and its code has looked for one
    CellHasNoGpu = "NB0913",
    /// a file stays on its host
    FileStays = "NB0914",
    /// a file of the session is not on this host
    FileNotHere = "NB0915",
    /// an installed package stays on its host
    PackageStays = "NB0916",
    /// a package of the project is not on this host
    PackageNotHere = "NB0917",
    /// two hosts changed a file at once
    FileChangedTwice = "NB0918",
    /// no Python was found
    NoPython = "NB0921",
    /// Python cannot make a private environment
    NoVirtualEnvironment = "NB0922",
    /// the kernel's packages could not be installed
    PackagesNotInstalled = "NB0923",
    /// the interpreter lacks what kernels need
    PythonLacksPackages = "NB0924",
    /// Python is too old
    PythonTooOld = "NB0925",
    /// the Python environment's directory cannot be used
    PythonDirectoryUnusable = "NB0926",
    /// not a Python interpreter
    PythonDoesNotRun = "NB0927",
    /// a function was compiled by another version of Python, and its source is lost
    FunctionOfAnotherPython = "NB0930",
    /// what a notebook says of its packages cannot be read
    ScriptBlockUnreadable = "NB0931",
    /// the notebook needs another version of Python
    NotebookNeedsAnotherPython = "NB0932",
    /// a package that the notebook names cannot be installed
    NotebookPackageNotInstalled = "NB0933",
}

impl Code {
    /// Whether a kernel's replica gave it: `NB04xx`.
    pub fn is_of_replica(self) -> bool {
        (Self::ExecutorLost..=Self::NotIsolated).contains(&self)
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
