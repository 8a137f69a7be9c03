//! One process of a foreign kernel: its GPUs leased, started, connected, fed and ended.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use nbos_protocol::{Channel, InstalledKernel, JupyterMessage};
use nbos_python::{Enclosure, Guard, Options, Owner, Process, Program, Remote, Signer};
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use zeromq::{DealerSocket, Socket, SocketOptions, SocketRecv, SocketSend, SubSocket, ZmqMessage};

use crate::gpus::{Held, Wanted};
use crate::place::Place;

/// Julia compiles for half a minute before it answers, on a machine with other work.
const START_WITHIN: Duration = Duration::from_secs(90);

/// Pause before a kernel that has not been heard on iopub is asked again, doubled each time.
const FIRST_NUDGE: Duration = Duration::from_millis(20);
const LONGEST_NUDGE: Duration = Duration::from_millis(1_000);

/// `msg_id`s of our own questions begin with this; their answers are not for clients.
const NUDGE_PREFIX: &str = "nbos-nudge-";

/// Bytes of messages on their way from the process to its clients; beyond this its sockets are not read.
const FLOW_BYTES: usize = 32 << 20;

/// Messages waiting to be written to one socket of the process.
const MAX_WAITING: usize = 1_024;

/// From the end of a process's sockets to its own.
const END_WITHIN: Duration = Duration::from_secs(2);

const ENDED_ON_PURPOSE: &str = "it was ended on purpose";

/// What a process is started with.
pub(crate) struct Start {
    /// Tells its events from those of the process before.
    pub(crate) number: u64,
    pub(crate) name: String,
    pub(crate) kernel: InstalledKernel,
    /// They have the variables of all kernels; those of the kernelspec come on top.
    pub(crate) options: Options,
    /// The kernel's own, which come last.
    pub(crate) own_env: BTreeMap<String, String>,
    pub(crate) cwd: Option<PathBuf>,
    /// GPUs that it has for as long as it lives.
    pub(crate) gpus: Option<Wanted>,
    pub(crate) guard: Guard,
    /// Where its private directory is made.
    pub(crate) below: PathBuf,
    pub(crate) owner: Owner,
}

pub(crate) struct Flow {
    pub(crate) number: u64,
    pub(crate) event: Event,
    /// Gives its bytes back when the event has been handled.
    pub(crate) permit: Option<OwnedSemaphorePermit>,
}

pub(crate) enum Event {
    Ready {
        gpus: u32,
    },
    Message {
        channel: Channel,
        message: JupyterMessage,
    },
    /// Always the last one.
    Ended {
        why: String,
    },
}

pub(crate) type Sink = Arc<dyn Fn(Flow) + Send + Sync>;

/// Orders to a process. Dropping it ends the process.
pub(crate) struct Handle {
    pub(crate) number: u64,
    shell: mpsc::Sender<JupyterMessage>,
    control: mpsc::Sender<JupyterMessage>,
    stdin: mpsc::Sender<JupyterMessage>,
    remote: Arc<OnceLock<Remote>>,
    killed: CancellationToken,
}

impl Handle {
    /// Whether it was taken: not when the queue is full or the process gone.
    #[must_use]
    pub(crate) fn send(&self, channel: Channel, message: JupyterMessage) -> bool {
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

    /// `SIGINT` to the process and what it has started, as Jupyter sends it.
    pub(crate) fn interrupt(&self) {
        if let Some(remote) = self.remote.get() {
            remote.interrupt();
        }
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        self.remote.get().map(Remote::pid)
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.killed.cancel();
    }
}

/// Starts a process in the background.
pub(crate) fn spawn(start: Start, sink: Sink) -> Handle {
    let (shell, shell_inbox) = mpsc::channel(MAX_WAITING);
    let (control, control_inbox) = mpsc::channel(MAX_WAITING);
    let (stdin, stdin_inbox) = mpsc::channel(MAX_WAITING);
    let (remote, killed) = (Arc::new(OnceLock::new()), CancellationToken::new());
    let handle = Handle {
        number: start.number,
        shell,
        control,
        stdin,
        remote: Arc::clone(&remote),
        killed: killed.clone(),
    };
    let outlet = Outlet {
        number: start.number,
        flow: Arc::new(Semaphore::new(FLOW_BYTES)),
        sink,
    };
    let inboxes = [shell_inbox, control_inbox, stdin_inbox];
    nbos_supervision::spawn(async move {
        let why = live(start, inboxes, &outlet, &remote, &killed).await;
        outlet.tell(Event::Ended { why });
    });
    handle
}

#[derive(Clone)]
struct Outlet {
    number: u64,
    flow: Arc<Semaphore>,
    sink: Sink,
}

impl Outlet {
    fn tell(&self, event: Event) {
        let (number, permit) = (self.number, None);
        (self.sink)(Flow { number, event, permit });
    }

