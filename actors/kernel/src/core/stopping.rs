//! A planned stop: the replica's node is about to end, or its host is drained.
//!
//! The executor starts no new cell, and gives the running one a grace time. Then it asks for a save point, or else interrupts the cell and
//! commits what that has done. Last, it hands the session over.

use std::time::Duration;

use nbos_mesh::NodeName;
use nbos_protocol::internal::{CodedError, ErrorCode, KernelReply};
use nbos_protocol::{CellSeq, JupyterMessage};
use serde_json::Value;

use super::turn::Phase;
use super::{Action, ChildCommand, ExecutionLease, Facts, Members, Micros, Saves, Step, micros, saves};

/// A cell that ends within this time hears nothing of the stop. A standby waits as long for the news that the executor stops too.
const NOTICE_US: Micros = 1_000_000;
/// A majority that is away for less time may only be slow.
const ALONE_US: Micros = 3_000_000;
/// Each of these steps may take so long after the grace time: the save point, the interrupt, and storing the cell's changes.
const STEP_US: Micros = 30_000_000;
/// A hand-over holds up the end of a node for so long at least, however short the grace time is.
const HAND_OVER_US: Micros = 10_000_000;
/// A drained host asks the others again after this pause, and serves cells meanwhile.
const ASK_AGAIN_US: Micros = 30_000_000;
/// The grace time of a stop that interrupts no cell: a century, which can still be added to a time.
const ENDLESS: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Why and how a replica gives up its cells.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedStop {
    grace: Duration,
    /// The hosts that may take the session. None when the node ends: then any other one may.
    successors: Option<Vec<NodeName>>,
    /// The replica keeps no Python process while it is a standby.
    is_witness: bool,
}

impl PlannedStop {
    /// The node is about to end.
    pub fn of_node(grace: Duration) -> Self {
        Self {
            grace,
            successors: None,
            is_witness: false,
        }
    }

    /// The host is drained and stays up. One of these hosts is to run the session's cells.
    pub fn drain(grace: Duration, successors: Vec<NodeName>) -> Self {
        Self {
            successors: Some(successors),
            ..Self::of_node(grace)
        }
    }

    /// As [`Self::drain`], but a running cell has all the time that it needs.
    pub fn pause(successors: Vec<NodeName>) -> Self {
        Self::drain(ENDLESS, successors)
    }

    /// As [`Self::pause`], for a host that only stores the session. It has a Python process only while no other host runs the cells.
    pub fn witness(successors: Vec<NodeName>) -> Self {
        Self {
            is_witness: true,
            ..Self::pause(successors)
        }
    }

    /// The longest time that the stop can take.
    pub fn within(&self) -> Duration {
        self.grace.saturating_add(Duration::from_micros(3 * STEP_US))
    }
}

#[derive(Default)]
pub(super) struct Stopping {
    current: Option<Stop>,
}

/// The next thing that a stop needs from other parts.
pub(super) enum StopOrder {
    Requeue,
    Cut(CellSeq),
    Tell(String),
    Save,
    EndCell,
    Pass,
}

struct Stop {
    plan: PlannedStop,
    since: Micros,
    /// How far the stop of the cell at hand has come, and since when.
    stage: (Stage, Micros),
    /// The host that is being asked to take over, and those that have refused.
    asking: Option<NodeName>,
    refused: Vec<NodeName>,
    asked_at: Micros,
    refused_at: Micros,
    /// When a cell was last at hand, and when none was.
    busy_at: Micros,
    idle_at: Micros,
    /// The session has been elsewhere since the drain began. It comes back only for a reason, such as a pinned variable, and then it stays.
    has_left: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Untold,
    Told,
    Saving,
    Interrupted,
    /// The code has ended, and its changes are on their way.
    Ending,
}

impl Stopping {
    /// The host says how this replica is to stop, again and again; or that the drain is undone.
    pub(super) fn plan(&mut self, plan: Option<PlannedStop>, now: Micros) {
        // The end of the node cannot be undone.
        if self.ends_node() {
            return;
        }
        match (&mut self.current, plan) {
            (Some(drain), Some(plan)) if plan.successors.is_some() && plan.grace == drain.plan.grace => {
                drain.plan = plan
            }
            (_, plan) => {
                self.current = plan.map(|plan| Stop {
                    plan,
                    since: now,
                    stage: (Stage::Untold, now),
                    asking: None,
                    refused: Vec::new(),
                    asked_at: 0,
                    refused_at: 0,
                    busy_at: now,
                    idle_at: now,
                    has_left: false,
                });
            }
        }
    }

