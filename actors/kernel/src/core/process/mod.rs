//! The replica's Python child: started when needed, brought to the last committed state, discarded when it does not hold that.

mod batch;
mod child;
mod deferred;
mod passes;
mod pinned;
mod recent;
mod residue;
mod spare;
mod subshells;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use nbos_protocol::internal::{ErrorCode, KernelReply};
use nbos_protocol::{CellSeq, Channel, JupyterMessage, Version};
use nbos_python::internal::Update;
use nbos_python::{FIRST_DEFERRABLE_RANK, Group, about};

use super::{Action, ChildCommand, Log, Micros, Step};
use crate::state::{Command, Delta, Record, Stale};
use batch::Pace;
use child::{Applying, Child, Held, Live};
use recent::Recent;

pub(super) use deferred::Appetite;
pub(super) use passes::{Found, Passes, check_takes_us, keys_of, pass_takes_us};
pub(super) use pinned::complete_pinned;
pub(super) use recent::delta_of;
pub(super) use residue::{After, Pressure, Residue, Stake, Wanted};
pub(crate) use residue::{GpuResiduePolicy, LONGEST_SUSPENSION_US};
pub(super) use spare::Spare;
pub(crate) use spare::SpareRoom;
pub(super) use subshells::Subshells;

/// A child that cannot be started this often in a row is given up until a client asks for it again.
const MAX_FAILED_STARTS: u32 = 4;

/// Characters of its reason that a user reads when a process has died. The rest is in the node's log.
const MAX_LAST_WORDS: usize = 200;

/// Pause before a child that died is started again; multiplied by the failures so far.
const RESTART_PAUSE_US: Micros = 200_000;

/// A child that has not come up by then is started anew: a loaded machine takes a few seconds for eight at once. Each
/// failure doubles the time.
const START_DEADLINE_US: Micros = 60_000_000;

/// A standby waits this long for chunks of a change, which the executor sends to it anyway; then it goes on without them.
const CHUNK_TIMEOUT_US: Micros = 5_000_000;

#[derive(Default)]
pub(super) struct Process {
    /// Groups with more stored bytes go to the child when a cell needs them, or when it has nothing to do.
    pub(super) defer_above: u64,
    child: Child,
    /// It was ended because its host is short of memory: the next request for the session starts another.
    rests: bool,
    /// Processes started so far.
    started: u64,
    /// Processes of this session that were ended because they showed no progress while they applied a change.
    hung: u32,
    /// Changes that the child may have yet to apply.
    recent: Recent,
    pace: Pace,
    /// Changes sent to children so far.
    applies: u64,
    /// Questions to children so far.
    questions: u64,
    /// The process that has reported stale variables last, and so has their newest values.
    stale_in: Option<u64>,
    /// The time that the last new process took for the modules and the small variables of the session.
    loaded_in: Option<Micros>,
}

impl Process {
    pub(super) fn new(defer_above: u64) -> Self {
        Self {
            defer_above,
            ..Self::default()
        }
    }

    /// Which process this is, among all that this replica has started.
    pub(super) fn number(&self) -> u64 {
        self.started
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.child.pid()
    }

    pub(super) fn loaded_in(&self) -> Option<Micros> {
        self.loaded_in
    }

    pub(super) fn is_off(&self) -> bool {
        matches!(self.child, Child::Off)
    }

    /// It was ended to save memory, and nothing has asked for the session since.
    pub(super) fn rests(&self) -> bool {
        self.rests
    }

    /// It serves requests.
    pub(super) fn is_live(&self) -> bool {
        matches!(self.child, Child::Live(_))
    }

    /// The process applies a change of the session.
    pub(super) fn is_loading(&self) -> bool {
        matches!(&self.child, Child::Live(live) if live.applying.is_some())
    }

    pub(super) fn note_stale(&mut self) {
        self.stale_in = Some(self.started);
    }

    pub(super) fn forget_stale(&mut self) {
        self.stale_in = None;
    }

    /// The child is up and holds the state of the last cell.
    pub(super) fn is_current(&self, log: &Log) -> bool {
        match &self.child {
            Child::Live(live) => live.applying.is_none() && live.holds.version == log.state().version(),
            Child::Off | Child::Pausing { .. } | Child::Starting { .. } => false,
        }
    }