    /// Waits while too much is on its way: what the process sends meanwhile stays in its own memory.
    async fn pass(&self, channel: Channel, message: JupyterMessage) {
        let share = u32::try_from(message.size().clamp(256, FLOW_BYTES)).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.flow).acquire_many_owned(share).await.ok();
        let (number, event) = (self.number, Event::Message { channel, message });
        (self.sink)(Flow { number, event, permit });
    }
}

/// Runs the process to its end; says why it ended.
async fn live(
    start: Start,
    inboxes: [mpsc::Receiver<JupyterMessage>; 3],
    outlet: &Outlet,
    remote: &OnceLock<Remote>,
    killed: &CancellationToken,
) -> String {
    let held = match &start.gpus {
        None => None,
        Some(wanted) => tokio::select! {
            held = wanted.lease() => match held {
                Ok(held) => Some(held),
                Err(refusal) => return format!("it got no GPUs: {refusal}"),
            },
            () = killed.cancelled() => return ENDED_ON_PURPOSE.to_owned(),
        },
    };
    let (place, mut child) = match launch(&start, held.as_ref()).await {
        Ok(launched) => launched,
        Err(why) => return why,
    };
    let id = child.id();
    let _ = remote.set(child.remote());
    start.guard.watch_process(&child).await;
    // From now on: a slow start takes longer than the lease.
    let lease = async {
        match &held {
            Some(held) => held.renew().await,
            None => std::future::pending().await,
        }
    };
    let why = tokio::select! {
        why = lease => why,
        // The sockets of a process that died may close before its end is seen, which says more.
        why = serve(&place, inboxes, outlet, held.as_ref()) => tokio::time::timeout(END_WITHIN, child.wait()).await.unwrap_or(why),
        status = child.wait() => status,
        () = killed.cancelled() => ENDED_ON_PURPOSE.to_owned(),
    };
    child.end().await;
    start.guard.forget(id).await;
    drop(held);
    place.dir.above_log(why)
}

async fn launch(start: &Start, held: Option<&Held>) -> Result<(Place, Process), String> {
    let enclosure = start.options.is_isolated().then(|| enclosure(start)).transpose()?;
    let place = Place::make(&start.below, &start.name, enclosure.as_ref())
        .map_err(|error| format!("its connection file cannot be made: {error}"))?;
    let mut env = start.options.env.clone();
    env.extend(
        start
            .kernel
            .env
            .iter()
            .map(|(name, value)| (name.clone(), expanded(value))),
    );
    env.extend(start.own_env.clone());
    if let Some(held) = held {
        let uuids: Vec<&str> = held.lease.devices.iter().map(|device| device.uuid.as_str()).collect();
        env.extend(["CUDA_VISIBLE_DEVICES", "NBOS_GPUS"].map(|name| (name.to_owned(), uuids.join(","))));
    }
    let program = Program {
        argv: arguments(&start.kernel, &place.file)
            .into_iter()
            .map(Into::into)
            .collect(),
        env: env
            .into_iter()
            .map(|(name, value)| (name.into(), value.into()))
            .collect(),
        cwd: start.cwd.clone().filter(|cwd| cwd.is_dir()),
        store_has_credentials: start.options.store_has_credentials,
    };
    let process = Process::start(program, &place.dir, enclosure.as_ref()).await?;
    Ok((place, process))
}

