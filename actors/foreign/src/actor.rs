//! The kernel's one replica: passes messages between its process and the clients' gateways, and starts the process anew when it ends.

mod sending;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use nbos_gpu::{LeaseRequest, Terms};
use nbos_kernel::Outbox;
use nbos_mesh::codec::{self, to_bytes};
use nbos_mesh::{Delivery, Responder};
use nbos_protocol::{
    CellSeq, Channel, Code, Cursor, Epoch, EventBody, ExecutionState, HeaderFields, JupyterMessage, KernelId,
    KernelSpec, NodeName, Origin, Refusal, ReplicaInfo, ReplicaReply, ReplicaRequest, Role, execution_state,
    replica_path,
};
use nbos_supervision::{Status, Tree};
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use serde_json::{Value, json};

use crate::cells::{Asked, Cells};
use crate::gpus::Wanted;
use crate::keeper::Services;
use crate::process::{self, Event, Flow, Handle, Start};
use crate::specs::installed;

/// Subscriptions expire, and events that the mesh did not take are tried again.
const TICK: Duration = Duration::from_millis(1_000);

/// Messages for a process that is not up yet.
const MAX_BACKLOG: usize = 256;

/// A process that lives for a shorter time than this is started again only when a client asks for something.
const LIVED: Duration = Duration::from_secs(5);

pub(crate) struct Replica;

/// Which kernel this is.
#[derive(Clone)]
pub(crate) struct Identity {
    pub(crate) kernel: KernelId,
    pub(crate) replica: u64,
    pub(crate) spec: KernelSpec,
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
    Process(Flow),
    LargeSent {
        gateway: NodeName,
        cursor: Cursor,
        sent: Result<(), nbos_mesh::Error>,
    },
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
            Message::Process(_) | Message::LargeSent { .. } | Message::Tick | Message::Info(_) => Err(()),
        }
    }
}

pub(crate) struct State {
    about: Arguments,
    myself: ActorRef<Message>,
    process: Option<Handle>,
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
    restarting: Vec<Responder>,
    /// What the next cell is to say on its stderr.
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

    async fn pre_start(&self, myself: ActorRef<Message>, about: Arguments) -> Result<State, ActorProcessingErr> {
        let Identity {
            kernel,
            replica,
            lives,
            lost,
            ..
        } = &about.identity;
        about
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
            about,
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
            last_activity: now(),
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
                if state
                    .process
                    .as_ref()
                    .is_some_and(|process| process.number == flow.number)
                {
                    state.hear(flow.event);
                }
                drop(flow.permit);
            }
            Message::LargeSent { gateway, cursor, sent } => state.large_sent(&gateway, cursor, &sent),
            Message::Tick => state.outbox.expire(now()),
            Message::Info(port) => drop(port.send(state.info())),
        }
        state.flush();
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Message>, state: &mut State) -> Result<(), ActorProcessingErr> {
        let path = replica_path(state.about.identity.kernel);
        state.about.services.host.mesh.unregister(&path);
        state.process = None;
        Ok(())
    }
}

impl State {
    fn start(&mut self) {
        let Arguments { identity, services, .. } = &self.about;
        let host = &services.host;
        self.status = ExecutionState::Starting;
        self.failure = None;
        self.processes += 1;
        self.began = Instant::now();
        let name = identity.spec.name.clone();
        let Some(kernel) = installed(services.prefix.as_deref()).remove(&name) else {
            return self.give_up(format!("the kernelspec `{name}` is not installed on this host"));
        };
        let spec = &identity.spec;
        let request = LeaseRequest {
            holder: identity.kernel.to_string(),
            user: spec.user().to_owned(),
            epoch: (self.outbox.epoch().0 << 16) + self.processes,
            count: spec.gpus,
            memory: spec.vram,
            prefers: Vec::new(),
            within: Duration::from_secs(host.options.gpu_wait),
            terms: Terms::Firm,
        };
        let cwd = host
            .options
            .directory_of(identity.kernel, spec, std::path::Path::is_dir);
        let start = Start {
            number: self.processes,
            name,
            kernel,
            options: host.options.clone(),
            own_env: spec.env.clone(),
            owner: nbos_python::Owner::of(spec, cwd.as_deref()),
            cwd,
            gpus: (spec.gpus > 0).then(|| Wanted {
                gpus: host.gpus.clone(),
                meter: host.meter.clone(),
                person: spec.person(),
                kernel: identity.kernel,
                request,
            }),
            guard: host.guard.clone(),
            below: services.sockets.clone(),
        };
        let myself = self.myself.clone();
        let sink = Arc::new(move |flow| drop(myself.cast(Message::Process(flow))));
        self.process = Some(process::spawn(start, sink));
        self.note(Status::Starting, None);
    }

