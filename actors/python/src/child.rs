//! Starts one Python process and moves messages between it and the replica actor until it ends.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use nbos_objects::BlobId;
use nbos_protocol::{Channel, JupyterMessage, Refusal};
use tokio::net::UnixStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use zeromq::{DealerSocket, SocketRecv, SocketSend, SubSocket};

use crate::Chunks;
use crate::boot::{Booted, NUDGE_PREFIX, Sockets};
use crate::buffers::Buffers;
use crate::event::ChildEvent;
use crate::flood::Gauge;
use crate::launch::KernelEnv;
use crate::process::Remote;
use crate::process_dir::ProcessDir;
use crate::pythons::Pythons;
use crate::side::{self, Frame, Order};
use crate::wire::Signer;

/// Tells one process's events from those of the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChildId(pub u64);

/// Bytes of events on their way from one child to its replica actor; beyond this the child's sockets are not read.
const FLOW_BYTES: usize = 32 << 20;

/// Messages waiting to be written to one socket of the child.
const MAX_WAITING: usize = 1_024;

/// Orders waiting to be written to the side channel; an apply carries inline bytes only.
const MAX_ORDERS: usize = 16;

/// Chunks of the child handed to the store at once: enough to keep disk and network busy, 16 MiB in memory.
const CHUNKS_AT_ONCE: usize = 4;

/// From the end of a process's sockets to the news of its own, for which Linux first has to take its memory back.
const END_WITHIN: Duration = Duration::from_secs(2);

/// What the replica actor gets, with its share of the flow-control budget.
pub struct Flow {
    pub id: ChildId,
    pub event: ChildEvent,
    /// Gives the bytes back when the event has been handled.
    pub permit: Option<OwnedSemaphorePermit>,
}

/// Orders to a running child.
pub struct ChildHandle {
    pub id: ChildId,
    shell: mpsc::Sender<JupyterMessage>,
    control: mpsc::Sender<JupyterMessage>,
    stdin: mpsc::Sender<JupyterMessage>,
    side: mpsc::Sender<Order>,
    killed: CancellationToken,
    remote: Arc<std::sync::OnceLock<Remote>>,
}

impl ChildHandle {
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
    pub fn orders(&self) -> mpsc::Sender<Order> {
        self.side.clone()
    }

    /// `SIGINT` to the process and to the subprocesses in its group, as Jupyter sends it: what waits for them would go on waiting. Until the
    /// process answers there is nothing to interrupt.
    pub fn interrupt(&self) {
        if let Some(remote) = self.remote.get() {
            remote.interrupt();
        }
    }

    pub fn kill(&self) {
        self.killed.cancel();
    }

    pub fn pid(&self) -> Option<u32> {
        self.remote.get().map(Remote::pid)
    }
}

impl Drop for ChildHandle {
    fn drop(&mut self) {
        self.killed.cancel();
    }
}

/// Where a child's events go.
pub type Sink = Arc<dyn Fn(Flow) + Send + Sync>;

/// What one process is started with.
pub struct Start {
    pub id: ChildId,
    pub pythons: Pythons,
    /// Says which of them.
    pub kernelspec: String,
    pub given: KernelEnv,
    pub chunks: Chunks,
}

/// Starts a process in the background. Its first event is `Ready` or `Exited`; its last is always `Exited`.
pub fn spawn(start: Start, sink: Sink) -> ChildHandle {
    let (shell, shell_inbox) = mpsc::channel(MAX_WAITING);
    let (control, control_inbox) = mpsc::channel(MAX_WAITING);
    let (stdin, stdin_inbox) = mpsc::channel(MAX_WAITING);
    let (side, side_inbox) = mpsc::channel(MAX_ORDERS);
    let killed = CancellationToken::new();
    let remote = Arc::new(std::sync::OnceLock::new());
    let handle = ChildHandle {
        id: start.id,
        shell,
        control,
        stdin,
        side: side.clone(),
        killed: killed.clone(),
        remote: Arc::clone(&remote),
    };
    let life = Life {
        flow: Arc::new(Semaphore::new(FLOW_BYTES)),
        sink,
        id: start.id,
        killed,
        remote,
        inboxes: Inboxes {
            shell: shell_inbox,
            control: control_inbox,
            stdin: stdin_inbox,
            side: side_inbox,
            answers: side,
        },
    };
    nbos_supervision::spawn(life.live(start));
    handle
}

