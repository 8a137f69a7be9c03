//! The life of one Python process: taken from a pool or started, then driven like any kernel, with the shim's side channel beside it.

use std::future::pending;
use std::time::Instant;

use bytes::Bytes;
use nbos_objects::{BlobId, Chunks, Group, Hold};
use nbos_protocol::internal::CodedError;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::boot::Booted;
use crate::buffers::Buffers;
use crate::driver::{ChildId, Driver, EventSink, Outlet, ProcessHandle};
use crate::event::ProcessEvent;
use crate::known::Known;
use crate::launch::KernelEnv;
use crate::project::Project;
use crate::pythons::Pythons;
use crate::question::Question;
use crate::side::{self, Frame, ShimOrder};

/// Orders waiting to be written to the side channel; an apply carries inline bytes only.
pub(crate) const MAX_ORDERS: usize = 16;

/// Chunks of the child handed to the store at once: enough to keep disk and network busy, 16 MiB in memory.
const CHUNKS_AT_ONCE: usize = 4;

/// The arguments of one process.
pub struct Start {
    pub id: ChildId,
    pub pythons: Pythons,
    /// Says which of them.
    pub kernelspec: String,
    pub given: KernelEnv,
    pub chunks: Chunks,
}

/// Starts a process in the background. After any `Building`, its first event is `Ready` or `Exited`; its last is always `Exited`.
pub fn start_python(start: Start, project: Option<Project>, sink: EventSink) -> ProcessHandle {
    let (orders, inbox) = mpsc::channel(MAX_ORDERS);
    let answers = orders.clone();
    let mut handle = Driver::start(start.id, sink, |driver| live(driver, start, project, inbox, answers));
    handle.side = orders;
    handle
}

/// Runs the process to its end; both results say why it ended. `answers` is for answers that need no replica.
async fn live(
    driver: Driver,
    start: Start,
    project: Option<Project>,
    orders: mpsc::Receiver<ShimOrder>,
    answers: mpsc::Sender<ShimOrder>,
) -> Result<String, String> {
    let began = Instant::now();
    let pool = driver.unless_killed(start.pythons.of(&start.kernelspec)).await??;
    let Booted {
        process,
        files,
        stream,
        sockets,
        guard,
    } = match project {
        Some(project) => Box::pin(project.boot(pool.launcher_of(&start.given.owner)?, start.given, &driver)).await?,
        None => pool.take_or_boot(&start.given, &driver.killed).await?,
    };
    nbos_protocol::histogram::STARTS.record(began.elapsed());
    tracing::debug!(pid = process.id(), took = ?began.elapsed(), "python process ready");
    let (read, write) = stream.into_split();
    let outlet = driver.outlet.clone();
    let known = Known::default();
    let side = Box::pin(async {
        tokio::select! {
            why = pump_side(read, outlet, start.chunks.clone(), known.clone(), answers) => why,
            why = pump_orders(write, orders, start.chunks.clone(), known.clone()) => why,
        }
    });
    let connected = async { Ok(sockets) };
    Ok(driver
        .run(process, &guard, &files.dir, connected, side, pending())
        .await)
}

async fn pump_side(
    read: OwnedReadHalf,
    outlet: Outlet,
    chunks: Chunks,
    known: Known,
    answers: mpsc::Sender<ShimOrder>,
) -> String {
    let mut read = tokio::io::BufReader::with_capacity(64 << 10, read);
    let mut uploads = Uploads {
        tasks: JoinSet::new(),
        outlet: outlet.clone(),
        chunks,
        known,
        holds: Vec::new(),
        refused: None,
    };
    let mut buffers = Buffers::default();
    loop {
        let event = match side::read(&mut read, &buffers).await {
            Ok(Frame::Chunk { id, bytes, save }) => match uploads.add(id, bytes, save).await {
                Ok(()) => continue,
                Err(why) => return why,
            },
            // A delta is one cell's, and a cell is one at a time: no budget, or a large one could wait for itself.
            Ok(Frame::Delta { delta, save }) => {
                buffers.release();
                if let Err(why) = uploads.finish().await {
                    return why;
                }
                if let Some((need, failure)) = save.zip(uploads.refusal_of(save)) {
                    let answer = Err(failure.to_string());
                    // The orders' pump ends only with this one.
                    let _ = answers.send(ShimOrder::Answer { need, answer }).await;
                    uploads.holds.clear();
                    continue;
                }
                if let Err(failure) = uploads
                    .known
                    .check(delta.groups.iter().flat_map(Group::chunks).copied())
                {
                    return uploads.lost(failure).await;
                }
                outlet.put(ProcessEvent::Delta(delta), 0).await;
                uploads.chunks.end_capture(std::mem::take(&mut uploads.holds));
                continue;
            }
            Ok(Frame::Event(ProcessEvent::Released(released))) => {
                side::tell_release(&released);
                ProcessEvent::Released(released)
            }
            // A package's chunks have to be in the store before the question that names them.
            Ok(Frame::Event(ProcessEvent::Ask { id, question })) => {
                if let Err(why) = uploads.finish().await {
                    return why;
                }
                if let Question::Shelving(package) = &question
                    && let Err(failure) = uploads
                        .known
                        .check(package.chunks.iter().filter_map(|(name, _)| BlobId::from_hex(name)))
                {
                    return uploads.lost(failure).await;
                }
                ProcessEvent::Ask { id, question }
            }
            Ok(Frame::Event(event)) => event,
            Ok(Frame::Hello | Frame::Begun) => continue,
            Err(error) => return format!("its side channel broke: {error}"),
        };
        outlet.put(event, 0).await;
    }
}

