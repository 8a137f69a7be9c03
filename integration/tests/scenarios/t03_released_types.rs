//! Compiled, not run: the structs and enums of 74f5774 that programs build or match, each with all its fields or variants. One more of either
//! would break such a program, and breaks this file.

#![allow(dead_code)]

macro_rules! fields {
    ($test:ident: $($path:ident)::+ { $($field:ident)+ }) => {
        fn $test(value: $($path)::+) {
            use $($path)::+ as Released;
            let Released { $($field: _),+ } = value;
        }
    };
}

macro_rules! variants {
    ($test:ident: $($path:ident)::+ { $($variant:ident)+ }) => {
        fn $test(value: $($path)::+) {
            use $($path)::+ as Released;
            match value {
                $(Released::$variant { .. })|+ => {}
            }
        }
    };
}

fields!(config_cluster_config: nbos::config::ClusterConfig { cluster nodes python environments kernel gpu objects
    scheduler mesh gateway users prices audit idle });
fields!(config_cluster_table: nbos::config::ClusterTable { name replicas });
fields!(config_node_table: nbos::config::NodeTable { name roles mesh gateway gpus });
fields!(config_python_table: nbos::config::PythonTable { interpreter packages });
variants!(config_role: nbos::config::Role { Control Host Gateway });
fields!(config_environment_table: nbos::config::EnvironmentTable { display_name interpreter packages requirements
    python });
fields!(config_loaded: nbos::config::Loaded { config effective });
variants!(config_source: nbos::config::Source { File BuiltIn });
variants!(config_error: nbos::config::Error { Unreadable Invalid });
fields!(config_problem: nbos::config::Problem { code place message });
variants!(config_ports: nbos::config::Ports { AsWritten GatewaysFrom Free });
fields!(node_node_paths: nbos::node::NodePaths { dir python stop });
fields!(up_plan: nbos::up::Plan { state lock loaded secrets python program });
variants!(up_error: nbos::up::Error { PortUnusable NotReady Gateway State });
variants!(dir_error: nbos::state_dir::Error { InUse Io NoSecret WeakSecret });
variants!(python_error: nbos::python::Error { NoPython NoSuchVersion NoVenv InstallFailed Unsupported TooOld Io
    DoesNotRun });
variants!(notebook_error: nbos::notebook::Error { Unreadable Unwritable Parameters Place NotStarted });
fields!(connection_connection: nbos::connection::Connection { urls token nodes });
fields!(connection_node_entry: nbos::connection::NodeEntry { name pid gateway mesh });
fields!(client_awaited: nbos::client::Awaited { gpus host position reason since waiting });
fields!(client_drained: nbos::client::Drained { name status left });
fields!(client_environment: nbos::client::Environment { name display_name origin spec kernels hosts });
fields!(client_environment_host: nbos::client::EnvironmentHost { host state detail });
fields!(client_gpu: nbos::client::Gpu { index uuid name state lease health memory_total memory_used kept_by vacated
    strangers });
fields!(client_host: nbos::client::Host { name incarnation status gpus replicas warm subscription_ratio
    subscription_limit waiting memory added });
fields!(client_kernel: nbos::client::Kernel { id state executor epoch cells replicas pinned work replicating moves
    resources notebook execution_count owner asleep });
fields!(client_lease: nbos::client::Lease { holder epoch since });
fields!(client_left: nbos::client::Left { kernel state why code });
fields!(client_memory: nbos::client::Memory { total available });
fields!(client_move: nbos::client::Move { from to phase why replica_id began });
fields!(client_pinned_variable: nbos::client::PinnedVariable { name type_name why home cell });
fields!(client_replica: nbos::client::Replica { host replica_id role pid applied lacks });
fields!(client_resources: nbos::client::Resources { gpus leased awaited });
fields!(client_scaled_host: nbos::client::ScaledHost { name mesh phase registered });
fields!(client_scaling: nbos::client::Scaling { version provider min max subscription_limit hosts policy });
fields!(client_limit_in_use: nbos::client::LimitInUse { whose resource most used });
fields!(client_named_token: nbos::client::NamedToken { id user role created token });
fields!(client_usage: nbos::client::Usage { by since until currency rows });
fields!(client_usage_record: nbos::client::UsageRecord { number user kernel host devices asked began ended });
fields!(client_usage_row: nbos::client::UsageRow { name leases gpu_seconds waited_seconds cost });
variants!(client_error: nbos::client::Error { BadUrl Unreachable Timeout Broken Refused Unexpected Lost Malformed });
fields!(client_kernel_model: nbos::client::KernelModel { id name execution_state last_activity connections });
fields!(client_start_options: nbos::client::StartOptions { gpus path env });
fields!(client_execute: nbos::client::Execute { code msg_id metadata silent });
fields!(client_execute_outcome: nbos::client::ExecuteOutcome { msg_id reply metadata outputs spoke_after replied_after
    ended_after });