struct Inboxes {
    shell: mpsc::Receiver<JupyterMessage>,
    control: mpsc::Receiver<JupyterMessage>,
    stdin: mpsc::Receiver<JupyterMessage>,
    side: mpsc::Receiver<Order>,
    /// For answers that need no replica.
    answers: mpsc::Sender<Order>,
}

struct Life {
    flow: Arc<Semaphore>,
    sink: Sink,
    id: ChildId,
    killed: CancellationToken,
    remote: Arc<std::sync::OnceLock<Remote>>,
    inboxes: Inboxes,
}

#[derive(Clone)]
struct Outlet {
    flow: Arc<Semaphore>,
    sink: Sink,
    id: ChildId,
    remote: Arc<std::sync::OnceLock<Remote>>,
}

impl Outlet {
    /// For the few that must not wait.
    fn tell(&self, event: ChildEvent) {
        (self.sink)(Flow {
            id: self.id,
            event,
            permit: None,
        });
    }

    /// Waits while too much is on its way: what the child sends meanwhile stays in its own memory.
    async fn put(&self, event: ChildEvent, bytes: usize) {
        let share = u32::try_from(bytes.clamp(256, FLOW_BYTES)).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.flow).acquire_many_owned(share).await.ok();
        (self.sink)(Flow {
            id: self.id,
            event,
            permit,
        });
    }
}

impl Life {
    async fn live(self, start: Start) {
        let Self {
            flow,
            sink,
            id,
            killed,
            remote,
            inboxes,
        } = self;
        let outlet = Outlet { flow, sink, id, remote };
        let why = match run(start, &outlet, &killed, inboxes).await {
            Ok(why) | Err(why) => why,
        };
        (outlet.sink)(Flow {
            id,
            event: ChildEvent::Exited { why },
            permit: None,
        });
    }
}

/// Runs the process to its end; both results say why it ended.
async fn run(start: Start, outlet: &Outlet, killed: &CancellationToken, inboxes: Inboxes) -> Result<String, String> {
    let began = Instant::now();
    let Booted {
        mut process,
        files,
        stream,
        sockets,
        signer,
        guard,
    } = tokio::select! {
        pool = start.pythons.of(&start.kernelspec) => pool?.take_or_boot(&start.given, killed).await?,
        () = killed.cancelled() => return Ok("it was ended on purpose".to_owned()),
    };
    let id = process.id();
    tracing::debug!(pid = id, took = ?began.elapsed(), "python process ready");
    let _ = outlet.remote.set(process.remote());
    outlet.put(ChildEvent::Ready { pid: id }, 0).await;
    let pumps = pump(
        stream,
        sockets,
        &files.dir,
        signer,
        outlet,
        inboxes,
        start.chunks.clone(),
    );
    let result = {
        // Asked for once: a zygote can tell an exit status a single time.
        let ended = process.wait();
        tokio::pin!(ended);
        tokio::select! {
            // The sockets of a process that died may close before its end is seen, which says more.
            why = pumps => match tokio::time::timeout(END_WITHIN, &mut ended).await {
                Ok(status) => Ok(files.dir.above_log(status)),
                Err(_) => Err(files.dir.above_log(why)),
            },
            status = &mut ended => Ok(files.dir.above_log(status)),
            () = killed.cancelled() => Ok("it was ended on purpose".to_owned()),
        }
    };
    process.end().await;
    guard.forget(id).await;
    result
}

