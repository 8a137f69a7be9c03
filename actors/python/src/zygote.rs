//! The zygote: a Python process that has imported what kernels need and forks one in milliseconds.
//!
//! A task supervises it: it starts it again when it ended, asks it in turns, and tells through a watch whether asking is of
//! any use. Kernels outlive a zygote that crashed; those that start meanwhile start the ordinary way.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use nbos_supervision::{BackOff, ScopedTask, Status, Tree, spawn_scoped};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{mpsc, oneshot, watch};

use crate::launch::Launcher;
use crate::process::Process;
use crate::process_dir::ProcessDir;

/// Its imports take a third of a second; a loaded two-core machine needs some seconds.
const START_WITHIN: Duration = Duration::from_secs(30);

/// A late zygote goes on for so long, while kernels start without it. On a slow disk or a busy host, a new one would be as late.
const LATE_START_WITHIN: Duration = Duration::from_secs(600);

/// A fork takes two milliseconds, of a zygote that waits for a processor a few tens.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// A kernel that starts while the zygote does waits for it: by itself it would import the same, beside it. On a busy machine, or
/// before Python has compiled its modules, that takes seconds.
const PATIENCE: Duration = Duration::from_secs(10);

/// Pauses before it is started again.
const RESTARTS: BackOff = BackOff::from_millis(100, 30_000);

/// One that lived so long did not fail at its start.
const LIVED: Duration = Duration::from_secs(10);

/// Asks waiting for their turn; each is a kernel that starts or ended.
const MAX_ASKS: usize = 256;

/// Bytes of an answer; the zygote of an isolated user is that user's to change.
const MAX_ANSWER: u64 = 4_096;

const SOCKET: &str = "zygote";

/// Asks the zygote. Cheap to clone; the last clone ends it.
#[derive(Clone)]
pub(crate) struct Zygote {
    asks: mpsc::Sender<Ask>,
    condition: watch::Receiver<Condition>,
    patience: Duration,
    task: Arc<ScopedTask>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Starting,
    /// Which of those that there were.
    Ready(u64),
    Down,
}

enum Ask {
    Fork {
        line: String,
        reply: oneshot::Sender<Result<Process, String>>,
    },
    Reap {
        line: String,
        reply: oneshot::Sender<Reaped>,
    },
}

/// An order to the zygote; the contract is in `nbos_kernel/zygote.py`.
#[derive(Serialize)]
#[serde(tag = "t", rename_all = "lowercase")]
enum Order<'a> {
    Fork {
        argv: &'a [&'a Path],
        env: &'a BTreeMap<String, String>,
        cwd: Option<&'a Path>,
        log: &'a Path,
    },
    Reap {
        pid: u32,
    },
}

#[derive(Deserialize)]
#[serde(tag = "t", rename_all = "lowercase")]
enum Answer {
    Ready {},
    Forked { pid: u32 },
    Failed { why: String },
    Reaped(Reaped),
}

#[derive(Deserialize)]
pub(crate) struct Reaped {
    pub(crate) status: Option<i32>,
    /// The most bytes of memory that the process has had.
    pub(crate) peak: Option<u64>,
}

/// The life of a zygote in which it forked a process.
pub(crate) struct Origin {
    zygote: Zygote,
    generation: u64,
}

impl Zygote {
    /// Starts it in the background, and again whenever it ends. `path` is its place in the tree.
    pub(crate) fn start(launcher: Launcher, tree: Tree, path: String) -> Self {
        let (asks, inbox) = mpsc::channel(MAX_ASKS);
        let (told, condition) = watch::channel(Condition::Starting);
        // A user's kernels share the temporary directories of their zygote, and the first always starts together with it.
        let patience = if launcher.enclosure.is_some() {
            START_WITHIN
        } else {
            PATIENCE
        };
        let supervision = Supervision {
            launcher,
            tree,
            path,
            inbox,
            told,
            generation: 0,
        };
        Self {
            asks,
            condition,
            patience,
            task: Arc::new(spawn_scoped(supervision.run())),
        }
    }