    /// This replica's node is about to end.
    pub(super) fn ends_node(&self) -> bool {
        self.current.as_ref().is_some_and(|it| it.plan.successors.is_none())
    }

    /// This replica starts a Python process only to run cells.
    pub(super) fn is_witness(&self) -> bool {
        self.current.as_ref().is_some_and(|it| it.plan.is_witness)
    }

    /// Why this replica does not become the executor.
    pub(super) fn refusal(&self, members: &Members) -> Option<KernelReply> {
        let refusal: CodedError = ErrorCode::PlannedStop.error(format!("{} is being stopped", members.host()));
        self.ends_node().then_some(KernelReply::Refused(refusal))
    }

    /// New cells wait for the next executor.
    pub(super) fn holds_cells_back(&self, facts: Facts<'_>) -> bool {
        self.ends_node() || facts.log.is_executor() && self.next_successor(facts).is_some()
    }

    /// The other host has refused to take over, or has not answered.
    pub(super) fn successor_refused(&mut self, host: NodeName, now: Micros) {
        if let Some(stopping) = self.current.as_mut().filter(|it| it.asking.as_ref() == Some(&host)) {
            stopping.asking = None;
            stopping.refused.push(host);
            stopping.refused_at = now;
        }
    }

    /// Puts the cause into the `KeyboardInterrupt` of a cell that the stop has interrupted. The message is its error or its reply.
    pub(super) fn explain_interrupt(&mut self, message: &mut JupyterMessage, members: &Members) {
        let Some(stopping) = self.current.as_mut().filter(|it| it.stage.0 >= Stage::Interrupted) else {
            return;
        };
        stopping.stage.0 = Stage::Ending;
        let mut content = serde_json::from_slice::<Value>(&message.content).unwrap_or_default();
        if content["ename"] == "KeyboardInterrupt" {
            let (code, what) = (ErrorCode::PlannedStop, self.what_happens(members));
            let text = format!("{code}: the cell was interrupted, because {what}; its changes up to here are kept");
            if let Some(lines) = content["traceback"].as_array_mut() {
                lines.push(text.clone().into());
            }
            content["evalue"] = text.into();
            message.content = content.to_string().into();
        }
    }

    fn what_happens(&self, members: &Members) -> String {
        let what = if self.ends_node() { "stopped" } else { "drained" };
        format!("{} is being {what} on purpose", members.host())
    }