/// The owner's enclosure, which shows the kernelspec and its program.
fn enclosure(start: &Start) -> Result<Arc<Enclosure>, String> {
    let mut enclosure = Enclosure::new(&start.options, &start.owner, &start.below)?;
    enclosure.show(Path::new(&start.kernel.dir));
    let program = &arguments(&start.kernel, Path::new(""))[0];
    let path = std::env::var_os("PATH").unwrap_or_default();
    // An absolute path takes the place of the directory that it is joined to.
    if let Some(program) = std::env::split_paths(&path)
        .map(|dir| dir.join(program))
        .find(|file| file.is_file())
    {
        enclosure.show_program(&program);
    }
    Ok(Arc::new(enclosure))
}

/// The command line, with what Jupyter fills in.
fn arguments(kernel: &InstalledKernel, file: &Path) -> Vec<String> {
    let file = file.display().to_string();
    let fill = |argument: &String| {
        argument
            .replace("{connection_file}", &file)
            .replace("{resource_dir}", &kernel.dir)
    };
    let mut argv: Vec<String> = kernel.argv.iter().map(fill).collect();
    // In a kernelspec `python` means the interpreter of the environment in which the kernelspec was installed.
    let prefix = Path::new(&kernel.dir).ancestors().nth(4);
    let own = prefix
        .map(|prefix| prefix.join("bin/python"))
        .filter(|own| own.is_file());
    if let Some(own) = own.filter(|_| matches!(argv[0].as_str(), "python" | "python3")) {
        argv[0] = own.display().to_string();
    }
    argv
}

/// `${NAME}` in a variable of a kernelspec stands for one of the node's.
fn expanded(value: &str) -> String {
    let mut text = String::new();
    let mut rest = value;
    while let Some((before, after)) = rest.split_once("${") {
        let Some((name, after)) = after.split_once('}') else {
            break;
        };
        // What the node keeps from user code is not to be had this way either.
        let known = (!name.starts_with("NBOS_")).then(|| std::env::var(name).ok()).flatten();
        text.push_str(before);
        text.push_str(&known.unwrap_or_else(|| format!("${{{name}}}")));
        rest = after;
    }
    text + rest
}

struct Sockets {
    shell: DealerSocket,
    control: DealerSocket,
    stdin: DealerSocket,
    iopub: SubSocket,
}

/// Connects, and moves messages both ways until something breaks; says what.
async fn serve(
    place: &Place,
    [shell, control, stdin]: [mpsc::Receiver<JupyterMessage>; 3],
    outlet: &Outlet,
    held: Option<&Held>,
) -> String {
    let signer = Signer::new(&place.key);
    let sockets = match tokio::time::timeout(START_WITHIN, connect(place, &signer)).await {
        Ok(Ok(sockets)) => sockets,
        Ok(Err(why)) => return format!("its sockets cannot be used: {why}"),
        Err(_) => return format!("it did not answer within {} s", START_WITHIN.as_secs()),
    };
    let gpus = held.map_or(0, |held| held.lease.devices.len());
    outlet.tell(Event::Ready {
        gpus: u32::try_from(gpus).unwrap_or(u32::MAX),
    });
    tokio::select! {
        why = both_ways(Channel::Shell, sockets.shell, &signer, outlet, shell) => why,
        why = both_ways(Channel::Control, sockets.control, &signer, outlet, control) => why,
        why = both_ways(Channel::Stdin, sockets.stdin, &signer, outlet, stdin) => why,
        why = outputs(sockets.iopub, place, &signer, outlet) => why,
    }
}

