//! Drives one Jupyter kernel process, of Python or another language: moves messages between it and its replica actor until it ends.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt as _;
use nbos_protocol::internal::set_meta;
use nbos_protocol::{Channel, JupyterMessage};
use serde::Serialize;
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use zeromq::{DealerSocket, SocketRecv, SocketSend, SubSocket, ZmqMessage};

use crate::event::ProcessEvent;
use crate::flood::Gauge;
use crate::guard_handle::Guard;
use crate::process::{Process, Remote};
use crate::process_dir::ProcessDir;
use crate::side::ShimOrder;
use crate::sockets::{NUDGE_PREFIX, Sockets, own_request};
use crate::wire::Signer;

/// Bytes of events on their way from one child to its replica actor; beyond this the child's sockets are not read.
const FLOW_BYTES: usize = 32 << 20;

/// Messages waiting to be written to one socket of the child.
const MAX_WAITING: usize = 1_024;

/// From the end of a process's sockets to the news of its own, for which Linux first has to take its memory back.
const END_WITHIN: Duration = Duration::from_secs(2);

/// A process has so long to end by itself, as under jupyter_server.
pub const EXIT_WITHIN: Duration = Duration::from_secs(5);

const EXIT_ID: &str = "exit";

pub(crate) const ENDED_ON_PURPOSE: &str = "it was ended on purpose";

/// Tells one process's events from those of the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChildId(pub u64);

/// The part of its end that a Python process carries out (`nbos_kernel/internal/run/ending.py`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Exit {
    /// It calls the functions of `atexit`, and all destructors.
    Whole,
    /// It leaves its temporary folders, because a fork or an export may need them.
    KeepingFolders,
    /// It closes only the objects that no other process has.
    OfPins,
}

/// An event for the replica actor, with its share of the flow-control budget.
pub struct Envelope {
    pub id: ChildId,
    pub event: ProcessEvent,
    /// Gives the bytes back when the event has been handled.
    pub permit: Option<OwnedSemaphorePermit>,
}

/// Orders to a running child. Dropping the handle ends the process.
pub struct ProcessHandle {
    pub id: ChildId,
    shell: mpsc::Sender<JupyterMessage>,
    control: mpsc::Sender<JupyterMessage>,
    stdin: mpsc::Sender<JupyterMessage>,
    pub(crate) side: mpsc::Sender<ShimOrder>,
    killed: CancellationToken,
    exiting: CancellationToken,
    gone: CancellationToken,
    remote: Arc<OnceLock<Remote>>,
}

impl ProcessHandle {
    /// Whether it was taken: not when the queue is full or the process gone.
    #[must_use]
    pub fn send(&self, channel: Channel, message: JupyterMessage) -> bool {
        let sender = match channel {
            Channel::Shell => &self.shell,
            Channel::Control => &self.control,
            Channel::Stdin => &self.stdin,
            // Clients do not write to iopub.
            Channel::Iopub => return true,
        };
        if let Some(remote) = self.remote.get() {
            remote.gets_work();
        }
        sender.try_send(message).is_ok()
    }

    /// Where changes of state and questions go; each is answered with an event.
    pub fn orders(&self) -> mpsc::Sender<ShimOrder> {
        self.side.clone()
    }

    /// `SIGINT` to the process and to the subprocesses in its group, as Jupyter sends it: what waits for them would go on waiting. Until the
    /// process answers there is nothing to interrupt.
    pub fn interrupt(&self) {
        if let Some(remote) = self.remote.get() {
            remote.interrupt();
        }
    }

    /// Asks the process to end by itself, and kills it after [`EXIT_WITHIN`].
    #[doc(hidden)]
    pub fn exit(&self, exit: Exit) {
        let mut request = own_request(EXIT_ID, "shutdown_request", &json!({"restart": false}));
        set_meta(&mut request, "exit", json!(exit));
        let _ = self.send(Channel::Control, request);
        self.exiting.cancel();
    }

    /// Returns when the process has ended.
    #[doc(hidden)]
    pub async fn ended(self) {
        self.gone.cancelled().await;
    }

    pub fn kill(&self) {
        self.killed.cancel();
    }

