//! Carries out the moves that the control state names, on the control group's leader. Nothing of a move is kept in memory alone: each
//! step is found again from the control state and from what the replicas say, by the next leader, too.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::join_all;
use nbos_control::internal::ControlCommand;
use nbos_control::{KernelRecord, Mark, Move, Phase, Placement, Step, Why};
use nbos_mesh::{NodeName, PeerState};
use nbos_protocol::internal::{KernelReply, KernelRequest};
use nbos_protocol::time::now_us;
use nbos_protocol::{ExecutionState, KernelId, Known, ReplicaInfo, Role};
use nbos_supervision::SpawnTask as _;
use parking_lot::Mutex;
use ractor::ActorCell;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::actor::Arguments;
use crate::progress::Progress;

/// Between two looks at the moves under way, when nothing changes meanwhile.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Between two questions to a replica that is not ready yet: a sixteenth of the time waited so far, so that a move is held up by no more
/// than that, and one that cannot go on for minutes costs nothing.
const PAUSE: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_millis(500);

fn pause(since: Instant) -> Duration {
    (since.elapsed() / 16).clamp(*PAUSE.start(), *PAUSE.end())
}

/// A replica answers from memory.
pub(crate) const INFO_WITHIN: Duration = Duration::from_millis(500);

/// One change of a group's members, election included.
const RESHAPE_WITHIN: Duration = Duration::from_secs(5);

/// Above what a hand-over may take at the replica.
pub(crate) const HANDOVER_WITHIN: Duration = Duration::from_secs(35);

/// This node's view shows what the group has agreed on within a heartbeat.
const SEEN_WITHIN: Duration = Duration::from_secs(1);

/// A replica on its way back that does not answer for so long, though its host does, is not waited for.
const SILENT: Duration = Duration::from_secs(10);

/// Runs as long as its scheduler, `actor`, does; then its moves stop where they are.
pub(crate) async fn keep_moving(scheduler: Arguments, actor: ActorCell) {
    let mut view = scheduler.view.clone();
    // By the new replica's id.
    let mut running: BTreeMap<u64, JoinHandle<()>> = BTreeMap::new();
    loop {
        running.retain(|_, mover| !mover.is_finished());
        if scheduler.leads() {
            let state = view.borrow_and_update().clone();
            for (kernel, moving) in state.moves() {
                let mover = || Mover {
                    scheduler: scheduler.clone(),
                    kernel,
                    replica: moving.to.replica,
                    progress: Mutex::new(Progress::new(now_us())),
                };
                let start = || actor.spawn_task(mover().run());
                running.entry(moving.to.replica).or_insert_with(start);
            }
        }
        // A closed channel ends with the node.
        if view.borrow().moves().next().is_some() {
            let _ = timeout(LOOK_EVERY, view.changed()).await;
        } else if view.changed().await.is_err() {
            return;
        }
    }
}

/// One move.
struct Mover {
    scheduler: Arguments,
    kernel: KernelId,
    /// The new replica's id.
    replica: u64,
    progress: Mutex<Progress>,
}

impl Mover {
    async fn run(self) {
        let mut silent_since = None;
        let mut waits_since = Instant::now();
        while let Some((record, moving)) = self.current() {
            let step = match moving.phase {
                Phase::Joining => self.join(&record, &moving).await,
                Phase::Leaving => self.leave(&record, &moving).await,
                Phase::Undoing => self.undo(&record, &moving, &mut silent_since).await,
            };
            match step {
                Some(step) => {
                    self.advance(moving.phase, step).await;
                    waits_since = Instant::now();
                    *self.progress.lock() = Progress::new(now_us());
                }
                None => tokio::time::sleep(pause(waits_since)).await,
            }
        }
    }

    /// The move as it is now; none when the move is over or another leader carries it out.
    fn current(&self) -> Option<(KernelRecord, Move)> {
        if !self.scheduler.leads() {
            return None;
        }
        let state = self.scheduler.state();
        let record = state.kernels.get(&self.kernel)?;
        let moving = record
            .moving
            .as_ref()
            .filter(|moving| moving.to.replica == self.replica)?;
        Some((record.clone(), moving.clone()))
    }