    /// The version that the child holds, if it is up.
    pub(super) fn version(&self) -> Option<Version> {
        match &self.child {
            Child::Live(live) => Some(live.holds.version),
            Child::Off | Child::Pausing { .. } | Child::Starting { .. } => None,
        }
    }

    /// The child has applied the whole log. Only such a process may report a change.
    pub(super) fn holds_newest(&self, log: &Log) -> bool {
        self.version() == Some(log.state().version())
    }

    /// Why the child cannot be had, once it has been given up.
    pub(super) fn failure(&self) -> Option<&str> {
        match &self.child {
            Child::Pausing { failures, why, .. } if *failures >= MAX_FAILED_STARTS => Some(why),
            Child::Off | Child::Pausing { .. } | Child::Starting { .. } | Child::Live(_) => None,
        }
    }

    /// How the last process ended, in a few words.
    pub(super) fn last_words(&self) -> Option<String> {
        let Child::Pausing { why, .. } = &self.child else {
            return None;
        };
        let line = why.lines().next().unwrap_or_default();
        Some(line.chars().take(MAX_LAST_WORDS).collect())
    }

    /// Last cell whose effect the child holds.
    pub(super) fn applied(&self, log: &Log) -> CellSeq {
        match &self.child {
            Child::Live(live) if live.holds.version == log.state().version() => log.state().cells(),
            Child::Live(live) => live.holds.cells,
            Child::Off | Child::Pausing { .. } | Child::Starting { .. } => CellSeq(0),
        }
    }

    /// Starts the child, unless it is there or on its way. True when it does.
    pub(super) fn start(&mut self, step: &mut Step) -> bool {
        let failures = match &self.child {
            Child::Off => 0,
            Child::Pausing { failures, .. } => *failures,
            Child::Starting { .. } | Child::Live(_) => return false,
        };
        self.rests = false;
        self.started += 1;
        let since = step.now;
        self.child = Child::Starting { since, failures };
        step.push(Action::Child(ChildCommand::Start));
        true
    }

    /// Ends the process: what it holds is not the session's state, or the session has none any more.
    pub(super) fn kill(&mut self, step: &mut Step) {
        if matches!(self.child, Child::Starting { .. } | Child::Live(_)) {
            step.push(Action::Child(ChildCommand::Kill));
        }
        self.child = Child::Off;
    }

    /// Ends the process until somebody asks for the session.
    pub(super) fn rest(&mut self, step: &mut Step) {
        self.kill(step);
        self.rests = true;
    }

    /// The session goes on in another replica's process, and this one stays for what cannot leave it. `again` is what it found and the session does
    /// not have.
    pub(super) fn stand_by(&mut self, again: Vec<String>, step: &mut Step) {
        if let Child::Live(live) = &mut self.child {
            live.stands_by = true;
            step.push(Action::Child(ChildCommand::StandBy { again }));
        }
    }

    /// It runs a cell, and reports again what it finds.
    pub(super) fn serves(&mut self) {
        if let Child::Live(live) = &mut self.child {
            (live.stands_by, live.has_run_cell) = (false, true);
        }
    }

    pub(super) fn has_run_cell(&self) -> bool {
        matches!(&self.child, Child::Live(live) if live.has_run_cell)
    }

    /// It stays although what it holds may differ from the session.
    pub(super) fn stands_by(&self) -> bool {
        matches!(&self.child, Child::Live(live) if live.stands_by)
    }

    pub(super) fn has_gpu_work(&self) -> bool {
        matches!(&self.child, Child::Live(live) if live.has_gpu_work)
    }

    pub(super) fn follow_gpu_work(&mut self, gpus: &super::Gpus) {
        if let Child::Live(live) = &mut self.child {
            live.has_gpu_work = gpus.work.holder().is_some();
        }
    }

    /// A client asks for a child that rests, or was given up: try again.
    pub(super) fn forgive(&mut self) {
        self.rests = false;
        if self.failure().is_some() {
            self.child = Child::Off;
        }
    }

    /// The process serves requests.
    pub(super) fn came_up(&mut self, pid: u32) {
        if matches!(self.child, Child::Starting { .. }) {
            self.child = Child::Live(Live::new(pid));
        }
    }