    pub fn pid(&self) -> Option<u32> {
        self.remote.get().map(Remote::pid)
    }
}

impl Drop for ProcessHandle {
    fn drop(&mut self) {
        self.killed.cancel();
    }
}

/// Where a child's events go.
pub type EventSink = Arc<dyn Fn(Envelope) + Send + Sync>;

/// The other end of a [`ProcessHandle`]: the task that starts a process hands it to this value.
#[non_exhaustive]
pub struct Driver {
    pub(crate) outlet: Outlet,
    pub(crate) killed: CancellationToken,
    exiting: CancellationToken,
    remote: Arc<OnceLock<Remote>>,
    /// Of shell, control and stdin.
    inboxes: [mpsc::Receiver<JupyterMessage>; 3],
}

impl Driver {
    /// Runs `life` in the background; both its results say why the process has ended. The first event is `Ready` or `Exited`, and the last is
    /// always `Exited`.
    #[doc(hidden)]
    pub fn start<F>(id: ChildId, sink: EventSink, life: impl FnOnce(Self) -> F) -> ProcessHandle
    where
        F: Future<Output = Result<String, String>> + Send + 'static,
    {
        let [(shell, to_shell), (control, to_control), (stdin, to_stdin)] = [MAX_WAITING; 3].map(mpsc::channel);
        let handle = ProcessHandle {
            id,
            shell,
            control,
            stdin,
            // Only Python processes have a side channel.
            side: mpsc::channel(1).0,
            killed: CancellationToken::new(),
            exiting: CancellationToken::new(),
            gone: CancellationToken::new(),
            remote: Arc::default(),
        };
        let flow = Arc::new(Semaphore::new(FLOW_BYTES));
        let exit_heard = CancellationToken::new();
        let outlet = Outlet {
            flow,
            sink,
            id,
            exit_heard,
        };
        let life = life(Self {
            outlet: outlet.clone(),
            killed: handle.killed.clone(),
            exiting: handle.exiting.clone(),
            remote: Arc::clone(&handle.remote),
            inboxes: [to_shell, to_control, to_stdin],
        });
        let gone = handle.gone.clone();
        // The task outlives the handle only to end and reap the process, which has a deadline.
        nbos_supervision::spawn(async move {
            let (Ok(why) | Err(why)) = AssertUnwindSafe(Box::pin(life))
                .catch_unwind()
                .await
                .unwrap_or_else(|_| Err("the node's task for it panicked".to_owned()));
            gone.cancel();
            outlet.tell(ProcessEvent::Exited { why });
        });
        handle
    }

    /// Waits for work that precedes the process, unless the handle ends the wait.
    pub async fn unless_killed<T>(&self, work: impl Future<Output = T>) -> Result<T, String> {
        let done = self.killed.run_until_cancelled(work).await;
        done.ok_or_else(|| ENDED_ON_PURPOSE.to_owned())
    }

    /// Drives a process that the guard watches, ends it, and says why it ended. `beside` serves further connections to the process and returns
    /// when one breaks. `revoked` returns when the process must end at once.
    pub async fn run(
        self,
        mut process: Process,
        guard: &Guard,
        dir: &ProcessDir,
        connecting: impl Future<Output = Result<Sockets, String>>,
        beside: impl Future<Output = String>,
        revoked: impl Future<Output = String>,
    ) -> String {
        let remote = self.remote.get_or_init(|| process.remote());
        let (outlet, [shell, control, stdin]) = (&self.outlet, self.inboxes);
        let pumps = async {
            let sockets = match connecting.await {
                Ok(sockets) => sockets,
                Err(why) => return why,
            };
            outlet.tell(ProcessEvent::Ready { pid: remote.pid() });
            let signer = &sockets.signer;
            let of_jupyter = async {
                let why = tokio::select! {
                    why = outlet.pump(Channel::Shell, sockets.shell, signer, shell) => why,
                    why = outlet.pump(Channel::Control, sockets.control, signer, control) => why,
                    why = outlet.pump(Channel::Stdin, sockets.stdin, signer, stdin) => why,
                    why = outlet.pump_iopub(sockets.iopub, signer, dir, remote) => why,
                    () = outlet.exit_heard.cancelled() => ENDED_ON_PURPOSE.to_owned(),
                };
                // Python closes its sockets before its last files.
                if self.exiting.is_cancelled() {
                    std::future::pending::<()>().await;
                }
                why
            };
            tokio::select! { why = of_jupyter => why, why = beside => why }
        };
        let overdue = async {
            self.exiting.cancelled().await;
            tokio::time::sleep(EXIT_WITHIN).await;
            tracing::warn!(pid = remote.pid(), "process has not ended by itself in time");
        };
        let why = {
            // The end is asked for once: a zygote can tell an exit status a single time.
            let mut ended = std::pin::pin!(process.wait());
            tokio::select! {
                // The sockets of a process that died may close before its end is seen, which says more.
                why = pumps => dir.above_log(tokio::time::timeout(END_WITHIN, &mut ended).await.unwrap_or(why)),
                status = &mut ended => dir.above_log(status),
                why = revoked => dir.above_log(why),
                () = self.killed.cancelled() => ENDED_ON_PURPOSE.to_owned(),
                () = overdue => ENDED_ON_PURPOSE.to_owned(),
            }
        };
        guard.end(process).await;
        why
    }
}