    /// The host that is asked to take over, or is the next to be.
    fn next_successor<'a>(&self, facts: Facts<'a>) -> Option<&'a NodeName> {
        let stopping = self.current.as_ref()?;
        let may_take = |host: &&NodeName| match &stopping.plan.successors {
            // An endless stop is over only when the session has left, so it gives way only to what cannot leave the process.
            Some(successors) if stopping.plan.grace == ENDLESS => {
                successors.contains(host) && !(stopping.has_left && facts.process_is_kept())
            }
            Some(successors) => successors.contains(host) && !stopping.has_left,
            None => true,
        };
        // A session that sleeps has no process to keep warm, and a hand-over would wake it.
        let hosts = facts.members.others().filter(|_| !facts.process.rests());
        let able = hosts.filter(|host| may_take(host) && facts.members.is_up(host) && !stopping.refused.contains(host));
        // The host before this one in a rolling restart may still be loading the session, and cells would wait for that.
        able.min_by_key(|host| facts.members.restart_rank(host))
    }

    /// No cell is at hand: another replica is to take over. If none does, a full pass saves what it would have.
    fn leave(&mut self, facts: Facts<'_>, step: &mut Step) -> Option<StopOrder> {
        if !facts.log.is_executor() || facts.log.is_proposing() {
            return None;
        }
        let now = step.now;
        match (self.next_successor(facts).cloned(), &mut self.current) {
            // A host that has not yet read that it lost the role agrees at once, and does nothing.
            (Some(host), Some(stopping))
                if stopping.asking.is_none() || step.reached(stopping.asked_at + ASK_AGAIN_US) =>
            {
                (stopping.asking, stopping.asked_at) = (Some(host.clone()), now);
                step.push(Action::AskHandover { host });
            }
            (None, Some(stopping)) if stopping.plan.successors.is_none() => return Some(StopOrder::Pass),
            _ => {}
        }
        None
    }

    fn stop_cell(&mut self, facts: Facts<'_>, saves: &Saves, step: &mut Step) -> Option<StopOrder> {
        // A drain cuts no cell of a session that has nowhere to go.
        let (true, Some(stopping), Some(phase)) = (self.holds_cells_back(facts), &self.current, facts.turn.phase())
        else {
            return None;
        };
        let (now, (stage, stage_since)) = (step.now, stopping.stage);
        // A drained host serves cells while no other takes over, and each of these has the whole grace time.
        let grace_ends = stopping.idle_at + micros(stopping.plan.grace);
        let (is_over, is_late) = (step.reached(grace_ends), step.reached(stage_since + STEP_US));
        let (next, order) = match (phase, stage) {
            (Phase::Asking { .. } | Phase::AwaitingGpus, _) => return Some(StopOrder::Requeue),
            (&Phase::Ready { seq }, _) if is_over => return Some(StopOrder::Cut(seq)),
            _ if stopping.plan.grace == ENDLESS => return None,
            (Phase::Running { .. }, Stage::Untold) if is_over || step.reached(stopping.idle_at + NOTICE_US) => {
                let (code, what) = (ErrorCode::PlannedStop, self.what_happens(facts.members));
                let left = grace_ends.saturating_sub(now).div_ceil(1_000_000);
                let text = format!("[{code}] {what}. The cell has {left} s to end, and is interrupted then\n");
                (Stage::Told, Some(StopOrder::Tell(text)))
            }
            (Phase::Running { .. }, Stage::Told) if is_over && saves::can_save_on_request(facts.log, facts.turn) => {
                (Stage::Saving, Some(StopOrder::Save))
            }
            (Phase::Running { .. }, Stage::Saving) if saves.stands(facts.turn) => return Some(StopOrder::EndCell),
            (Phase::Running { .. }, Stage::Told | Stage::Saving) if is_over && (stage == Stage::Told || is_late) => {
                step.push(Action::Child(ChildCommand::Interrupt));
                (Stage::Interrupted, None)
            }
            (Phase::Running { .. }, Stage::Interrupted) if is_late && facts.turn.arrival().is_none() => {
                return Some(StopOrder::EndCell);
            }
            _ => return None,
        };
        self.current.as_mut()?.stage = (next, now);
        order
    }

    pub(super) fn is_planned(&self) -> bool {
        self.current.is_some()
    }

    /// Nothing is lost or held up if the node ends now.
    pub(super) fn is_done(&self, facts: Facts<'_>, lease: &ExecutionLease) -> bool {
        let (Some(stopping), now) = (&self.current, facts.now) else {
            return false;
        };
        if !facts.log.is_executor() {
            // An executor that stops too needs this replica to commit its cell.
            let is_needed = facts
                .log
                .state()
                .permit()
                .is_some_and(|(_, granted)| granted.is_stopping);
            let may_be_needed = facts.log.state().running().is_some() && now < stopping.since + NOTICE_US;
            return !(is_needed || may_be_needed) || !facts.members.quorum_is_up();
        }
        if facts.turn.cell().is_some() {
            // The others have gone first, so this cell cannot be committed any more.
            let works = facts.turn.is_running() && lease.is_valid(facts.members, facts.now);
            return !works && !facts.members.quorum_is_up() && facts.log.silent_us(now) > ALONE_US;
        }
        let has_passed = !facts.process.is_current(facts.log) || facts.passes.have_passed_early(None);
        let is_done = self.next_successor(facts).is_none()
            && has_passed
            && facts.log.is_quiet()
            && !facts.passes.have_postponed();
        let is_late = now >= (stopping.since + micros(stopping.plan.grace)).max(stopping.busy_at + HAND_OVER_US);
        is_done || is_late || !facts.members.quorum_is_up()
    }

    pub(super) fn advance(&mut self, facts: Facts<'_>, saves: &Saves, step: &mut Step) -> Option<StopOrder> {
        let (now, is_executor, is_stopping) = (step.now, facts.log.is_executor(), self.ends_node());
        let stopping = self.current.as_mut()?;
        if !is_executor {
            stopping.has_left |= facts.log.state().executor().is_some();
            stopping.asking = None;
        } else if !is_stopping && !stopping.refused.is_empty() && step.reached(stopping.refused_at + ASK_AGAIN_US) {
            stopping.refused.clear();
        }
        match facts.turn.phase() {
            Some(_) => {
                stopping.busy_at = now;
                self.stop_cell(facts, saves, step)
            }
            None => {
                (stopping.stage, stopping.idle_at) = ((Stage::Untold, now), now);
                self.leave(facts, step)
            }
        }
    }
}