    async fn advance(&self, phase: Phase, step: Step) {
        tracing::info!(kernel = %self.kernel, replica = self.replica, ?step, "replica moves on");
        let command = ControlCommand::AdvanceMove {
            kernel: self.kernel,
            replica: self.replica,
            step,
        };
        // Whatever came of it: the state says how it goes on.
        let _ = self.scheduler.propose(command).await;
        let mut view = self.scheduler.view.clone();
        let moved = view.wait_for(|state| {
            let record = state.kernels.get(&self.kernel);
            let moving = record.and_then(|record| record.moving.as_ref());
            moving.is_none_or(|moving| moving.to.replica != self.replica || moving.phase != phase)
        });
        let _ = timeout(SEEN_WITHIN, moved).await;
    }

    /// The new replica learns the log, and then is to be as far as the others were at that moment.
    async fn join(&self, record: &KernelRecord, moving: &Move) -> Option<Step> {
        if let Some(why) = self.hopeless(moving) {
            return Some(Step::Undo { why });
        }
        // The new replica is asked only once it runs: the log's leader waits longer after each attempt to reach a missing one.
        self.info(&moving.to).await?;
        self.reshape(&record.replicas, &record.replicas, Some(&moving.to), Known::Nothing)
            .await?;
        self.catch_up(record, moving, Move::has_joined)
            .await
            .map(|caught_up| caught_up.err().unwrap_or(Step::Leave))
    }

    /// Waits until the new replica is as far as the others are now. The error is the step that undoes the move.
    async fn catch_up(
        &self,
        record: &KernelRecord,
        moving: &Move,
        is_there: fn(&Move, &ReplicaInfo, Mark) -> bool,
    ) -> Option<Result<(), Step>> {
        let mark = Mark::of(&self.infos(&record.replicas).await)?;
        let since = Instant::now();
        loop {
            let info = self.info(&moving.to).await;
            match &info {
                Some(info) if is_there(moving, info, mark) => return Some(Ok(())),
                Some(info) if moving.has_copy(info, mark) => self.progress.lock().loads(now_us()),
                Some(info) => self.progress.lock().lacks(info.lacks, now_us()),
                None => {}
            }
            if let Some(why) = self.hopeless(moving) {
                let why = match info.map(|info| info.lacks) {
                    Some(lacks @ 1..) => format!(
                        "{lacks} objects did not reach {} in time; its disk may be full",
                        moving.to.host
                    ),
                    Some(0) | None => why,
                };
                return Some(Err(Step::Undo { why }));
            }
            self.current()?;
            tokio::time::sleep(pause(since)).await;
        }
    }

    /// The old replica gives up its role, the group takes the new one for it.
    async fn leave(&self, record: &KernelRecord, moving: &Move) -> Option<Step> {
        if let Some(why) = self.hopeless(moving) {
            return Some(Step::Undo { why });
        }
        let staying = staying(record, moving);
        if moving.is_growth() {
            // No replica leaves, so no cell has to end first.
        } else if !self.is_down(&moving.from.host) {
            match self.info(&moving.from).await {
                Some(info) if info.retired => {}
                Some(info) if info.role == Role::Executor => {
                    if !self.hand_over(&moving.to).await && self.another_is_lost(record, moving) {
                        let why = "another replica was lost while the move waited for a running cell".to_owned();
                        return Some(Step::Undo { why });
                    }
                    return None;
                }
                Some(_) | None => return None,
            }
        } else if self.awaits_executor(record, moving).await {
            return None;
        }
        // Changes since the new replica joined may be on the old one's host and not on its own.
        if let Err(undo) = self.catch_up(record, moving, Move::has_copy).await? {
            return Some(undo);
        }
        self.reshape(&staying, &staying, None, Known::Nothing).await?;
        Some(Step::Finish)
    }

    /// The others wait for a cell on the old replica's host, which may only be silent. They cut the cell when their patience is over.
    async fn awaits_executor(&self, record: &KernelRecord, moving: &Move) -> bool {
        let runs_there = |info: &ReplicaInfo| {
            info.state == ExecutionState::Busy && info.executor.as_ref() == Some(&moving.from.host)
        };
        self.infos(&record.replicas).await.iter().any(runs_there)
    }

    /// The new replica gives up what it has got.
    async fn undo(&self, record: &KernelRecord, moving: &Move, silent: &mut Option<Instant>) -> Option<Step> {
        if !self.is_down(&moving.to.host) {
            match self.info(&moving.to).await {
                Some(info) if info.retired => {}
                Some(info) if info.role == Role::Executor => {
                    let mut to: Vec<&Placement> = record.replicas.iter().collect();
                    to.sort_by_key(|placement| (self.is_down(&placement.host), **placement != moving.from));
                    let to = to.first()?;
                    self.hand_over(to).await;
                    return None;
                }
                Some(_) => return None,
                None if silent.get_or_insert_with(Instant::now).elapsed() > SILENT => {}
                None => return None,
            }
        }
        let asked = staying(record, moving);
        self.reshape(&asked, &record.replicas, None, Known::HasVoted).await?;
        Some(Step::Finish)
    }