/// Moves messages both ways until something breaks; says what.
async fn pump(
    stream: UnixStream,
    sockets: Sockets,
    dir: &ProcessDir,
    signer: Signer,
    outlet: &Outlet,
    inboxes: Inboxes,
    chunks: Chunks,
) -> String {
    let (side_read, side_write) = stream.into_split();
    tokio::select! {
        why = pump_dealer(Channel::Shell, sockets.shell, signer.clone(), outlet.clone(), inboxes.shell) => why,
        why = pump_dealer(Channel::Control, sockets.control, signer.clone(), outlet.clone(), inboxes.control) => why,
        why = pump_dealer(Channel::Stdin, sockets.stdin, signer.clone(), outlet.clone(), inboxes.stdin) => why,
        why = pump_iopub(sockets.iopub, dir, signer, outlet.clone()) => why,
        why = pump_side(side_read, outlet.clone(), chunks.clone(), inboxes.answers) => why,
        why = pump_orders(side_write, inboxes.side, chunks) => why,
    }
}

async fn pump_dealer(
    channel: Channel,
    socket: DealerSocket,
    signer: Signer,
    outlet: Outlet,
    mut inbox: mpsc::Receiver<JupyterMessage>,
) -> String {
    let (mut send, mut recv) = socket.split();
    let reader = async {
        loop {
            let zmq = match recv.recv().await {
                Ok(zmq) => zmq,
                Err(error) => return format!("its {} socket broke: {error}", channel.name()),
            };
            emit(&signer, zmq, channel, &outlet).await;
        }
    };
    let writer = async {
        while let Some(message) = inbox.recv().await {
            if let Err(error) = send.send(signer.encode(&message)).await {
                return format!("its {} socket broke: {error}", channel.name());
            }
        }
        // The handle is gone, and the process with it soon.
        std::future::pending().await
    };
    tokio::select! { why = reader => why, why = writer => why }
}

async fn pump_iopub(mut socket: SubSocket, dir: &ProcessDir, signer: Signer, outlet: Outlet) -> String {
    let (began, mut gauge) = (Instant::now(), Gauge::default());
    loop {
        dir.trim_log();
        let zmq = match socket.recv().await {
            Ok(zmq) => zmq,
            Err(error) => return format!("its iopub socket broke: {error}"),
        };
        if gauge.step(began.elapsed(), zmq.iter().map(Bytes::len).sum())
            && let Some(remote) = outlet.remote.get()
        {
            remote.report_flood();
        }
        emit(&signer, zmq, Channel::Iopub, &outlet).await;
    }
}

async fn emit(signer: &Signer, zmq: zeromq::ZmqMessage, channel: Channel, outlet: &Outlet) {
    match signer.decode(zmq) {
        Ok(message) if message.parent_fields().msg_id.starts_with(NUDGE_PREFIX) => {}
        Ok(message) => {
            let bytes = message.size();
            outlet.put(ChildEvent::Message { channel, message }, bytes).await;
        }
        Err(error) => tracing::warn!(%error, channel = channel.name(), "kernel message dropped"),
    }
}

async fn pump_side(
    read: tokio::net::unix::OwnedReadHalf,
    outlet: Outlet,
    chunks: Chunks,
    answers: mpsc::Sender<Order>,
) -> String {
    let mut read = tokio::io::BufReader::with_capacity(64 << 10, read);
    let mut taking = Taking {
        tasks: JoinSet::new(),
        outlet: outlet.clone(),
        chunks,
        refused: None,
    };
    let mut buffers = Buffers::default();
    loop {
        let event = match side::read(&mut read, &buffers).await {
            Ok(Frame::Chunk { id, bytes, save }) => match taking.add(id, bytes, save).await {
                Ok(()) => continue,
                Err(why) => return why,
            },
            // A delta is one cell's, and a cell is one at a time: no budget, or a large one could wait for itself.
            Ok(Frame::Delta { delta, save }) => {
                buffers.release();
                if let Err(why) = taking.finish().await {
                    return why;
                }
                if let Some((need, failure)) = save.zip(taking.refusal_of(save)) {
                    let answer = Err(failure.to_string());
                    // The orders' pump ends only with this one.
                    let _ = answers.send(Order::Answer { need, answer }).await;
                    continue;
                }
                ChildEvent::Delta(delta)
            }
            Ok(Frame::Applied { id, failed }) => ChildEvent::Applied { id, failed },
            Ok(Frame::Need { id, keys }) => ChildEvent::Need { id, keys },
            Ok(Frame::Touched { id, names, gpu }) => ChildEvent::Touched { id, names, gpu },
            Ok(Frame::Released(released)) => {
                side::tell_release(&released);
                ChildEvent::Released(released)
            }
            Ok(Frame::Cuda { shown }) => ChildEvent::Cuda { shown },
            Ok(Frame::Vacated { indices }) => ChildEvent::Vacated { indices },
            Ok(Frame::Aside { against }) => ChildEvent::Aside { against },
            // A package's chunks have to be in the store before the question that names them.
            Ok(Frame::Ask { id, question }) => match taking.finish().await {
                Ok(()) => ChildEvent::Ask { id, question },
                Err(why) => return why,
            },
            Ok(Frame::Files { id, paths }) => ChildEvent::Files { id, paths },
            Ok(Frame::Hello | Frame::Begun) => continue,
            Err(error) => return format!("its side channel broke: {error}"),
        };
        outlet.put(event, 0).await;
    }
}