    fn deliver(&mut self, delivery: Delivery) {
        let Some(responder) = delivery.reply else {
            return;
        };
        let reply = match codec::decode::<ReplicaRequest>(&delivery.body) {
            Ok(ReplicaRequest::Submit {
                origin,
                channel,
                fields,
                message,
            }) => self.submit(&origin, channel, &fields, message),
            Ok(ReplicaRequest::Subscribe {
                gateway,
                listeners,
                seen,
            }) => {
                let connections = u32::try_from(listeners.len()).unwrap_or(u32::MAX);
                self.outbox.subscribe(now(), &gateway, Some(connections), seen);
                for listener in listeners.iter().filter(|listener| listener.is_new) {
                    self.tell_again(listener.connection, &gateway);
                }
                ReplicaReply::Subscribed {
                    epoch: self.outbox.epoch(),
                    status: self.state(),
                }
            }
            Ok(ReplicaRequest::Unsubscribe { gateway }) => {
                self.outbox.unsubscribe(&gateway);
                ReplicaReply::Done
            }
            Ok(ReplicaRequest::Interrupt) => {
                self.interrupt();
                ReplicaReply::Done
            }
            Ok(ReplicaRequest::Restart) => {
                self.restarting.push(responder);
                return self.restart();
            }
            Ok(ReplicaRequest::Info) => ReplicaReply::Info(Box::new(self.info())),
            Ok(ReplicaRequest::Place) => ReplicaReply::Place(None),
            // A foreign kernel keeps no outputs for notebooks without an open page.
            Ok(ReplicaRequest::Cells { .. }) => ReplicaReply::Cells(Vec::new()),
            Ok(_) => ReplicaReply::Refused(Refusal::new(
                Code::NotReplicated,
                format!(
                    "kernel {} is one process on this host: it cannot move",
                    self.about.identity.kernel
                ),
            )),
            Err(error) => {
                let why = format!("the request is not readable: {error}");
                return responder.send(Err(Refusal::new(Code::RequestUnreadable, why)));
            }
        };
        responder.send(Ok(to_bytes(&reply)));
    }

    fn submit(
        &mut self,
        origin: &Origin,
        channel: Channel,
        fields: &HeaderFields,
        message: JupyterMessage,
    ) -> ReplicaReply {
        // A gateway that submits a cell wants its outputs, from the first one on.
        self.outbox.subscribe(now(), &origin.gateway, None, None);
        self.last_activity = now();
        if self.process.is_none() {
            self.start();
        }
        let is_up = !matches!(self.status, ExecutionState::Starting | ExecutionState::Dead);
        if !is_up && self.backlog.len() >= MAX_BACKLOG {
            return ReplicaReply::Busy;
        }
        if fields.msg_type == "execute_request" {
            match self.cells.ask(&fields.msg_id, origin, &message.header) {
                Asked::New => {}
                Asked::Open => return ReplicaReply::Accepted,
                Asked::Full => return ReplicaReply::Busy,
                Asked::Answered(reply) => {
                    self.reply(Channel::Shell, *reply);
                    return ReplicaReply::Accepted;
                }
            }
        } else {
            self.cells.remember(&fields.msg_id, origin.clone());
        }
        match &self.process {
            Some(process) if is_up => {
                if !process.send(channel, message) {
                    tracing::warn!("a kernel's process does not take messages, ending it");
                    self.ended("it did not take messages any more");
                }
            }
            Some(_) => self.backlog.push_back((channel, message)),
            // It could not be started: the cell is told why.
            None => self.fail_cells(),
        }
        ReplicaReply::Accepted
    }

