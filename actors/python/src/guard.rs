//! The guard: one small process a node that stops or ends the node's Python processes when the node cannot.
//!
//! A node that is killed or stands still leaves its Python processes running user code while another replica takes over. The guard prevents
//! that (invariant 3). It reads orders from a pipe. A process that runs a cell has a time until which it may run: then the guard stops it,
//! with all that it has started, and a later time lets it go on. End of file means that the node is gone: every process is killed, the
//! node's peers are told, and the directory of the sockets is removed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use nbos_isolation::{Helper, lineage};
use nbos_mesh::{Farewell, Timing};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::process::Process;
use crate::secrets::withhold;
use crate::sys::boot_time;

/// The time of a process that is armed without one is renewed this often: at least five renewals may be late.
const BEAT: Duration = Duration::from_millis(200);

/// Attempts to remove the sockets, half a second in all: a killed process is gone long before.
const REMOVALS: u32 = 10;
const REMOVAL_PAUSE: Duration = Duration::from_millis(50);

/// Orders to the guard in flight; each is a few bytes and the guard reads at once.
const MAX_ORDERS: usize = 1_024;

/// Tells the guard about a node's Python processes. Cheap to clone.
#[derive(Clone)]
pub struct Guard {
    /// Orders that may wait their turn.
    orders: mpsc::Sender<Order>,
    /// The same pipe, for short orders that must have left this process when their call returns. It does not block.
    pipe: Arc<OwnedFd>,
    lost: CancellationToken,
}

enum Order {
    Line(String),
    Silence(Duration),
    /// The process may run for as long as this node does, or is not limited any more.
    Armed(u32, bool),
}

impl Guard {
    /// Starts the guard process: `program guard SOCKETS`. That directory is this life's of the node alone: it goes with the node.
    pub fn start(program: &Path, sockets: &Path) -> std::io::Result<Self> {
        let mut command = tokio::process::Command::new(program);
        // User code of the same account can read its environment.
        withhold(&mut command, true);
        crate::guard_entry::mark(&mut command, sockets)?;
        let mut child = command
            .arg("guard")
            .arg(sockets)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            // A guard must outlive a signal to the node's group.
            .process_group(0)
            .spawn()?;
        let mut input = child
            .stdin
            .take()
            .ok_or_else(|| std::io::Error::other("the guard has no input"))?;
        let pipe = Arc::new(input.as_fd().try_clone_to_owned()?);
        let (orders, mut inbox) = mpsc::channel(MAX_ORDERS);
        let lost = CancellationToken::new();
        let told = lost.clone();
        tokio::spawn(async move {
            let mut beat = tokio::time::interval(BEAT);
            beat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            let (mut armed, mut silence) = (BTreeSet::new(), Timing::default().silence());
            loop {
                let lines = tokio::select! {
                    order = inbox.recv() => match order {
                        Some(Order::Line(line)) => line,
                        Some(Order::Silence(time)) => {
                            silence = time;
                            continue;
                        }
                        Some(Order::Armed(pid, is_armed)) => {
                            armed.retain(|other| *other != pid);
                            armed.extend(is_armed.then_some(pid));
                            limit(pid, is_armed.then_some(silence))
                        }
                        None => break,
                    },
                    _ = beat.tick(), if !armed.is_empty() => armed.iter().map(|pid| limit(*pid, Some(silence))).collect(),
                    _ = child.wait() => break,
                };
                if input.write_all(lines.as_bytes()).await.is_err() {
                    break;
                }
            }
            told.cancel();
        });
        Ok(Self { orders, pipe, lost })
    }

    /// Sets how long the node may be silent before a process of [`Guard::arm`] is stopped.
    pub async fn set_timing(&self, timing: Timing) {
        self.order(Order::Silence(timing.silence())).await;
    }

    /// Kill this process group when the node is gone.
    pub async fn watch(&self, pid: u32) {
        self.order(Order::Line(format!("watch {pid}\n"))).await;
    }

    /// As [`Guard::watch`]; the guard asks the helper to stop an isolated process.
    pub async fn watch_process(&self, process: &Process) {
        match process.helper() {
            Some(helper) => {
                let line = format!("watch {} {}\n", process.id(), helper.display());
                self.order(Order::Line(line)).await;
            }
            None => self.watch(process.id()).await,
        }
    }

    /// The process has ended.
    pub async fn forget(&self, pid: u32) {
        self.order(Order::Line(format!("forget {pid}\n"))).await;
        self.disarm(pid).await;
    }

    /// The guard sends this when the node is gone.
    pub async fn set_farewell(&self, farewell: &Farewell) {
        self.order(Order::Line(format!("farewell {farewell}\n"))).await;
    }

    /// Lets a watched process run for this time from now, or without a limit. The order holds even if the node stands still right after it.
    pub fn let_run(&self, pid: u32, time: Option<Duration>) {
        let line = limit(pid, time);
        // A pipe takes a short line whole or not at all.
        if nix::unistd::write(&*self.pipe, line.as_bytes()).is_err() {
            self.order_later(Order::Line(line));
        }
    }

    /// Stops the process while the node is silent.
    pub async fn arm(&self, pid: u32) {
        self.order(Order::Armed(pid, true)).await;
    }

    pub async fn disarm(&self, pid: u32) {
        self.order(Order::Armed(pid, false)).await;
    }

    /// As [`Guard::arm`] or [`Guard::disarm`], for a caller that cannot wait.
    pub fn set_armed(&self, pid: u32, armed: bool) {
        self.order_later(Order::Armed(pid, armed));
    }

    /// Resolves when the guard process ended: without it the node must not run cells.
    pub async fn lost(&self) {
        self.lost.cancelled().await;
    }

