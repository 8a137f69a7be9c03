//! Requests that make this replica the executor. The old executor makes a last full pass over its process first, so that what only such a
//! pass finds is not lost. It goes on with its cells for as long as this replica's process is loading the session.

use nbos_mesh::NodeName;
use nbos_protocol::internal::{CodedError, ErrorCode, KernelReply};
use nbos_protocol::{Epoch, LentCell, Version};

use crate::core::process::pass_takes_us;
use crate::core::{Action, Liveness, Log, Members, Micros, Process, Step, Ticket};

/// A hand-over waits this long for a Python process and for the log.
const HANDOVER_DEADLINE_US: Micros = 30_000_000;

/// After its pass the old executor starts no cell for this long, so that the new one can apply the last change and finds the way clear.
pub(in crate::core) const YIELD_US: Micros = 5_000_000;
/// Pause before an old executor that had no time for a pass is asked again.
const ASK_AGAIN_US: Micros = 200_000;

#[derive(Default)]
pub(in crate::core) struct Handovers {
    waiting: Vec<Handover>,
    pass: Option<LastPass>,
    /// The version that this replica's process held at the last look.
    held: Option<Version>,
    /// When that process was last seen ready, or at the end of a change.
    ready_at: Option<Micros>,
    /// Questions to old executors so far.
    asked: u64,
}

/// A request that makes this replica the executor.
struct Handover {
    ticket: Ticket,
    deadline: Micros,
    wanted: Wanted,
}

/// What a replica is to be the executor for.
#[derive(Clone, Debug)]
pub(in crate::core) enum Wanted {
    /// For any cell that comes.
    Role,
    /// For a cell that touches what is pinned here, or that asks for GPUs here when the process has loaded the session.
    PinnedCell { msg_id: String },
    /// For a cell whose GPUs are leased here; taken out when its start is proposed.
    LentCell {
        msg_id: String,
        lent: Option<Box<LentCell>>,
    },
}

/// The old executor's full pass before this replica takes its role.
struct LastPass {
    /// The old executor's epoch. Another replica may take the role meanwhile, and its process holds something else.
    epoch: Epoch,
    asked: u64,
    /// Its answer: all up to this version is committed.
    version: Option<Version>,
    /// Earliest time to ask the old executor again.
    again_at: Micros,
}

/// The old executor, as a hand-over needs it.
pub(in crate::core) struct Predecessor {
    pub(in crate::core) host: NodeName,
    pub(in crate::core) epoch: Epoch,
    /// The session's version here.
    pub(in crate::core) version: Version,
    /// How long a pass may take.
    pub(in crate::core) patience: Micros,
}

/// What keeps this replica from being an executor that can run a cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::core) enum Obstacle {
    /// Its process is loading the session.
    Loading,
    /// The same, and it is the executor already.
    LoadingAsExecutor,
    /// The old executor's process makes its pass.
    Pass,
    /// A cell runs.
    Cell,
    /// The log has yet to take what it has proposed.
    Log,
}

impl Obstacle {
    fn refusal(self) -> CodedError {
        let (loading, late) = (ErrorCode::SessionLoading, ErrorCode::HandoverLate);
        let (code, why) = match self {
            Self::Loading => (
                loading,
                "the Python process there is still loading the session; the executor has not changed",
            ),
            Self::LoadingAsExecutor => (
                loading,
                "that replica is the executor, and its Python process is still loading the session",
            ),
            Self::Pass => (
                loading,
                "the executor's Python process is still saving the session; the executor has not changed",
            ),
            Self::Cell => (
                late,
                "the hand-over did not finish in time, because a cell runs; the executor has not changed",
            ),
            Self::Log => (
                late,
                "the hand-over did not finish in time; it may still happen when most of the kernel's hosts answer",
            ),
        };
        // A client gets only the message, so that has to show a general code too.
        match code == late {
            true => code.error(format!("{code}: {why}")),
            false => code.error(why),
        }
    }
}

/// How this replica becomes the executor.
#[derive(Clone, Debug)]
pub(in crate::core) enum Take {
    /// By a command of its own; for this cell, if it is for one.
    Role { cell: Option<String> },
    /// By the start of this cell.
    Cell { msg_id: String, lent: Box<LentCell> },
}

impl Handovers {
    pub(in crate::core) fn ask(&mut self, ticket: Ticket, wanted: Wanted, now: Micros) {
        self.waiting.push(Handover {
            ticket,
            deadline: now + HANDOVER_DEADLINE_US,
            wanted,
        });
    }

    pub(in crate::core) fn are_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Answers all requests alike.
    pub(in crate::core) fn settle_all(&mut self, reply: &KernelReply, step: &mut Step) {
        self.forget();
        for Handover { ticket, .. } in std::mem::take(&mut self.waiting) {
            step.answer(ticket, reply.clone());
        }
    }