    /// What the process says.
    fn hear(&mut self, event: Event) {
        match event {
            Event::Ready { gpus } => {
                (self.status, self.gpus) = (ExecutionState::Idle, gpus);
                self.note(Status::Running, None);
                for (channel, message) in std::mem::take(&mut self.backlog) {
                    let sent = self
                        .process
                        .as_ref()
                        .is_some_and(|process| process.send(channel, message));
                    if !sent {
                        tracing::warn!("a message for a kernel's new process is lost");
                    }
                }
                for waiting in std::mem::take(&mut self.restarting) {
                    waiting.send(Ok(to_bytes(&ReplicaReply::Done)));
                }
            }
            Event::Message { channel, message } => self.pass_on(channel, message),
            Event::Ended { why } => self.ended(&why),
        }
    }

    fn pass_on(&mut self, channel: Channel, mut message: JupyterMessage) {
        self.last_activity = now();
        message.set_session(&self.session);
        let header = message.header_fields().unwrap_or_default();
        let asked = message.parent_fields().msg_id;
        if channel != Channel::Iopub {
            if header.msg_type == "execute_reply" {
                self.finished += 1;
                let content: Value = serde_json::from_slice(&message.content).unwrap_or_default();
                self.execution_count = content["execution_count"].as_u64().unwrap_or(self.execution_count);
                self.cells.answer(&asked, &message);
            }
            return self.reply(channel, message);
        }
        let begins = header.msg_type == "status" && execution_state(&message).as_deref() == Some("busy");
        let parent = message.parent_header.clone();
        let cell = self.cells.output(&asked);
        let is_cell = cell.is_some();
        self.outbox.publish(&EventBody::Iopub { cell, message });
        if let Some(why) = self.notice.take_if(|_| begins && is_cell) {
            let text = format!(
                "[{}] {why}. This kernel is not replicated: it has begun anew on {}, without the variables of earlier cells\n",
                Code::ForeignKernelLost,
                self.about.services.host.mesh.local()
            );
            self.publish(&asked, parent, "stream", &json!({"name": "stderr", "text": text}));
        }
    }

    /// An answer or an input request goes to the client that asked, if that is known.
    fn reply(&mut self, channel: Channel, message: JupyterMessage) {
        if let Some(origin) = self.cells.sender(&message.parent_fields().msg_id).cloned() {
            let gateway = origin.gateway.clone();
            let body = EventBody::Reply {
                origin,
                channel,
                message,
            };
            self.outbox.publish_to(now(), &gateway, body);
        }
    }

    fn interrupt(&mut self) {
        let Some(process) = &self.process else { return };
        let by_message = installed(self.about.services.prefix.as_deref())
            .get(&self.about.identity.spec.name)
            .is_some_and(|kernel| kernel.by_message);
        if by_message {
            let header = self.header("interrupt_request");
            let message = JupyterMessage::build(&header, Bytes::from_static(b"{}"), &json!({}));
            if self
                .process
                .as_ref()
                .is_some_and(|process| process.send(Channel::Control, message))
            {
                return;
            }
            tracing::warn!("a kernel's process does not take an interrupt");
        } else {
            process.interrupt();
        }
    }

    /// A user wants a new process.
    fn restart(&mut self) {
        self.process = None;
        self.notice = None;
        self.backlog.clear();
        self.failure = Some("the kernel was restarted".to_owned());
        self.fail_cells();
        self.execution_count = 0;
        self.session = format!("{}-{}", self.about.identity.kernel, self.processes);
        self.start();
    }

    /// The process has ended by itself.
    fn ended(&mut self, why: &str) {
        tracing::info!(why, "process of a foreign kernel ended");
        let was_up = !matches!(self.status, ExecutionState::Starting | ExecutionState::Dead);
        self.process = None;
        self.gpus = 0;
        if !was_up {
            return self.give_up(why.to_owned());
        }
        self.note(Status::Restarting, Some(why));
        self.failure = Some(format!(
            "the kernel's variables are gone, because its process ended: {why}"
        ));
        self.fail_cells();
        self.notice = Some("its process had ended".to_owned());
        self.execution_count = 0;
        if self.began.elapsed() >= LIVED {
            self.start();
        } else {
            self.status = ExecutionState::Dead;
        }
    }