    /// The process has ended. False when that was asked for, or is old news.
    pub(super) fn exited(&mut self, why: String, now: Micros) -> bool {
        let failures = match &self.child {
            Child::Starting { failures, .. } => failures + 1,
            Child::Live(_) => 0,
            Child::Off | Child::Pausing { .. } => return false,
        };
        let pause = RESTART_PAUSE_US * Micros::from(failures);
        self.child = Child::Pausing {
            at: now + pause,
            failures,
            why,
        };
        true
    }

    /// Why the process counts as hung, if it does.
    pub(super) fn hangs(&self, step: &mut Step) -> Option<&'static str> {
        match &self.child {
            Child::Starting { since, failures } => step
                .reached(since + (START_DEADLINE_US << failures) + 1)
                .then_some("it did not come up in time"),
            Child::Live(live) => live
                .applying
                .as_ref()
                .is_some_and(|applying| step.reached(applying.deadline(self.hung) + 1))
                .then_some("it showed no progress while it loaded the session; the next one gets more time"),
            Child::Off | Child::Pausing { .. } => None,
        }
    }

    /// The process is about to be ended as hung. It may only be slow, and then the next one needs more time for the same work.
    pub(super) fn allow_more_time(&mut self) {
        self.hung += u32::from(self.is_live());
    }

    /// The process works on the change that it applies.
    pub(super) fn progresses(&mut self, now: Micros) {
        if let Child::Live(live) = &mut self.child
            && let Some(applying) = &mut live.applying
        {
            applying.since = now;
        }
    }

    /// The time for a start counts from the end of a build, which has its own deadline.
    pub(super) fn note_building(&mut self, now: Micros) {
        if let Child::Starting { since, .. } = &mut self.child {
            *since = now;
        }
    }

    /// Sends a client's message to the process.
    pub(super) fn send(channel: Channel, message: JupyterMessage, step: &mut Step) {
        step.push(Action::Child(ChildCommand::Send { channel, message }));
    }

    /// Asks which of these names a cell can touch, and whether it can use a GPU; returns the question's number.
    pub(super) fn ask_touches(&mut self, code: String, of: Vec<String>, step: &mut Step) -> u64 {
        self.questions += 1;
        let id = self.questions;
        step.push(Action::Child(ChildCommand::Touches { id, code, of }));
        id
    }

    /// The pause after a failure is over, and the child is worth another start.
    pub(super) fn is_due(&self, step: &mut Step) -> bool {
        matches!(self.child, Child::Pausing { at, failures, .. } if failures < MAX_FAILED_STARTS && step.reached(at))
    }

    /// The process can take the next change of the session.
    pub(super) fn is_behind(&self, log: &Log) -> bool {
        match &self.child {
            Child::Live(live) => live.applying.is_none() && live.holds.version < log.state().version(),
            Child::Off | Child::Pausing { .. } | Child::Starting { .. } => false,
        }
    }

    /// Changes come so fast that it is cheaper to apply them together.
    pub(super) fn gathers(&self, step: &mut Step) -> bool {
        !step.reached(self.pace.gathers_until())
    }

    /// The log starts from a snapshot. Only a fresh process can follow: no kept change leads to a snapshot.
    pub(super) fn follows_snapshot(&mut self) -> bool {
        self.recent.clear();
        self.child.is_fresh()
    }

    /// The session is empty.
    pub(super) fn restarted(&mut self, step: &mut Step) {
        self.hung = 0;
        self.recent.clear();
        self.kill(step);
    }

    /// The session's state changed by this command: keeps it for the child, which may have yet to apply it.
    pub(super) fn remember(&mut self, command: &Arc<Command>, log: &Log, now: Micros) {
        self.pace.changed(delta_of(command), now);
        let child = &self.child;
        self.recent
            .push(Held::newest(log), command, |version| child.is_past(version));
    }

    /// The child made the newest change itself: it holds it without applying anything.
    pub(super) fn has_newest(&mut self, log: &Log) {
        if let Child::Live(live) = &mut self.child {
            live.holds = Held::newest(log);
        }
    }

    /// Brings a child that is behind a step nearer to the last committed state. False when it is too far behind for the changes that
    /// are kept.
    pub(super) fn catch_up(&mut self, log: &Log, step: &mut Step) -> bool {
        let Child::Live(live) = &self.child else {
            return true;
        };
        let state = log.state();
        let wanted = live.holds.version.next();
        let (upto, delta, patience) = if live.holds.version == Version(0) {
            let all = Delta {
                groups: state.manifest().in_order().into_iter().cloned().collect(),
                pinned: state.pinned().to_vec(),
                execution_count: state.execution_count(),
                ..Delta::default()
            };
            // What is here at once; the rest follows.
            (Held::newest(log), all, 0)
        } else if let Some((upto, delta)) = self.recent.batch_from(wanted) {
            (upto, delta, CHUNK_TIMEOUT_US)
        } else {
            return false;
        };
        // With those that the process may ask for: it has not done its work before it has them.
        let bytes = delta.groups.iter().map(Group::bytes).sum();
        let (groups, deferred): (Vec<Group>, Vec<Group>) = delta
            .groups
            .into_iter()
            .filter(|group| !group.is_on_request())
            .partition(|group| !self.is_large(group));
        let changed = |group: &Group| {
            let entry = state.manifest().get(&group.key);
            entry.map_or(wanted, |entry| entry.changed)
        };
        let left = deferred.iter().map(|group| (group.clone(), changed(group))).collect();
        let apply = Update {
            groups,
            deferred,
            deleted: delta.deleted,
            pinned: delta.pinned,
            execution_count: delta.execution_count,
            patience,
            ..Update::default()
        };
        let id = self.send_apply(apply, step);
        if let Child::Live(live) = &mut self.child {
            if upto == Held::newest(log) {
                self.pace.caught_up(step.now);
            }
            live.applying = Some(Applying {
                id,
                upto,
                began: step.now,
                since: step.now,
                bytes,
                left,
            });
        }
        true
    }

    /// Bytes of these groups are not on this host.
    pub(super) fn apply_leaves(&mut self, id: u64, keys: &[String], log: &Log, now: Micros) {
        let Child::Live(live) = &mut self.child else {
            return;
        };
        for key in keys {
            live.deferred.left(id, key, now);
        }
        let Some(applying) = live.applying.as_mut().filter(|applying| applying.id == id) else {
            return;
        };
        applying.since = now;
        if applying.upto.version <= live.holds.version {
            return;
        }
        for entry in keys.iter().filter_map(|key| log.state().manifest().get(key)) {
            applying.left.push((entry.group.clone(), entry.changed));
        }
    }

    /// The process has carried out an `Apply`.
    pub(super) fn has_applied(&mut self, id: u64, now: Micros) {
        let Child::Live(live) = &mut self.child else {
            return;
        };
        live.deferred.applied(id);
        if let Some(done) = live.applying.take_if(|applying| applying.id == id) {
            // A process that has seen the session's first change has loaded the later imports one by one.
            if live.holds.version == Version(0) && done.upto.version > Version(1) {
                self.loaded_in = Some(now - done.began);
            }
            // A change of its own may have reached the log while it took in groups that were left for later.
            if done.upto.version > live.holds.version {
                live.holds = done.upto;
            }
            for (group, changed) in &done.left {
                live.deferred.insert(group, *changed);
            }
        }
    }

    pub(super) fn large_bytes(&self, log: &Log) -> u64 {
        let groups = log.state().manifest().in_order().into_iter();
        groups.filter(|group| self.is_large(group)).map(about::memory).sum()
    }

    fn is_large(&self, group: &Group) -> bool {
        group.rank >= FIRST_DEFERRABLE_RANK && about::memory(group) > self.defer_above
    }

    fn send_apply(&mut self, mut apply: Update, step: &mut Step) -> u64 {
        self.applies += 1;
        apply.id = self.applies;
        // The number of the next cell. An empty session's first has number 1, as in any notebook.
        apply.execution_count = apply.execution_count.max(1);
        step.push(Action::Child(ChildCommand::Apply(Box::new(apply))));
        self.applies
    }

    /// Why this replica cannot serve, if it has no Python process and will not get one.
    pub(super) fn refusal(&self) -> Option<KernelReply> {
        self.failure().map(|why| {
            let why = format!("the Python process cannot be started: {why}");
            KernelReply::Refused(ErrorCode::PythonNotStarted.error(why))
        })
    }

    /// This replica's process has newer values than the log, and could not capture them.
    pub(super) fn holds_stale(&self, log: &Log) -> bool {
        let is_holder = self.stale_in == Some(self.number()) && self.is_live();
        let record = || log.state().manifest().get(Stale::KEY);
        is_holder && record().is_some_and(|entry| !entry.is_restored)
    }
}