fields!(client_cell_error: nbos::client::CellError { ename evalue traceback });
fields!(client_usage_query: nbos::client::UsageQuery { since until user });
fields!(python_options: nbos_python::Options { env working_dir starts_at_once zygote pool audit defer_above take_files
    store_within gpu_wait isolation helper max_processes cpu_weight disk_reserve visible host state notebooks
    store_has_credentials projects environments });
fields!(gpu_options: nbos_gpu::Options { max_waiting max_waiting_per_user release context driver });
variants!(gpu_gpu_options: nbos_gpu::GpuOptions { Simulated Nvml });
variants!(gpu_release_option: nbos_gpu::ReleaseOption { Auto Checkpoint Offload Respawn });
fields!(objects_options: nbos_objects::Options { port sync s3 });
fields!(scheduler_options: nbos_scheduler::Options { max_subscription policy cool_down hosts });
fields!(scheduler_hosts: nbos_scheduler::Hosts { provider min max mesh gpus within start stop });
fields!(mesh_options: nbos_mesh::Options { heartbeat_ms suspect_after_ms down_after_ms handshake_ms redial_first_ms
    redial_max_ms budget_bytes max_unauthenticated tls });
fields!(gateway_options: nbos_gateway::Options { workers allow_origin tls plain_http lab terminals kernel_argv
    max_kernels max_message_bytes max_body_bytes notebooks max_contents_bytes trash client_queue_bytes kept_bytes
    kept_seconds max_pending max_pending_bytes execute_patience_seconds ping_seconds kernelspecs logos
    pong_timeout_seconds });
fields!(gateway_gateway_options: nbos_gateway::GatewayOptions { listen token options lab closed files users
    disk_reserve accounts prices audit audit_file });