/// Chunks on their way from the child to the store. While the store has no room nothing more is read, and the child waits.
struct Uploads {
    /// Each gives the number of the save point that its chunk belongs to, if it does.
    tasks: JoinSet<(Option<u64>, BlobId, Result<Hold, CodedError>)>,
    outlet: Outlet,
    chunks: Chunks,
    known: Known,
    /// One for each chunk since the last change.
    holds: Vec<Hold>,
    /// The last save point of which a chunk could not be stored. The process goes on without it.
    refused: Option<(u64, CodedError)>,
}

impl Uploads {
    async fn add(&mut self, id: BlobId, bytes: Bytes, save: Option<u64>) -> Result<(), String> {
        while self.tasks.len() >= CHUNKS_AT_ONCE {
            self.next().await?;
        }
        if self.refusal_of(save).is_some() {
            return Ok(());
        }
        let (chunks, outlet) = (self.chunks.clone(), self.outlet.clone());
        self.tasks.spawn(async move {
            let waits = |failure| outlet.tell(ProcessEvent::ChunkWaits(CodedError::from(failure)));
            let taken = match save {
                Some(_) => chunks.for_running_cell(0).capture(id, bytes, drop).await,
                None => chunks.capture(id, bytes, waits).await,
            };
            (save, id, taken.map_err(CodedError::from))
        });
        Ok(())
    }

    fn refusal_of(&self, save: Option<u64>) -> Option<&CodedError> {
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
            Some(Ok((_, id, Ok(hold)))) => {
                self.holds.push(hold);
                self.known.add([id], &self.chunks);
                self.outlet.put(ProcessEvent::Chunk(id), 0).await;
            }
            Some(Ok((Some(save), _, Err(failure)))) => {
                self.chunks.forget_progress();
                // A save point that was given up may fail after a later one.
                if self.refused.as_ref().is_none_or(|(refused, _)| *refused < save) {
                    self.refused = Some((save, failure));
                }
            }
            Some(Ok((None, _, Err(failure)))) => return Err(self.lost(failure).await),
            Some(Err(broken)) => return Err(format!("what it captured could not be stored: {broken}")),
            None => {}
        }
        Ok(())
    }

    /// Tells the replica that the change is lost, and says why the process ends.
    async fn lost(&mut self, failure: CodedError) -> String {
        let why = format!("what it captured could not be stored: {failure}");
        self.outlet.put(ProcessEvent::ChunkLost(failure), 0).await;
        why
    }
}

async fn pump_orders(
    mut write: OwnedWriteHalf,
    mut inbox: mpsc::Receiver<ShimOrder>,
    chunks: Chunks,
    known: Known,
) -> String {
    while let Some(mut order) = inbox.recv().await {
        let mut given = Vec::new();
        if let ShimOrder::Apply(apply) = &mut order {
            apply.groups.iter_mut().for_each(crate::about::detach);
            given.extend(apply.groups.iter().flat_map(Group::chunks));
        }
        // A slow process may still be reading a version when the next one replaces it.
        let _hold = chunks.hold_for_reading(&given);
        known.add(given, &chunks);
        if let Err(error) = side::write(&mut write, &order, &chunks).await {
            return format!("its side channel broke: {error}");
        }
    }
    pending().await
}