    /// The process did not come up. The next request tries again.
    fn give_up(&mut self, why: String) {
        tracing::warn!(why, "a foreign kernel cannot be started");
        self.note(Status::Failed, Some(&why));
        self.process = None;
        self.status = ExecutionState::Dead;
        let refusal = Refusal::new(Code::ForeignNotStarted, format!("the kernel cannot be started: {why}"));
        for waiting in std::mem::take(&mut self.restarting) {
            waiting.send(Ok(to_bytes(&ReplicaReply::Refused(refusal.clone()))));
        }
        self.failure = Some(refusal.message);
        self.backlog.clear();
        self.fail_cells();
    }

    /// Ends all cells that the process had or was to get with the reason for its end.
    fn fail_cells(&mut self) {
        let why = self.failure.clone().unwrap_or_default();
        let code = match self.status {
            ExecutionState::Dead => Code::ForeignNotStarted,
            _ => Code::ForeignKernelLost,
        };
        let text = format!("[{code}] {why}");
        let error = json!({"ename": "KernelDied", "evalue": text, "traceback": [format!("KernelDied: {text}")]});
        for (msg_id, parent) in self.cells.unanswered() {
            self.publish(&msg_id, parent.clone(), "error", &error);
            let mut content = error.clone();
            content["status"] = json!("error");
            content["execution_count"] = json!(0);
            let header = self.header("execute_reply");
            let reply = JupyterMessage::build(&header, parent.clone(), &content);
            self.cells.answer(&msg_id, &reply);
            self.reply(Channel::Shell, reply);
            self.publish(&msg_id, parent, "status", &json!({"execution_state": "idle"}));
        }
    }

    /// Tells all clients something in the place of the process.
    fn publish(&mut self, msg_id: &str, parent: Bytes, msg_type: &str, content: &Value) {
        let message = JupyterMessage::build(&self.header(msg_type), parent, content);
        let cell = self.cells.output(msg_id);
        self.outbox.publish(&EventBody::Iopub { cell, message });
    }

    fn header(&mut self, msg_type: &str) -> Value {
        self.messages += 1;
        json!({
            "msg_id": format!("nbos-{}-{}-{}", self.about.identity.replica, now(), self.messages),
            "msg_type": msg_type,
            "session": self.session,
            "username": "nbos",
            "date": nbos_protocol::time::iso8601(now()),
            "version": "5.4",
        })
    }

    /// Kernels call themselves idle after each small question, also while a cell runs.
    fn state(&self) -> ExecutionState {
        match self.status {
            ExecutionState::Idle if self.cells.has_open() => ExecutionState::Busy,
            status => status,
        }
    }

    fn info(&self) -> ReplicaInfo {
        let Identity { kernel, replica, .. } = self.about.identity;
        let host = self.about.services.host.mesh.local().clone();
        ReplicaInfo {
            kernel,
            replica,
            role: Role::Executor,
            pid: self.process.as_ref().and_then(Handle::pid),
            applied: CellSeq(self.finished),
            cells: CellSeq(self.finished),
            epoch: self.outbox.epoch(),
            executor: Some(host.clone()),
            host,
            state: self.state(),
            last_activity_us: self.last_activity,
            // What such a kernel has at work in the background is not known, so it never counts as idle.
            idle_since_us: None,
            asleep: false,
            connections: self.outbox.connections(),
            execution_count: self.execution_count,
            pinned: Vec::new(),
            work: None,
            gpus: self.gpus,
            awaited: None,
            replicating: None,
            retired: false,
            log: 0,
            lacks: 0,
        }
    }

    /// The process is not an actor, but people look for it in the tree.
    fn note(&self, status: Status, error: Option<&str>) {
        let Arguments {
            tree, path, identity, ..
        } = &self.about;
        tree.note(&format!("{path}/{}", identity.spec.name), "process", status, error);
    }
}

/// Unix time, microseconds.
fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}