    fn order_later(&self, order: Order) {
        if let Err(mpsc::error::TrySendError::Full(order)) = self.orders.try_send(order) {
            let guard = self.clone();
            tokio::spawn(async move { guard.order(order).await });
        }
    }

    async fn order(&self, order: Order) {
        // A closed channel means that the guard is gone, which `lost` tells.
        let _ = self.orders.send(order).await;
    }
}

/// The order names a moment and not a span, so that it cannot grow while it waits in the pipe.
fn limit(pid: u32, time: Option<Duration>) -> String {
    match time {
        Some(time) => format!("until {pid} {}\n", (boot_time() + time).as_millis()),
        None => format!("free {pid}\n"),
    }
}

/// The guard process itself: reads orders from `input` until its end. Blocking; returns when there is nothing left to guard.
pub fn run_guard<R: Read + AsFd>(mut input: R, sockets: &Path) -> std::io::Result<()> {
    let mut watched = Watched::default();
    let mut buffer = [0_u8; 4_096];
    let mut text = String::new();
    loop {
        let wait = watched.enforce().map_or(PollTimeout::NONE, |wait| {
            // The wait is rounded down to milliseconds.
            PollTimeout::try_from(wait + Duration::from_millis(1)).unwrap_or(PollTimeout::MAX)
        });
        match poll(&mut [PollFd::new(input.as_fd(), PollFlags::POLLIN)], wait) {
            Ok(0) | Err(Errno::EINTR) => continue,
            ready => ready?,
        };
        let read = input.read(&mut buffer)?;
        if read == 0 {
            watched.kill_all();
            watched.farewell.inspect(Farewell::send);
            remove(sockets);
            return Ok(());
        }
        text.push_str(&String::from_utf8_lossy(&buffer[..read]));
        while let Some(end) = text.find('\n') {
            let line: String = text.drain(..=end).collect();
            watched.obey(line.trim());
        }
    }
}

#[derive(Default)]
struct Watched {
    all: BTreeMap<u32, Charge>,
    farewell: Option<Farewell>,
}

/// A process that the guard watches.
#[derive(Default)]
struct Charge {
    /// Only the helper may signal an isolated process.
    helper: Option<Helper>,
    until: Option<Duration>,
    is_stopped: bool,
}

impl Watched {
    fn obey(&mut self, line: &str) {
        let (order, rest) = line.split_once(' ').unwrap_or((line, ""));
        if order == "farewell" {
            self.farewell = rest.parse().ok();
            return;
        }
        let (pid, rest) = rest.split_once(' ').unwrap_or((rest, ""));
        let Some(pid) = pid.parse::<i32>().ok().filter(|pid| *pid > 1).map(i32::cast_unsigned) else {
            return;
        };
        match order {
            "watch" => {
                self.all.entry(pid).or_default().helper = (!rest.is_empty()).then(|| Helper { socket: rest.into() })
            }
            "forget" => drop(self.all.remove(&pid)),
            "until" | "free" => {
                if let Some(charge) = self.all.get_mut(&pid) {
                    charge.until = rest.parse().ok().map(Duration::from_millis);
                }
            }
            _ => {}
        }
    }

    /// Stops the processes whose time is over, and lets those go on that have time again. Returns how long it is until the next one is over.
    fn enforce(&mut self) -> Option<Duration> {
        let now = boot_time();
        for (pid, charge) in &mut self.all {
            let is_over = charge.until.is_some_and(|until| until <= now);
            if std::mem::replace(&mut charge.is_stopped, is_over) != is_over {
                charge.signal(*pid);
            }
        }
        let running = self.all.values().filter(|charge| !charge.is_stopped);
        let next = running.filter_map(|charge| charge.until).min()?;
        Some(next.saturating_sub(boot_time()))
    }

    /// The helper sees the node's connections close, and ends the isolated processes by itself.
    fn kill_all(&self) {
        let own = self.all.iter().filter(|(_, charge)| charge.helper.is_none());
        let own: Vec<u32> = own.map(|(pid, _)| *pid).collect();
        own.iter().for_each(|pid| kill_group(pid.cast_signed()));
        lineage::kill(&own);
    }
}

impl Charge {
    /// Errors mean that the process has ended, or its helper has, whose service manager ends its jobs.
    fn signal(&self, pid: u32) {
        let group = Pid::from_raw(pid.cast_signed());
        match (&self.helper, self.is_stopped) {
            (Some(helper), true) => drop(helper.pause(pid)),
            (Some(helper), false) => drop(helper.resume(pid)),
            (None, true) => {
                let _ = killpg(group, Signal::SIGSTOP);
                lineage::pause(pid);
            }
            (None, false) => {
                lineage::resume(pid);
                let _ = killpg(group, Signal::SIGCONT);
            }
        }
    }
}

/// Tried again while a process that was just killed still writes there. What stays is removed at the node's next start.
fn remove(sockets: &Path) {
    for _ in 0..REMOVALS {
        match std::fs::remove_dir_all(sockets) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => std::thread::sleep(REMOVAL_PAUSE),
            Ok(()) | Err(_) => return,
        }
    }
}

/// The group has no other member than the Python process that leads it and what that started: nodes, guards, zygotes and other kernels
/// have groups of their own.
pub fn interrupt_group(pid: i32) {
    // It may have ended a moment ago.
    let _ = killpg(Pid::from_raw(pid), Signal::SIGINT);
}

/// Each Python process leads a group of its own; its subprocesses are in it.
pub fn kill_group(pid: i32) {
    // It may have ended a moment ago.
    let _ = killpg(Pid::from_raw(pid), Signal::SIGKILL);
}