    /// A process like one that was started with these arguments, variables (beyond those of all kernels) and directory.
    ///
    /// # Errors
    /// Why it cannot be had from here; it may be started the ordinary way.
    pub(crate) async fn fork(
        &self,
        argv: &[&Path],
        env: &BTreeMap<String, String>,
        cwd: Option<&Path>,
        log: &Path,
    ) -> Result<Process, String> {
        let generation = self.ready().await.ok_or("the zygote is not there")?;
        let order = Order::Fork { argv, env, cwd, log };
        let line = serde_json::to_string(&order).map_err(|error| error.to_string())?;
        let (reply, answer) = oneshot::channel();
        self.asks
            .try_send(Ask::Fork { line, reply })
            .map_err(|_| "the zygote has too much to do")?;
        match tokio::time::timeout(ANSWER_WITHIN, answer).await {
            Ok(Ok(Ok(process))) => Ok(process.forked_by(Origin {
                zygote: self.clone(),
                generation,
            })),
            Ok(Ok(Err(why))) => Err(why),
            Ok(Err(_)) => Err("the zygote ended".to_owned()),
            Err(_) => Err("the zygote did not answer in time".to_owned()),
        }
    }

    pub(crate) fn is_starting(&self) -> bool {
        *self.condition.borrow() == Condition::Starting
    }

    /// Whether a process that it has forked is still held: each has a clone.
    pub(crate) fn has_forks(&self) -> bool {
        Arc::strong_count(&self.task) > 1
    }

    async fn ready(&self) -> Option<u64> {
        let mut condition = self.condition.clone();
        let decided = condition.wait_for(|condition| !matches!(condition, Condition::Starting));
        match tokio::time::timeout(self.patience, decided)
            .await
            .ok()?
            .ok()
            .as_deref()?
        {
            Condition::Ready(generation) => Some(*generation),
            Condition::Starting | Condition::Down => None,
        }
    }
}

impl Origin {
    /// How a process ended; not known when its zygote is gone.
    pub(crate) async fn reap(&self, pid: u32) -> Option<Reaped> {
        if *self.zygote.condition.borrow() != Condition::Ready(self.generation) {
            return None;
        }
        let line = serde_json::to_string(&Order::Reap { pid }).ok()?;
        let (reply, answer) = oneshot::channel();
        self.zygote.asks.try_send(Ask::Reap { line, reply }).ok()?;
        tokio::time::timeout(ANSWER_WITHIN, answer).await.ok()?.ok()
    }
}

/// The task has no [`nbos_supervision::Supervisor`] above it: a zygote that cannot start must not end the node, whose kernels can do without.
struct Supervision {
    launcher: Launcher,
    tree: Tree,
    path: String,
    inbox: mpsc::Receiver<Ask>,
    told: watch::Sender<Condition>,
    generation: u64,
}

/// A zygote that has said that it is ready.
struct Running {
    process: Process,
    orders: OwnedWriteHalf,
    answers: BufReader<OwnedReadHalf>,
}

impl Supervision {
    /// Lasts as long as the guard: no process may run without one.
    async fn run(mut self) {
        let guard = self.launcher.guard.clone();
        tokio::select! {
            biased;
            () = guard.lost() => {}
            () = self.restart_for_ever() => {}
        }
    }

    async fn restart_for_ever(&mut self) {
        let mut failures = 0_u32;
        loop {
            self.told.send_replace(Condition::Starting);
            self.note(Status::Starting, None);
            let began = Instant::now();
            let life = AssertUnwindSafe(self.live()).catch_unwind().await;
            let why = life.unwrap_or_else(|_| "the node's task for it panicked".to_owned());
            tracing::warn!(why, "zygote ended");
            self.told.send_replace(Condition::Down);
            self.note(Status::Restarting, Some(&why));
            failures = if began.elapsed() > LIVED { 0 } else { failures + 1 };
            // The launcher that asked starts the process the ordinary way.
            while self.inbox.try_recv().is_ok() {}
            tokio::time::sleep(RESTARTS.pause(failures)).await;
        }
    }

    /// One life of the zygote; says why it ended.
    async fn live(&mut self) -> String {
        let mut running = match await_start(self.launch(), &self.told).await {
            Ok(running) => running,
            Err(why) => return why,
        };
        self.generation += 1;
        self.note(Status::Running, None);
        self.told.send_replace(Condition::Ready(self.generation));
        let why = loop {
            tokio::select! {
                ask = self.inbox.recv() => {
                    let Some(ask) = ask else { break "the node is stopping".to_owned() };
                    if let Err(why) = running.answer(ask).await {
                        break why;
                    }
                }
                status = running.process.wait() => break status,
            }
        };
        self.launcher.guard.forget(running.process.id()).await;
        why
    }

