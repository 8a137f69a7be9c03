//! A planned stop: the replica's node is about to end, or its host is drained.
//!
//! The executor starts no new cell, and gives the running one a grace time. Then it asks for a save point, or else interrupts the cell and
//! commits what that has done. Last, it hands the session over.

use std::time::Duration;

use nbos_mesh::NodeName;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{JupyterMessage, Refusal, ReplicaReply};
use serde_json::Value;

use super::turn::Phase;
use super::{Action, ChildCommand, Core, Micros, micros};
use crate::state::AbortReason;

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

pub(super) struct Stopping {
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

impl Core {
    /// The host says how this replica is to stop, again and again; or that the drain is undone.
    pub(super) fn plan_stop(&mut self, plan: Option<PlannedStop>) {
        // The end of the node cannot be undone.
        if self.is_stopping() {
            return;
        }
        let now = self.step.now;
        match (&mut self.stopping, plan) {
            (Some(drain), Some(plan)) if plan.successors.is_some() && plan.grace == drain.plan.grace => {
                drain.plan = plan
            }
            (_, plan) => {
                self.stopping = plan.map(|plan| Stopping {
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
    pub(super) fn is_stopping(&self) -> bool {
        self.stopping.as_ref().is_some_and(|it| it.plan.successors.is_none())
    }

    /// This replica starts a Python process only to run cells.
    pub(super) fn is_witness(&self) -> bool {
        self.stopping.as_ref().is_some_and(|it| it.plan.is_witness)
    }

    /// Why this replica does not become the executor.
    pub(super) fn refuse_stopping(&self) -> Option<ReplicaReply> {
        let refusal: Refusal = ErrorCode::PlannedStop.refusal(format!("{} is being stopped", self.members.host()));
        self.is_stopping().then_some(ReplicaReply::Refused(refusal))
    }

    /// New cells wait for the next executor.
    pub(super) fn holds_cells_back(&self) -> bool {
        self.is_stopping() || self.is_executor() && self.next_successor().is_some()
    }

    /// Nothing is lost or held up if the node ends now.
    pub(crate) fn may_stop(&self) -> bool {
        let (Some(stopping), now) = (&self.stopping, self.step.now) else {
            return false;
        };
        if !self.is_executor() {
            // An executor that stops too needs this replica to commit its cell.
            let is_needed = self
                .log
                .state()
                .permit()
                .is_some_and(|(_, granted)| granted.is_stopping);
            let may_be_needed = self.log.state().running().is_some() && now < stopping.since + NOTICE_US;
            return !(is_needed || may_be_needed) || !self.members.quorum_is_up();
        }
        if self.turn.cell().is_some() {
            // The others have gone first, so this cell cannot be committed any more.
            let works = self.turn.is_running() && self.has_permit();
            return !works && !self.members.quorum_is_up() && self.log.silent_us(now) > ALONE_US;
        }
        let has_passed = !self.child_is_current() || self.passes.have_passed_early(None);
        let is_done =
            self.next_successor().is_none() && has_passed && self.log.is_quiet() && !self.passes.have_postponed();
        let is_late = now >= (stopping.since + micros(stopping.plan.grace)).max(stopping.busy_at + HAND_OVER_US);
        is_done || is_late || !self.members.quorum_is_up()
    }

    /// The other host has refused to take over, or has not answered.
    pub(super) fn successor_refused(&mut self, host: NodeName) {
        if let Some(stopping) = self.stopping.as_mut().filter(|it| it.asking.as_ref() == Some(&host)) {
            stopping.asking = None;
            stopping.refused.push(host);
            stopping.refused_at = self.step.now;
        }
    }

    pub(super) fn advance_stop(&mut self) {
        if self.is_witness() && self.process.is_live() && !self.acting_here() {
            self.unload();
        }
        let (now, is_executor, is_stopping) = (self.step.now, self.is_executor(), self.is_stopping());
        let Some(stopping) = &mut self.stopping else {
            return;
        };
        if !is_executor {
            stopping.has_left |= self.log.state().executor().is_some();
            stopping.asking = None;
        } else if !is_stopping && now >= stopping.refused_at + ASK_AGAIN_US {
            stopping.refused.clear();
        }
        match self.turn.phase() {
            Some(_) => {
                stopping.busy_at = now;
                self.stop_cell();
            }
            None => {
                (stopping.stage, stopping.idle_at) = ((Stage::Untold, now), now);
                self.leave();
            }
        }
    }

    /// Puts the cause into the `KeyboardInterrupt` of a cell that the stop has interrupted. The message is its error or its reply.
    pub(super) fn explain_interrupt(&mut self, message: &mut JupyterMessage) {
        let Some(stopping) = self.stopping.as_mut().filter(|it| it.stage.0 >= Stage::Interrupted) else {
            return;
        };
        stopping.stage.0 = Stage::Ending;
        let mut content = serde_json::from_slice::<Value>(&message.content).unwrap_or_default();
        if content["ename"] == "KeyboardInterrupt" {
            let (code, what) = (ErrorCode::PlannedStop, self.what_happens());
            let text = format!("{code}: the cell was interrupted, because {what}; its changes up to here are kept");
            if let Some(lines) = content["traceback"].as_array_mut() {
                lines.push(text.clone().into());
            }
            content["evalue"] = text.into();
            message.content = content.to_string().into();
        }
    }

    fn what_happens(&self) -> String {
        let what = if self.is_stopping() { "stopped" } else { "drained" };
        format!("{} is being {what} on purpose", self.members.host())
    }

    /// The host that is asked to take over, or is the next to be.
    fn next_successor(&self) -> Option<&NodeName> {
        let stopping = self.stopping.as_ref()?;
        let may_take = |host: &&NodeName| match &stopping.plan.successors {
            // An endless stop is over only when the session has left, so it gives way only to what cannot leave the process.
            Some(successors) if stopping.plan.grace == ENDLESS => {
                successors.contains(host) && !(stopping.has_left && self.process_is_kept())
            }
            Some(successors) => successors.contains(host) && !stopping.has_left,
            None => true,
        };
        // A session that sleeps has no process to keep warm, and a hand-over would wake it.
        let mut hosts = self.members.others().filter(|_| !self.is_asleep());
        hosts.find(|host| may_take(host) && self.members.is_up(host) && !stopping.refused.contains(host))
    }

    /// No cell is at hand: another replica is to take over. If none does, a full pass saves what it would have.
    fn leave(&mut self) {
        if !self.is_executor() || self.log.is_proposing() {
            return;
        }
        let now = self.step.now;
        match (self.next_successor().cloned(), &mut self.stopping) {
            // A host that has not yet read that it lost the role agrees at once, and does nothing.
            (Some(host), Some(stopping)) if stopping.asking.is_none() || now >= stopping.asked_at + ASK_AGAIN_US => {
                (stopping.asking, stopping.asked_at) = (Some(host.clone()), now);
                self.step.push(Action::AskHandover { host });
            }
            (None, Some(stopping)) if stopping.plan.successors.is_none() => self.pass_early(),
            _ => {}
        }
    }

    fn stop_cell(&mut self) {
        // A drain cuts no cell of a session that has nowhere to go.
        let (true, Some(stopping), Some(phase)) = (self.holds_cells_back(), &self.stopping, self.turn.phase()) else {
            return;
        };
        let (now, (stage, stage_since)) = (self.step.now, stopping.stage);
        // A drained host serves cells while no other takes over, and each of these has the whole grace time.
        let grace_ends = stopping.idle_at + micros(stopping.plan.grace);
        let is_late = now >= stage_since + STEP_US;
        let next = match (phase, stage) {
            (Phase::Asking { .. } | Phase::AwaitingGpus, _) => return self.requeue_cell(),
            (&Phase::Ready { seq }, _) if now >= grace_ends => return self.cut_cell(seq, AbortReason::Stopped, None),
            _ if stopping.plan.grace == ENDLESS => return,
            (Phase::Running { .. }, Stage::Untold) if now >= (stopping.idle_at + NOTICE_US).min(grace_ends) => {
                let (code, what) = (ErrorCode::PlannedStop, self.what_happens());
                let left = grace_ends.saturating_sub(now).div_ceil(1_000_000);
                self.tell(&format!(
                    "[{code}] {what}. The cell has {left} s to end, and is interrupted then\n"
                ));
                Stage::Told
            }
            (Phase::Running { .. }, Stage::Told) if now >= grace_ends && self.can_save_on_request() => {
                self.ask_for_save_point();
                Stage::Saving
            }
            (Phase::Running { .. }, Stage::Saving) if self.stands_at_save_point() => return self.end_for_stop(),
            (Phase::Running { .. }, Stage::Told | Stage::Saving)
                if now >= grace_ends && (stage == Stage::Told || is_late) =>
            {
                self.step.push(Action::Child(ChildCommand::Interrupt));
                Stage::Interrupted
            }
            (Phase::Running { .. }, Stage::Interrupted) if is_late && self.turn.arrival().is_none() => {
                return self.end_for_stop();
            }
            _ => return,
        };
        if let Some(stopping) = &mut self.stopping {
            stopping.stage = (next, now);
        }
    }

    fn end_for_stop(&mut self) {
        self.end_cell(AbortReason::Stopped, "its host is stopped on purpose");
    }
}
