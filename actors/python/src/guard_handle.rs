//! The node's side of the guard process, whose own side is in `watchdog`.

use std::collections::BTreeSet;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, Weak};
use std::time::Duration;

use nbos_mesh::{Farewell, Timing};
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::process::ChildStdin;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::process::Process;
use crate::secrets::withhold;
use crate::sys::boot_time;
use crate::watched::Watched;

/// The time of a process that is armed without one is renewed this often: at least five renewals may be late.
const BEAT: Duration = Duration::from_millis(200);

/// Pause between two looks for killed processes, which are gone after some milliseconds.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// Orders to the guard in flight; each is a few bytes and the guard reads at once.
const MAX_ORDERS: usize = 1_024;

/// Tells the guard about a node's Python processes. Cheap to clone.
#[derive(Clone)]
pub struct Guard {
    /// Orders that may wait their turn.
    orders: mpsc::Sender<Order>,
    /// The same pipe, for short orders that must have left this process when their call returns. It does not block, and closes with the other.
    pipe: Weak<OwnedFd>,
    lost: CancellationToken,
    watched: Arc<Mutex<Vec<Watched>>>,
}

enum Order {
    Line(String),
    /// The process may run for as long as this node does, or is not limited any more.
    Armed(u32, bool),
    Close,
}

impl Guard {
    /// Starts the guard process: `program guard SOCKETS`. That directory is this life's of the node alone: it goes with the node.
    pub fn start(program: &Path, sockets: &Path) -> std::io::Result<Self> {
        let mut command = tokio::process::Command::new(program);
        // User code of the same account can read its environment.
        withhold(&mut command, true);
        crate::watchdog_entry::mark(&mut command, sockets)?;
        let mut child = command
            .arg("guard")
            .arg(sockets)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            // A guard must outlive a signal to the node's group.
            .process_group(0)
            .spawn()?;
        let input = child.stdin.take().expect("invariant: the input is piped");
        let pipe = Arc::new(input.as_fd().try_clone_to_owned()?);
        let (orders, mut inbox) = mpsc::channel(MAX_ORDERS);
        let guard = Self {
            orders,
            pipe: Arc::downgrade(&pipe),
            lost: CancellationToken::new(),
            watched: Arc::default(),
        };
        // The task cannot be started again, because the guard ends all processes when its pipe closes. So the node learns of any end of
        // it, also of a panic, through `lost`.
        let lost = guard.lost.clone().drop_guard();
        nbos_supervision::spawn(async move {
            tokio::select! {
                () = feed(input, &mut inbox) => {}
                _ = child.wait() => {}
            }
            drop((pipe, lost));
            let _ = child.wait().await;
        });
        Ok(guard)
    }

    /// Ends the guard process and all that it watches, as the end of the node's process would, and reaps them. The directory of the sockets
    /// is removed and the farewell is sent. Call it when the node's actors have stopped. Returns whether all were gone in time.
    pub async fn close(&self, within: Duration) -> bool {
        // Zygotes and pools start no more processes from here on.
        self.lost.cancel();
        let closing = async {
            self.order(Order::Close).await;
            self.orders.closed().await;
            while !self.end_watched() {
                tokio::time::sleep(LOOK_AGAIN).await;
            }
        };
        tokio::time::timeout(within, closing).await.is_ok()
    }

    /// Kill this process group when the node is gone.
    pub async fn watch(&self, pid: u32) {
        self.order(Order::Line(format!("watch {pid}\n"))).await;
    }