    /// Why the new replica is not waited for.
    fn hopeless(&self, moving: &Move) -> Option<String> {
        let to = &moving.to.host;
        if self.is_down(to) {
            return Some(format!("host {to} was lost"));
        }
        if !self.progress.lock().is_stuck(now_us()) {
            return None;
        }
        Some(match moving.phase == Phase::Joining || moving.is_growth() {
            true => format!("the replica on {to} did not catch up in time"),
            false => format!("a cell on {} did not end in time", moving.from.host),
        })
    }

    fn another_is_lost(&self, record: &KernelRecord, moving: &Move) -> bool {
        let others = record.replicas.iter().filter(|placement| **placement != moving.from);
        moving.why != Why::Repair && others.into_iter().any(|placement| self.is_down(&placement.host))
    }

    /// Makes the kernel's group consist of these voters, by way of any replica that can be reached.
    async fn reshape(
        &self,
        ask: &[Placement],
        voters: &[Placement],
        learner: Option<&Placement>,
        known: Known,
    ) -> Option<()> {
        let named = |placement: &Placement| (placement.replica, placement.host.clone());
        let request = KernelRequest::Reshape {
            voters: voters.iter().map(named).collect(),
            learners: learner.into_iter().map(named).collect::<BTreeMap<_, _>>(),
            known,
            within_us: u64::try_from(RESHAPE_WITHIN.as_micros()).unwrap_or(u64::MAX),
        };
        for placement in ask.iter().filter(|placement| !self.is_down(&placement.host)) {
            match self.ask(placement, &request, RESHAPE_WITHIN + INFO_WITHIN).await {
                Some(KernelReply::Done) => return Some(()),
                Some(KernelReply::Refused(refusal)) => {
                    tracing::info!(kernel = %self.kernel, %refusal, "members not changed yet");
                }
                Some(_) | None => {}
            }
            self.current()?;
        }
        None
    }

    /// True when the replica can run a cell as executor.
    async fn hand_over(&self, to: &Placement) -> bool {
        let asked = self.ask(to, &KernelRequest::Handover, HANDOVER_WITHIN).await;
        if let Some(KernelReply::Refused(refusal)) = &asked {
            tracing::info!(kernel = %self.kernel, %refusal, "executor's role not handed over yet");
        }
        matches!(asked, Some(KernelReply::Done))
    }

    async fn infos(&self, replicas: &[Placement]) -> Vec<ReplicaInfo> {
        let up = replicas.iter().filter(|placement| !self.is_down(&placement.host));
        join_all(up.map(|placement| self.info(placement)))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// What this replica knows, and no other that its host may still run.
    async fn info(&self, placement: &Placement) -> Option<ReplicaInfo> {
        let info = info(&self.scheduler, self.kernel, &placement.host, INFO_WITHIN).await;
        info.filter(|info| info.replica == placement.replica)
    }

    async fn ask(&self, of: &Placement, request: &KernelRequest, within: Duration) -> Option<KernelReply> {
        ask(&self.scheduler, self.kernel, &of.host, request, within).await
    }

    fn is_down(&self, host: &NodeName) -> bool {
        self.scheduler.mesh.peer_state(host) == PeerState::Down && host != self.scheduler.mesh.local()
    }
}

/// The report of a kernel's replica on a host.
pub(crate) async fn info(
    scheduler: &Arguments,
    id: KernelId,
    host: &NodeName,
    within: Duration,
) -> Option<ReplicaInfo> {
    match ask(scheduler, id, host, &KernelRequest::Info, within).await? {
        KernelReply::Info(info) => Some(*info),
        _ => None,
    }
}

/// Asks a replica of a kernel.
pub(crate) async fn ask(
    scheduler: &Arguments,
    kernel: KernelId,
    host: &NodeName,
    request: &KernelRequest,
    within: Duration,
) -> Option<KernelReply> {
    scheduler.mesh.ask_replica(host, kernel, request, within).await.ok()
}

/// The replicas that the kernel has when the move is done, those that have been there first.
fn staying(record: &KernelRecord, moving: &Move) -> Vec<Placement> {
    let others = record.replicas.iter().filter(|placement| **placement != moving.from);
    others.chain([&moving.to]).cloned().collect()
}