    /// Refuses the requests that waited too long. `overtaken`: no start is on its way, so that a cell whose start was proposed has not
    /// come to run here.
    pub(in crate::core) fn settle_late(&mut self, overtaken: bool, obstacle: Obstacle, step: &mut Step) {
        let is_late = |handover: &mut Handover| {
            let is_lost = overtaken && matches!(handover.wanted, Wanted::LentCell { lent: None, .. });
            is_lost || step.reached(handover.deadline)
        };
        let late: Vec<Handover> = self.waiting.extract_if(.., is_late).collect();
        for Handover { ticket, .. } in late {
            step.answer(ticket, KernelReply::Refused(obstacle.refusal()));
        }
        if self.waiting.is_empty() {
            self.forget();
        }
    }

    /// No request waits any more.
    fn forget(&mut self) {
        (self.pass, self.held, self.ready_at) = (None, None, None);
    }

    /// A cell has to run here, and waits for this replica's process wherever the role is.
    pub(in crate::core) fn are_for_cell(&self) -> bool {
        self.waiting
            .iter()
            .any(|handover| !matches!(handover.wanted, Wanted::Role))
    }

    /// Whether this replica's process is so near the newest state that the old executor should pause for it. It `holds` a version, which
    /// may be the newest. One that has been at a single change for longer than that pause is not waited for.
    pub(in crate::core) fn is_near(&mut self, holds: Option<Version>, newest: Version, now: Micros) -> bool {
        let before = std::mem::replace(&mut self.held, holds);
        if holds == Some(newest) || before.is_some() && holds > before {
            self.ready_at = Some(now);
        }
        self.ready_at.is_some_and(|at| now < at + YIELD_US)
    }

    /// This replica waits for no pass now: it is the executor, or not ready to be it.
    pub(in crate::core) fn forget_pass(&mut self) {
        self.pass = None;
    }

    /// A cell that was handed over waits here for its start.
    pub(in crate::core) fn have_cell(&self) -> bool {
        let has_cell = |handover: &Handover| matches!(handover.wanted, Wanted::LentCell { lent: Some(_), .. });
        self.waiting.iter().any(has_cell)
    }

    /// The cell that was handed over does not start here: its GPUs are gone.
    pub(in crate::core) fn drop_cell(&mut self) {
        for handover in &mut self.waiting {
            if let Wanted::LentCell { lent, .. } = &mut handover.wanted {
                *lent = None;
            }
        }
    }

    /// The old executor has committed what a full pass found. Asks it where needed, and again as long as its pass takes.
    pub(in crate::core) fn has_passed(&mut self, before: Predecessor, step: &mut Step) -> bool {
        self.pass.take_if(|pass| pass.epoch != before.epoch);
        let pass = self.pass.get_or_insert(LastPass {
            epoch: before.epoch,
            asked: 0,
            version: None,
            again_at: 0,
        });

        if pass.version.is_some_and(|version| version >= before.version) {
            return true;
        }
        let is_stale = pass.version.take().is_some();
        if is_stale || pass.asked == 0 || step.reached(pass.again_at) {
            self.asked += 1;
            pass.asked = self.asked;
            // Not while the answer is under way.
            pass.again_at = Micros::MAX;
            step.push(Action::AskScrub {
                asked: pass.asked,
                host: before.host,
                within: before.patience,
            });
        }
        false
    }

    /// The old executor has made its pass, or had no time for it.
    pub(in crate::core) fn pass_answered(&mut self, asked: u64, version: Option<Version>, now: Micros) {
        if let Some(pass) = self.pass.as_mut().filter(|pass| pass.asked == asked) {
            pass.version = version;
            pass.again_at = now + ASK_AGAIN_US;
        }
    }

    /// The way is clear: what this replica becomes the executor for.
    pub(in crate::core) fn take(&mut self) -> Take {
        let mut cell = None;
        for handover in &mut self.waiting {
            match &mut handover.wanted {
                Wanted::Role => {}
                Wanted::PinnedCell { msg_id } => cell = Some(msg_id.clone()),
                Wanted::LentCell { msg_id, lent } => {
                    if let Some(lent) = lent.take() {
                        let msg_id = msg_id.clone();
                        return Take::Cell { msg_id, lent };
                    }
                }
            }
        }
        Take::Role { cell }
    }

    pub(in crate::core) fn obstacle(log: &Log, process: &Process) -> Obstacle {
        if log.is_proposing() {
            Obstacle::Log
        } else if log.is_executor() {
            Obstacle::LoadingAsExecutor
        } else if !process.is_current(log) {
            Obstacle::Loading
        } else if log.state().running().is_some() {
            Obstacle::Cell
        } else {
            Obstacle::Pass
        }
    }

    /// The old executor has committed what a full pass found, or is lost.
    pub(in crate::core) fn predecessor_has_passed(&mut self, log: &Log, members: &Members, step: &mut Step) -> bool {
        let state = log.state();
        let Some(executor) = state.executor().filter(|it| it.replica != members.me().replica) else {
            return true;
        };
        let incarnation = executor.incarnation;
        let host = match members.host_of(executor.replica) {
            Some(host) if members.liveness(host) == (Liveness::Up { incarnation }) => host.clone(),
            // A new replica may not have heard of all members yet.
            None if members.is_joining() => return false,
            // No process runs there that could hold more than the log.
            Some(_) | None => return true,
        };
        let before = Predecessor {
            host,
            epoch: state.epoch(),

            version: state.version(),
            patience: pass_takes_us(log),
        };
        self.has_passed(before, step)
    }
}