    /// As [`Guard::watch`]; the guard asks the helper to stop an isolated process.
    pub async fn watch_process(&self, process: &Process) {
        let gone: Vec<Watched> = {
            let mut watched = self.watched.lock();
            watched.extend(Watched::of(process));
            watched.extract_if(.., |other| other.is_gone()).collect()
        };
        // A process that was dropped and not ended is still known to the guard, and its number may go to another.
        for other in gone {
            self.forget(other.pid).await;
        }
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

    /// Ends a watched process and all that it has started.
    pub(crate) async fn end(&self, process: Process) {
        let pid = process.id();
        process.end().await;
        self.watched.lock().retain(|other| other.pid != pid || !other.is_gone());
        self.forget(pid).await;
    }

    /// The guard sends this when the node is gone.
    pub async fn set_farewell(&self, farewell: &Farewell) {
        self.order(Order::Line(format!("farewell {farewell}\n"))).await;
    }

    /// Lets a watched process run for this time from now, or without a limit. The order holds even if the node stands still right after it.
    pub fn let_run(&self, pid: u32, time: Option<Duration>) {
        let line = limit(pid, time);
        // A pipe takes a short line whole or not at all.
        let write = |pipe: Arc<OwnedFd>| nix::unistd::write(&*pipe, line.as_bytes()).ok();
        if self.pipe.upgrade().and_then(write).is_none() {
            self.order_later(Order::Line(line));
        }
    }

    /// Stops the process while the node is silent.
    pub async fn arm(&self, pid: u32) {
        self.order(Order::Armed(pid, true)).await;
    }

    /// As [`Guard::arm`], but the process is killed instead of stopped, until it is disarmed.
    pub async fn arm_to_kill(&self, pid: u32) {
        self.arm(pid).await;
        self.order(Order::Line(format!("fatal {pid}\n"))).await;
    }

    pub async fn disarm(&self, pid: u32) {
        self.order(Order::Armed(pid, false)).await;
    }

    /// As [`Guard::arm`] or [`Guard::disarm`], for a caller that cannot wait.
    pub fn set_armed(&self, pid: u32, armed: bool) {
        self.order_later(Order::Armed(pid, armed));
    }

    /// Resolves when the guard process has ended or is being closed: without it the node must not run cells.
    pub async fn lost(&self) {
        self.lost.cancelled().await;
    }

    /// Returns whether no process is left.
    fn end_watched(&self) -> bool {
        let mut watched = self.watched.lock();
        watched.iter().for_each(Watched::end);
        watched.retain(|process| !process.is_gone());
        watched.is_empty()
    }

    fn order_later(&self, order: Order) {
        if let Err(mpsc::error::TrySendError::Full(order)) = self.orders.try_send(order) {
            let guard = self.clone();
            nbos_supervision::spawn(async move { guard.order(order).await });
        }
    }

    async fn order(&self, order: Order) {
        // A closed channel means that the guard is gone, which `lost` tells.
        let _ = self.orders.send(order).await;
    }
}

/// Writes orders to the guard, and renews the time of armed processes.
async fn feed(mut input: ChildStdin, inbox: &mut mpsc::Receiver<Order>) {
    let mut beat = tokio::time::interval(BEAT);
    beat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut armed, silence) = (BTreeSet::new(), Timing::default().silence());
    loop {
        let lines = tokio::select! {
            order = inbox.recv() => match order {
                Some(Order::Line(line)) => line,
                Some(Order::Armed(pid, is_armed)) => {
                    armed.retain(|other| *other != pid);
                    armed.extend(is_armed.then_some(pid));
                    limit(pid, is_armed.then_some(silence))
                }
                Some(Order::Close) | None => return,
            },
            _ = beat.tick(), if !armed.is_empty() => armed.iter().map(|pid| limit(*pid, Some(silence))).collect(),
        };
        if input.write_all(lines.as_bytes()).await.is_err() {
            return;
        }
    }
}

/// The order names a moment and not a span, so that it cannot grow while it waits in the pipe.
fn limit(pid: u32, time: Option<Duration>) -> String {
    match time {
        Some(time) => format!("until {pid} {}\n", (boot_time() + time).as_millis()),
        None => format!("free {pid}\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ProcessDir, Program};

    #[tokio::test]
    async fn a_closed_guard_leaves_no_child_and_no_sockets() {
        let sockets = std::env::temp_dir().join(format!("nbos-{}", uuid::Uuid::new_v4().simple()));
        let dir = ProcessDir::create(&sockets, None).expect("a directory");
        let guard = Guard::start(Path::new("/proc/self/exe"), &sockets).expect("starts");
        let program = Program {
            argv: vec!["sleep".into(), "600".into()],
            env: Vec::new(),
            cwd: None,
            store_has_credentials: false,
        };
        // The owner neither ends the process nor waits for it, as a pool that the embedder still holds.
        let process = Process::start(program, &dir, None).await.expect("starts");
        guard.watch_process(&process).await;
        let children = || std::fs::read_to_string("/proc/thread-self/children").expect("a list");
        assert_eq!(children().split_whitespace().count(), 2);

        assert!(guard.clone().close(Duration::from_secs(20)).await);
        assert_eq!(children(), "", "zombies are listed too");
        assert!(!sockets.exists());
    }
}