async fn connect(place: &Place, signer: &Signer) -> Result<Sockets, String> {
    let ports = place.ports;
    let identity = Uuid::new_v4().simple().to_string();
    let mut sockets = Sockets {
        shell: dealer(&place.endpoint(ports.shell).await, &identity).await?,
        control: dealer(&place.endpoint(ports.control).await, &identity).await?,
        // Kernels ask for input at the identity that sent the cell.
        stdin: dealer(&place.endpoint(ports.stdin).await, &identity).await?,
        iopub: SubSocket::new(),
    };
    let broken = |error: zeromq::ZmqError| error.to_string();
    let iopub = place.endpoint(ports.iopub).await;
    sockets.iopub.connect(&iopub).await.map_err(broken)?;
    sockets.iopub.subscribe("").await.map_err(broken)?;
    // From the first output that is heard on, none is lost.
    let (mut answered, mut heard, mut asked) = (false, false, 0_u32);
    while !heard || !answered {
        asked += 1;
        sockets.shell.send(signer.encode(&nudge(asked))).await.map_err(broken)?;
        let until = Instant::now() + FIRST_NUDGE.saturating_mul(1 << asked.min(8)).min(LONGEST_NUDGE);
        while !heard || !answered {
            tokio::select! {
                reply = sockets.shell.recv() => {
                    reply.map_err(broken)?;
                    answered = true;
                }
                output = sockets.iopub.recv() => {
                    output.map_err(broken)?;
                    heard = true;
                }
                () = tokio::time::sleep_until(until) => break,
            }
        }
    }
    Ok(sockets)
}

async fn dealer(endpoint: &str, identity: &str) -> Result<DealerSocket, String> {
    let mut options = SocketOptions::default();
    let identity = identity
        .parse()
        .map_err(|error| format!("a socket's identity is not valid: {error}"))?;
    options.peer_identity(identity);
    let mut socket = DealerSocket::with_options(options);
    socket.connect(endpoint).await.map_err(|error| error.to_string())?;
    Ok(socket)
}

fn nudge(number: u32) -> JupyterMessage {
    let header = json!({
        "msg_id": format!("{NUDGE_PREFIX}{number}"), "msg_type": "kernel_info_request",
        "session": "nbos", "username": "nbos", "date": nbos_protocol::time::iso8601(0), "version": "5.4",
    });
    JupyterMessage::build(&header, Bytes::from_static(b"{}"), &json!({}))
}

async fn both_ways(
    channel: Channel,
    socket: DealerSocket,
    signer: &Signer,
    outlet: &Outlet,
    mut inbox: mpsc::Receiver<JupyterMessage>,
) -> String {
    let (mut send, mut recv) = socket.split();
    let reader = async {
        loop {
            match recv.recv().await {
                Ok(zmq) => pass(channel, zmq, signer, outlet).await,
                Err(error) => return format!("its {} socket broke: {error}", channel.name()),
            }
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

async fn outputs(mut socket: SubSocket, place: &Place, signer: &Signer, outlet: &Outlet) -> String {
    loop {
        place.dir.trim_log();
        match socket.recv().await {
            Ok(zmq) => pass(Channel::Iopub, zmq, signer, outlet).await,
            Err(error) => return format!("its iopub socket broke: {error}"),
        }
    }
}

async fn pass(channel: Channel, zmq: ZmqMessage, signer: &Signer, outlet: &Outlet) {
    match signer.decode(zmq) {
        Ok(message) if message.parent_fields().msg_id.starts_with(NUDGE_PREFIX) => {}
        Ok(message) => outlet.pass(channel, message).await,
        Err(error) => tracing::warn!(%error, channel = channel.name(), "kernel message dropped"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_line_is_filled_in_as_jupyter_does() {
        let dir = tempfile::tempdir().expect("a directory");
        let resources = dir.path().join("share/jupyter/kernels/bash");
        let kernel = InstalledKernel {
            argv: ["python", "-f", "{connection_file}", "--dir={resource_dir}"]
                .map(str::to_owned)
                .to_vec(),
            dir: resources.display().to_string(),
            ..InstalledKernel::default()
        };
        let file = Path::new("/run/c.json");
        let dir_argument = format!("--dir={}", resources.display());
        assert_eq!(arguments(&kernel, file), ["python", "-f", "/run/c.json", &dir_argument]);
        let own = dir.path().join("bin/python");
        std::fs::create_dir_all(dir.path().join("bin")).expect("a directory");
        std::fs::write(&own, "").expect("a file");
        assert_eq!(arguments(&kernel, file)[0], own.display().to_string());
    }

    #[test]
    fn variables_are_expanded_and_secrets_are_not() {
        let home = std::env::var("PATH").expect("a path");
        assert_eq!(expanded("/opt/r:${PATH}:x"), format!("/opt/r:{home}:x"));
        assert_eq!(expanded("${NBOS_TOKEN} ${open"), "${NBOS_TOKEN} ${open");
    }
}