/// The way of a child's events to its replica actor.
#[derive(Clone)]
pub(crate) struct Outlet {
    flow: Arc<Semaphore>,
    sink: EventSink,
    id: ChildId,
    /// The process has answered the request to end. Its sockets are left then, or they would try to connect again.
    exit_heard: CancellationToken,
}

impl Outlet {
    /// For the few events that must not wait.
    pub(crate) fn tell(&self, event: ProcessEvent) {
        let (id, permit) = (self.id, None);
        (self.sink)(Envelope { id, event, permit });
    }

    /// Waits while too much is on its way: what the child sends meanwhile stays in its own memory.
    pub(crate) async fn put(&self, event: ProcessEvent, bytes: usize) {
        let share = u32::try_from(bytes.clamp(256, FLOW_BYTES)).unwrap_or(u32::MAX);
        let (id, permit) = (self.id, Arc::clone(&self.flow).acquire_many_owned(share).await.ok());
        (self.sink)(Envelope { id, event, permit });
    }

    /// Moves messages both ways until the socket breaks; says how.
    async fn pump(
        &self,
        channel: Channel,
        socket: DealerSocket,
        signer: &Signer,
        mut inbox: mpsc::Receiver<JupyterMessage>,
    ) -> String {
        let (mut send, mut recv) = socket.split();
        let reader = async {
            loop {
                match recv.recv().await {
                    Ok(zmq) => self.pass(channel, zmq, signer).await,
                    Err(error) => return error,
                }
            }
        };
        let writer = async {
            while let Some(message) = inbox.recv().await {
                if let Err(error) = send.send(signer.encode(&message)).await {
                    return error;
                }
            }
            // The handle is gone, and the process with it soon.
            std::future::pending().await
        };
        let error = tokio::select! { error = reader => error, error = writer => error };
        format!("its {} socket broke: {error}", channel.name())
    }

    async fn pump_iopub(&self, mut socket: SubSocket, signer: &Signer, dir: &ProcessDir, remote: &Remote) -> String {
        let (began, mut gauge) = (Instant::now(), Gauge::default());
        loop {
            dir.trim_log();
            let zmq = match socket.recv().await {
                Ok(zmq) => zmq,
                Err(error) => return format!("its iopub socket broke: {error}"),
            };
            if gauge.step(began.elapsed(), zmq.iter().map(Bytes::len).sum()) {
                remote.report_flood();
            }
            self.pass(Channel::Iopub, zmq, signer).await;
        }
    }

    async fn pass(&self, channel: Channel, zmq: ZmqMessage, signer: &Signer) {
        match signer.decode(zmq) {
            Ok(message) => match message.parent_fields().msg_id.strip_prefix(NUDGE_PREFIX) {
                Some(EXIT_ID) if channel == Channel::Control => self.exit_heard.cancel(),
                Some(_) => {}
                None => {
                    let bytes = message.size();
                    self.put(ProcessEvent::Message { channel, message }, bytes).await;
                }
            },
            Err(error) => tracing::warn!(%error, channel = channel.name(), "kernel message dropped"),
        }
    }
}
