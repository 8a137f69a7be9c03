//! The kernel's one replica: passes messages between its process and the clients' gateways, and starts the process anew when it ends.

mod lifecycle;
mod outputs;
mod requests;
mod sending;

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use nbos_kernel::Outbox;
use nbos_mesh::Delivery;
use nbos_mesh::internal::Caller;
use nbos_protocol::internal::Specification;
use nbos_protocol::time::now_us;
use nbos_protocol::{
    Channel, Cursor, Epoch, ExecutionState, JupyterMessage, KernelId, NodeName, ReplicaInfo, replica_path,
};
use nbos_python::internal::{Envelope, ProcessHandle};
use nbos_supervision::Tree;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};

use crate::cells::Cells;
use crate::reconciler::Services;

/// Subscriptions expire, and events that the mesh did not take are tried again.
const TICK: Duration = Duration::from_millis(1_000);

pub(crate) struct Replica;

/// Which kernel this is.
#[derive(Clone)]
pub(crate) struct Identity {
    pub(crate) kernel: KernelId,
    pub(crate) replica: u64,
    pub(crate) spec: Specification,
    /// Lives of this replica before this one: each has ended with its variables.
    pub(crate) lives: u64,
    /// The host that was lost with the kernel's last process.
    pub(crate) lost: Option<NodeName>,
}

#[derive(Clone)]
pub(crate) struct Arguments {
    pub(crate) identity: Identity,
    pub(crate) services: Services,
    pub(crate) tree: Tree,
    pub(crate) path: String,
}

pub(crate) enum Message {
    Delivery(Delivery),
    Process(Envelope),
    LargeSent {
        gateway: NodeName,
        cursor: Cursor,
        sent: Result<(), nbos_mesh::Error>,
    },
    Relocated(Box<Specification>),
    Tick,
    Info(RpcReplyPort<ReplicaInfo>),
}

impl ractor::Message for Message {}

impl From<Delivery> for Message {
    fn from(delivery: Delivery) -> Self {
        Self::Delivery(delivery)
    }
}

impl TryFrom<Message> for Delivery {
    type Error = ();

    fn try_from(message: Message) -> Result<Self, ()> {
        match message {
            Message::Delivery(delivery) => Ok(delivery),
            Message::Process(_)
            | Message::LargeSent { .. }
            | Message::Relocated(_)
            | Message::Tick
            | Message::Info(_) => Err(()),
        }
    }
}

pub(crate) struct State {
    arguments: Arguments,
    myself: ActorRef<Message>,
    process: Option<ProcessHandle>,
    processes: u64,
    began: Instant,
    /// Of the process: `Idle` when it can take cells.
    status: ExecutionState,
    /// Why there is no process, where it could not be started.
    failure: Option<String>,
    gpus: u32,
    cells: Cells,
    finished: u64,
    execution_count: u64,
    backlog: VecDeque<(Channel, JupyterMessage)>,
    /// Users who wait for a restart.
    restarting: Vec<Caller>,
    /// The reason for a new process, which the next cell says on its stderr.
    notice: Option<String>,
    /// Session id in all messages to clients. Front ends take another one for a restart, and throw away what they have yet to show of the
    /// time before: it changes when a user restarts the kernel, and not when the process has died and its last cell says so.
    session: String,
    messages: u64,
    last_activity: u64,
    outbox: Outbox,
    /// Gateways that a large event is on its way to.
    large: BTreeSet<NodeName>,
}

impl Actor for Replica {
    type Msg = Message;
    type State = State;
    type Arguments = Arguments;

    async fn pre_start(&self, myself: ActorRef<Message>, arguments: Arguments) -> Result<State, ActorProcessingErr> {
        let Identity {
            kernel,
            replica,
            lives,
            lost,
            ..
        } = &arguments.identity;
        arguments
            .services
            .host
            .mesh
            .register(&replica_path(*kernel), myself.get_derived());
        myself.send_interval(TICK, || Message::Tick);
        let mut outbox = Outbox::default();
        // Gateways drop what comes with an older epoch, so each life has a newer one than all before.
        outbox.new_epoch(Epoch((replica << 16) + lives + 1));
        let notice = match lost {
            Some(host) => Some(format!("host {host} was lost")),
            None => (*lives > 0).then(|| "the node of its host was restarted".to_owned()),
        };
        let mut state = State {
            session: kernel.to_string(),
            arguments,
            myself,
            process: None,
            processes: 0,
            began: Instant::now(),
            status: ExecutionState::Starting,
            failure: None,
            gpus: 0,
            cells: Cells::default(),
            finished: 0,
            execution_count: 0,
            backlog: VecDeque::new(),
            restarting: Vec::new(),
            notice,
            messages: 0,
            last_activity: now_us(),
            outbox,
            large: BTreeSet::new(),
        };
        state.start();
        Ok(state)
    }

    async fn handle(
        &self,
        _: ActorRef<Message>,
        message: Message,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Delivery(delivery) => state.deliver(delivery),
            Message::Process(flow) => {
                if state.process.as_ref().is_some_and(|process| process.id == flow.id) {
                    state.hear(flow.event);
                }
                drop(flow.permit);
            }
            Message::LargeSent { gateway, cursor, sent } => state.large_sent(&gateway, cursor, &sent),
            Message::Relocated(spec) => state.arguments.identity.spec = *spec,
            Message::Tick => state.outbox.expire(now_us()),
            Message::Info(port) => drop(port.send(state.info())),
        }
        state.flush();
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Message>, state: &mut State) -> Result<(), ActorProcessingErr> {
        let path = replica_path(state.arguments.identity.kernel);
        state.arguments.services.host.mesh.unregister(&path);
        if let Some(process) = state.exit() {
            nbos_supervision::spawn(process.ended());
        }
        Ok(())
    }
}