    async fn launch(&self) -> Result<Running, String> {
        let broken = |error: std::io::Error| format!("it cannot be started: {error}");
        let enclosure = self.launcher.enclosure.as_ref();
        let dir = ProcessDir::create(&self.launcher.python.socket_dir, enclosure).map_err(broken)?;
        let listener = dir.listen(SOCKET).map_err(broken)?;
        let cwd = self.launcher.zygote_dir.as_deref();
        let program = self
            .launcher
            .program("nbos_kernel.zygote", &[&dir.path(SOCKET)], &BTreeMap::new(), cwd);
        let mut process = Process::start(program, &dir, enclosure).await?;
        self.launcher.guard.watch_process(&process).await;
        let (stream, _) = tokio::select! {
            stream = listener.accept() => stream.map_err(broken)?,
            status = process.wait() => return Err(dir.with_log(format!("it ended while starting ({status})"))),
        };
        let (answers, orders) = stream.into_split();
        let mut running = Running {
            process,
            orders,
            answers: BufReader::new(answers),
        };
        match running.read().await? {
            Answer::Ready {} => Ok(running),
            Answer::Forked { .. } | Answer::Failed { .. } | Answer::Reaped(_) => {
                Err("it did not say first that it is ready".to_owned())
            }
        }
    }

    fn note(&self, status: Status, error: Option<&str>) {
        self.tree.note(&self.path, "zygote", status, error);
    }
}

impl Drop for Supervision {
    fn drop(&mut self) {
        self.tree.forget(&self.path);
    }
}

impl Running {
    /// # Errors
    /// It cannot be asked any more.
    async fn answer(&mut self, ask: Ask) -> Result<(), String> {
        match ask {
            // The launcher has given up, so the new process would have no owner.
            Ask::Fork { reply, .. } if reply.is_closed() => {}
            Ask::Fork { line, reply } => {
                let answer = match self.ask(&line).await? {
                    Answer::Forked { pid } => self.process.adopt(pid).await,
                    Answer::Failed { why } => Err(why),
                    Answer::Ready {} | Answer::Reaped(_) => return Err(out_of_turn()),
                };
                // A process that the launcher no longer waits for is dropped, which kills it.
                drop(reply.send(answer));
            }
            Ask::Reap { line, reply } => match self.ask(&line).await? {
                Answer::Reaped(reaped) => drop(reply.send(reaped)),
                Answer::Ready {} | Answer::Forked { .. } | Answer::Failed { .. } => return Err(out_of_turn()),
            },
        }
        Ok(())
    }

    async fn ask(&mut self, line: &str) -> Result<Answer, String> {
        let asked = async {
            let line = format!("{line}\n");
            self.orders
                .write_all(line.as_bytes())
                .await
                .map_err(|error| error.to_string())?;
            self.read().await
        };
        let answer = tokio::time::timeout(ANSWER_WITHIN, asked).await;
        answer.unwrap_or_else(|_| Err("it did not answer in time".to_owned()))
    }

    async fn read(&mut self) -> Result<Answer, String> {
        let mut line = String::new();
        (&mut self.answers)
            .take(MAX_ANSWER)
            .read_line(&mut line)
            .await
            .map_err(|error| error.to_string())?;
        serde_json::from_str(&line).map_err(|error| format!("its answer {line:?} is not readable: {error}"))
    }
}

async fn await_start<T>(
    launch: impl Future<Output = Result<T, String>>,
    told: &watch::Sender<Condition>,
) -> Result<T, String> {
    tokio::pin!(launch);
    if let Ok(outcome) = tokio::time::timeout(START_WITHIN, &mut launch).await {
        return outcome;
    }
    tracing::warn!("the zygote is late; kernels start the ordinary way meanwhile");
    told.send_replace(Condition::Down);
    let outcome = tokio::time::timeout(LATE_START_WITHIN - START_WITHIN, launch).await;
    outcome.unwrap_or_else(|_| Err(format!("it did not come up within {} s", LATE_START_WITHIN.as_secs())))
}

fn out_of_turn() -> String {
    "it answered what it was not asked".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_late_zygote_is_kept_but_no_kernel_waits_for_it() {
        for (seconds, is_kept, meanwhile) in [
            (20, true, Condition::Starting),
            (90, true, Condition::Down),
            (900, false, Condition::Down),
        ] {
            let (told, condition) = watch::channel(Condition::Starting);
            let launch = tokio::time::sleep(Duration::from_secs(seconds)).map(Ok);
            assert_eq!(await_start(launch, &told).await.is_ok(), is_kept, "{seconds} s");
            assert_eq!(*condition.borrow(), meanwhile, "{seconds} s");
        }
    }
}