fields!(protocol_environment_spec: nbos_protocol::EnvironmentSpec { display_name interpreter packages python });
variants!(protocol_code: nbos_protocol::Code { ConfigUnreadable ConfigUnknownKey ConfigBadValue ConfigNoNodes
    ConfigBadName ConfigDuplicateName ConfigUnknownRole ConfigBadAddress ConfigDuplicateAddress ConfigControlCount
    ConfigTooManyReplicas ConfigGatewayAddress PortUnusable StateInUse StateUnusable ClusterNotReady UnknownNode
    SecretMissing SecretWeak NoClusterRuns BadGatewayAddress GatewayUnreachable GatewayRefused AnswerNotUnderstood
    ConnectionLost NoSingleKernel TraceUnreadable LoadImpossible LoadResultsUnwritable NotebookUnreadable
    NotebookUnwritable LoadJournalBrokeOff ParametersUnusable KernelNotInTime SimulationImpossible
    SimulationResultsUnwritable JournalNotReplayable RunPlaceUnusable ConnectionFileUnusable KernelspecUnusable
    HelperNotStarted HelperUnreachable MeshAddressUnusable MeshStrangeConnection MeshWrongSecret MeshVersionMismatch
    MeshTooManyHandshakes MeshHandshakeLate MeshNotAPeer MeshTls MeshConnectionFailed NodeUnreachable NodeSilent
    NodeBusy NoSuchPath RemoteFailure MessageTooLarge EndpointSilent MessageExpired MeshConfig MessageUnreadable
    UnknownReason ActorNotStarted ActorAlreadyThere ActorBadName NoSuchActor SupervisorSilent SupervisorGaveUp
    LogDamaged LogUnavailable LogFailed LogDiskFull NoLeader OutcomeUnknown NotAMember ReplicaStopped SnapshotDamaged
    MembersNotChanged BadGroupName CommandTooLarge GroupAlreadyRuns GroupFailed TooManyMessages LogLost ExecutorLost
    KernelDied OutcomeForgotten RequestUnreadable HandoverLate PythonNotStarted GpuRequestUnanswered NoExecutorYet
    StateNotStored LateChangeNotStored PinnedHomeEnded GpusNotFreeInTime GpusNotHeld GpuCountUnclear SubshellCellCut
    GpuMemoryLeft WorkLeftBehind ProcessNotSuspended ForeignKernelLost ForeignNotStarted OutOfMemory NotIsolated
    GpuWithoutLease DiskReserveTaken GatewayAddressUnusable Unauthorized ForeignOrigin BadRequest BodyTooLarge
    NoSuchKernel NoSuchKernelSpec NoSuchSession NoSuchPage MethodNotAllowed KernelUnreachable TooManyPending
    WebSocketMessageMalformed WebSocketMessageTooLarge OutputLost BadEnvironment TooManyKernels NoSuchNode SlowClient
    NotWebSocket KernelGone HttpServerEnded OutputNotPassedOn NoLab ReplicaNotMoved NoJournal NoSuchFile FileExists
    FileDenied FileFailed FileTooLarge NoNotebooks FileNotDiscarded DiskSilent NoRoomForFile Forbidden HubSilent
    PlainHttp GatewayTls NoControlNode NoSuitableHosts KernelUnknown ReplicaUnknown SessionUnknown
    ControlRequestUnreadable UnexpectedAnswer ActorNotRestarted ReplicaLeaving AlreadyMoving NoHostForReplica
    TooManyMoves MoveNotAtStep HostUnknown HostsFull TooManyHosts HostHasReplicas HostNotScaled HostLeaving
    EnvironmentUnknown EnvironmentTaken EnvironmentInUse EnvironmentsFull NotReplicated LimitReached LimitInUse
    LimitNear TokenUnknown GpusImpossible NoRoomForGpus GpuLineFull StaleEpoch LeaseOver LedgerSilent DriverUnusable
    GpuUnreadable NoGpuVisible CheckpointUnavailable CheckpointFailed CheckpointSilent CheckpointFixedDevice
    UserGpuLineFull LeasedGpuFailed GpuNotSimulated NoSuchGpu ChunkMissing ChunkDiskFull ChunkDamaged ChunkCopiesMissing
    ChunkStoreUnusable ChunkTooLarge ChunkLate ColdStoreUnusable VariablePinned NodeLost SideChannelFrame CaptureFailed
    AuditDiffers ReplicationInterrupted VariableNotHere TensorsDoNotFit CudaHasOtherGpus NoSuchSimulatedGpu CellHasNoGpu
    FileStays FileNotHere PackageStays PackageNotHere FileChangedTwice NoPython NoVirtualEnvironment
    PackagesNotInstalled PythonLacksPackages PythonTooOld PythonDirectoryUnusable PythonDoesNotRun
    FunctionOfAnotherPython ScriptBlockUnreadable NotebookNeedsAnotherPython NotebookPackageNotInstalled });
variants!(consensus_error: nbos_consensus::Error { LogDamaged LogUnavailable LogFailed NoLeader Timeout NotMember
    Recovering Stopped SnapshotDamaged MembersChanged BadGroupId TooLarge AlreadyRunning Internal });
variants!(objects_error: nbos_objects::Error { NotFound NoSpace Corrupt NotEnough Storage TooLarge Late Cold Supervision });

/// A program's own state machine has these methods and no others.
struct Machine;

impl nbos_consensus::StateMachine for Machine {
    fn apply(&mut self, _index: u64, _command: &[u8]) -> bytes::Bytes {
        bytes::Bytes::new()
    }

    fn snapshot(&self) -> bytes::Bytes {
        bytes::Bytes::new()
    }

    fn restore(&mut self, _snapshot: &[u8]) -> Result<(), String> {
        Ok(())
    }
}

const _: fn(&nbos_python::Chunks, Vec<nbos_objects::BlobId>) = nbos_python::Chunks::pull;
const _: fn(&nbos_python::Chunks) -> u64 = nbos_python::Chunks::lacking;