/// Chunks on their way from the child to the store. While the store has no room nothing more is read, and the child waits.
struct Taking {
    /// Each gives the number of the save point that its chunk belongs to, if it does.
    tasks: JoinSet<(Option<u64>, Result<BlobId, Refusal>)>,
    outlet: Outlet,
    chunks: Chunks,
    /// The last save point of which a chunk could not be stored. The process goes on without it.
    refused: Option<(u64, Refusal)>,
}

impl Taking {
    async fn add(&mut self, id: BlobId, bytes: Bytes, save: Option<u64>) -> Result<(), String> {
        while self.tasks.len() >= CHUNKS_AT_ONCE {
            self.next().await?;
        }
        if self.refusal_of(save).is_some() {
            return Ok(());
        }
        let (chunks, outlet) = (self.chunks.clone(), self.outlet.clone());
        self.tasks.spawn(async move {
            let waits = |failure| outlet.tell(ChildEvent::ChunkWaits(failure));
            let taken = match save {
                Some(_) => chunks.for_running_cell(0).take_in(id, bytes, drop).await,
                None => chunks.take_in(id, bytes, waits).await,
            };
            (save, taken.map(|()| id))
        });
        Ok(())
    }

    fn refusal_of(&self, save: Option<u64>) -> Option<&Refusal> {
        let refused = self.refused.as_ref().filter(|(refused, _)| Some(*refused) == save);
        refused.map(|(_, failure)| failure)
    }

    /// All that came so far is stored.
    async fn finish(&mut self) -> Result<(), String> {
        while !self.tasks.is_empty() {
            self.next().await?;
        }
        Ok(())
    }

    async fn next(&mut self) -> Result<(), String> {
        match self.tasks.join_next().await {
            Some(Ok((_, Ok(id)))) => self.outlet.put(ChildEvent::Chunk(id), 0).await,
            Some(Ok((Some(save), Err(failure)))) => {
                self.chunks.forget_progress();
                // A save point that was given up may fail after a later one.
                if self.refused.as_ref().is_none_or(|(refused, _)| *refused < save) {
                    self.refused = Some((save, failure));
                }
            }
            Some(Ok((None, Err(failure)))) => {
                let why = format!("what it captured could not be stored: {failure}");
                self.outlet.put(ChildEvent::ChunkLost(failure), 0).await;
                return Err(why);
            }
            Some(Err(broken)) => return Err(format!("what it captured could not be stored: {broken}")),
            None => {}
        }
        Ok(())
    }
}

async fn pump_orders(
    mut write: tokio::net::unix::OwnedWriteHalf,
    mut inbox: mpsc::Receiver<Order>,
    chunks: Chunks,
) -> String {
    while let Some(order) = inbox.recv().await {
        if let Err(error) = side::write(&mut write, &order, &chunks).await {
            return format!("its side channel broke: {error}");
        }
    }
    std::future::pending().await
}
