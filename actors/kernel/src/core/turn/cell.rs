//! The cell at hand: how far it has come, and what its process has said of it.

use bytes::Bytes;
use nbos_mesh::NodeName;
use nbos_protocol::internal::CodedError;
use nbos_protocol::{CellOutput, CellSeq, JupyterMessage, Origin, RequestMeta};
use nbos_python::Group;
use nbos_python::internal::Capture;

use super::Queued;
use super::outputs::Outputs;
use crate::core::event::Arrival;
use crate::core::gpus::Needs;
use crate::core::{Action, Micros, Step};
use crate::state::{AbortReason, NumberedOutput};

/// The shim reports the change of state before it replies; a reply without it for this long, and no chunk of it either, means
/// that the shim is broken.
const DELTA_DEADLINE_US: Micros = 10_000_000;

/// A reply comes with the cell's `idle`, which travels beside it. When nothing more of the cell is heard for this long, it was dropped on the
/// way: a process that writes faster than its replica reads loses output.
const IDLE_DEADLINE_US: Micros = 3_000_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::core) enum Phase {
    /// The child is to say whether the cell touches what is pinned elsewhere, and whether it can use a GPU.
    Asking {
        asked: Option<u64>,
    },
    /// That replica is to become the executor, because of what is pinned there or of GPUs that it holds for the cell.
    Moving {
        to: NodeName,
        lent: bool,
    },
    /// It waits for its GPUs.
    AwaitingGpus,
    /// `CellStarted` is on its way.
    Starting,
    /// This replica's to run, as soon as the child holds the state before it.
    Ready {
        seq: CellSeq,
    },
    Running {
        seq: CellSeq,
    },
    Storing {
        seq: CellSeq,
    },
    /// `CellFinished` or `CellAborted` is on its way.
    Committing {
        seq: CellSeq,
    },
}

impl Phase {
    /// The cell's place in the log, once the log says that it runs here and nowhere else.
    pub(in crate::core) fn seq(&self) -> Option<CellSeq> {
        match self {
            Self::Asking { .. } | Self::Moving { .. } | Self::AwaitingGpus | Self::Starting => None,
            Self::Ready { seq } | Self::Running { seq } | Self::Storing { seq } | Self::Committing { seq } => {
                Some(*seq)
            }
        }
    }

    /// The cell has its place in the log, and its last outputs have no numbers yet.
    pub(in crate::core) fn takes_outputs(&self) -> bool {
        matches!(self, Self::Ready { .. } | Self::Running { .. } | Self::Storing { .. })
    }
}

pub(in crate::core) struct Cell {
    msg_id: String,
    /// The client's request.
    message: JupyterMessage,
    meta: RequestMeta,
    /// The clients that wait for its reply.
    origins: Vec<Origin>,
    needs: Needs,
    phase: Phase,
    phase_since: Micros,
    outputs: Outputs,
    end: End,
    wait: Wait,
    /// Its client was told that it waits.
    told_waiting: bool,
    /// The last process of which its client was told that it is still loading.
    told_loading: u64,
    /// Its client was told how it ends before the log took that.
    told_end: bool,
    /// Its change could not be stored.
    not_stored: Option<CodedError>,
    /// An interrupt arrived before the code ran.
    interrupt_at_start: bool,
    /// Why this replica has ended its process.
    ended_for: Option<AbortReason>,
    /// The user has ended the cell while it was paused.
    is_abandoned: bool,
    /// Which process ran it: a later one does not hold its effect.
    ran_in: u64,
}

/// What the process says at the end of a cell. Its parts come on ways of their own, in any order.
#[derive(Default)]
struct End {
    reply: Option<JupyterMessage>,
    idle: Option<JupyterMessage>,
    delta: Option<Capture>,
    /// When the delta came, among all changes.
    arrival: Option<Arrival>,
    /// When the shim was last heard of.
    heard: Micros,
    /// A chunk of the change waits for a disk that is full or stands still.
    stalled: bool,
    /// The change that follows the cell's end to the log.
    postponed: Option<Capture>,
}

/// The cell's wait for its chunks, as its user sees it.
#[derive(Default)]
pub(in crate::core) struct Wait {
    pub(in crate::core) since: Option<Micros>,
    /// When its progress was last shown.
    pub(in crate::core) shown_at: Option<Micros>,
    /// The cell's last output is a `clear_output`.
    pub(in crate::core) would_clear: bool,
}

/// What the process has left out at the end of a cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::core) enum Missing {
    /// What the cell changed: the shim is broken.
    Change,
    /// The message that it has ended.
    Idle,
}

/// The result of a cell that has run, for the log.
pub(in crate::core) struct Finished {
    pub(in crate::core) reply: JupyterMessage,
    pub(in crate::core) outputs: Vec<NumberedOutput>,
    pub(in crate::core) delta: Capture,
}

impl Cell {
    pub(in crate::core) fn new(queued: Queued, needs: Needs, now: Micros) -> Self {
        Self {
            msg_id: queued.msg_id,
            message: queued.message,
            meta: queued.meta,
            origins: queued.origins,
            needs,
            phase: Phase::Starting,
            phase_since: now,
            outputs: Outputs::default(),
            end: End {
                heard: now,
                ..End::default()
            },
            wait: Wait::default(),
            told_waiting: false,
            told_loading: 0,
            told_end: false,
            not_stored: None,
            interrupt_at_start: false,
            ended_for: None,
            is_abandoned: false,
            ran_in: 0,
        }
    }

    pub(in crate::core) fn msg_id(&self) -> &str {
        &self.msg_id
    }

    /// The client's request.
    pub(in crate::core) fn message(&self) -> &JupyterMessage {
        &self.message
    }

    pub(in crate::core) fn meta(&self) -> &RequestMeta {
        &self.meta
    }

    /// The header of the client's request.
    pub(in crate::core) fn header(&self) -> &Bytes {
        &self.message.header
    }

    /// The clients that wait for its reply.
    pub(in crate::core) fn origins(&self) -> &[Origin] {
        &self.origins
    }

    pub(super) fn origins_mut(&mut self) -> &mut Vec<Origin> {
        &mut self.origins
    }

    pub(in crate::core) fn needs(&self) -> &Needs {
        &self.needs
    }

    pub(in crate::core) fn needs_mut(&mut self) -> &mut Needs {
        &mut self.needs
    }

    pub(in crate::core) fn phase(&self) -> &Phase {
        &self.phase
    }

    pub(in crate::core) fn phase_since(&self) -> Micros {
        self.phase_since
    }

    pub(in crate::core) fn enter(&mut self, phase: Phase, now: Micros) {
        self.phase = phase;
        self.phase_since = now;
    }

    pub(in crate::core) fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running { .. })
    }

    /// Its process holds what it has done, or is doing it.
    pub(in crate::core) fn has_begun(&self) -> bool {
        matches!(
            self.phase,
            Phase::Running { .. } | Phase::Storing { .. } | Phase::Committing { .. }
        )
    }

    /// It runs in this process.
    pub(in crate::core) fn run(&mut self, seq: CellSeq, process: u64, now: Micros) {
        self.ran_in = process;
        self.enter(Phase::Running { seq }, now);
    }

    /// It has run in this process.
    pub(in crate::core) fn ran_in(&self, process: u64) -> bool {
        self.ran_in == process
    }

    /// Numbers an output and keeps it for the commit while there is room.
    pub(in crate::core) fn add_output(&mut self, message: &JupyterMessage, step: &mut Step) -> CellOutput {
        let number = self.outputs.add(message.clone());
        if let Some((gap, outputs)) = self.outputs.take_overflow() {
            step.push(Action::Spill { gap, outputs });
        }
        CellOutput {
            msg_id: self.msg_id.clone(),
            number,
        }
    }

    /// The cell's outputs are numbered from here on.
    pub(in crate::core) fn skip_outputs(&mut self, upto: u64) {
        self.outputs.skip(upto);
    }

    /// The cell goes on from a save point.
    pub(in crate::core) fn is_resumed(&self) -> bool {
        self.meta.resumed
    }

    /// What is kept of all that it has shown so far.
    pub(in crate::core) fn outputs(&self) -> Vec<NumberedOutput> {
        self.outputs.kept()
    }

    /// The number of its last output.
    pub(in crate::core) fn last_output(&self) -> u64 {
        self.outputs.last()
    }

    /// The shim works at the end of the cell.
    pub(in crate::core) fn hear(&mut self, now: Micros) {
        self.end.heard = now;
    }

    /// A chunk of its change was taken.
    pub(in crate::core) fn hear_chunk(&mut self, now: Micros) {
        self.end.heard = now;
        self.end.stalled = false;
        self.wait.since.get_or_insert(now);
    }

    /// A chunk of its change waits for a disk.
    pub(in crate::core) fn stall(&mut self) {
        self.end.stalled = true;
    }

    /// The process has captured what the cell changed.
    pub(in crate::core) fn hear_change(&mut self, arrival: Arrival, delta: Capture, now: Micros) {
        self.end.delta = Some(delta);
        self.end.arrival = Some(arrival);
        self.hear_chunk(now);
    }

    pub(in crate::core) fn hear_reply(&mut self, reply: JupyterMessage, now: Micros) {
        self.end.reply = Some(reply);
        self.end.heard = now;
    }

    pub(in crate::core) fn hear_idle(&mut self, idle: JupyterMessage) {
        self.end.idle = Some(idle);
    }

    /// When its change came, among all changes.
    pub(in crate::core) fn arrival(&self) -> Option<Arrival> {
        self.end.arrival
    }

    /// When its change came, once all else that its process says at its end came as well.
    pub(in crate::core) fn complete(&self) -> Option<Arrival> {
        let End {
            reply, idle, arrival, ..
        } = &self.end;
        arrival.filter(|_| reply.is_some() && idle.is_some())
    }

    /// What the process should have said by now.
    pub(in crate::core) fn lacks(&self, step: &mut Step) -> Option<Missing> {
        if !self.is_running() {
            return None;
        }
        let end = &self.end;
        match (&end.reply, &end.idle, &end.delta) {
            (_, Some(_), None) if !end.stalled && step.reached(end.heard + DELTA_DEADLINE_US + 1) => {
                Some(Missing::Change)
            }
            (Some(_), None, Some(_)) if step.reached(end.heard + IDLE_DEADLINE_US + 1) => Some(Missing::Idle),
            _ => None,
        }
    }

    /// The groups of variables that it changed.
    pub(in crate::core) fn changed(&self) -> &[Group] {
        self.end.delta.as_ref().map_or(&[], |delta| &delta.groups)
    }

    pub(in crate::core) fn delta(&self) -> Option<&Capture> {
        self.end.delta.as_ref()
    }

    /// Takes the cell's result, which goes to the log. None when a part of it is missing.
    pub(in crate::core) fn finish(&mut self, seq: CellSeq, now: Micros) -> Option<Finished> {
        let (Some(reply), Some(idle)) = (&self.end.reply, &self.end.idle) else {
            return None;
        };
        let (reply, idle) = (reply.clone(), idle.clone());
        let delta = self.end.delta.take()?;
        // The final idle is the cell's last output.
        let number = self.outputs.next_number();
        // A client may ask for them until the log has them.
        let mut outputs = self.outputs.kept();
        outputs.push(NumberedOutput { number, message: idle });
        self.enter(Phase::Committing { seq }, now);
        Some(Finished { reply, outputs, delta })
    }

    /// The cell ends without this change.
    pub(in crate::core) fn postpone(&mut self, delta: Capture) {
        self.end.postponed = Some(delta);
    }

    pub(in crate::core) fn postponed(&self) -> Option<&Capture> {
        self.end.postponed.as_ref()
    }

    pub(in crate::core) fn wait(&self) -> &Wait {
        &self.wait
    }

    pub(in crate::core) fn wait_mut(&mut self) -> &mut Wait {
        &mut self.wait
    }

    /// Its change cannot be made safe: the session stays as before.
    pub(in crate::core) fn fail_to_store(&mut self, failure: CodedError) {
        self.not_stored = Some(failure);
    }

    /// Why its change could not be stored.
    pub(in crate::core) fn not_stored(&self) -> Option<&CodedError> {
        self.not_stored.as_ref()
    }

    /// The cell's process is to be ended. False when the cell does not run, or was ended before.
    pub(in crate::core) fn end_for(&mut self, reason: AbortReason) -> bool {
        let ends = self.is_running() && self.ended_for.is_none();
        if ends {
            self.ended_for = Some(reason);
        }
        ends
    }

    pub(in crate::core) fn ended_for(&self) -> Option<AbortReason> {
        self.ended_for
    }

    pub(in crate::core) fn is_abandoned(&self) -> bool {
        self.is_abandoned
    }

    /// The user does not want the cell to go on.
    pub(in crate::core) fn abandon(&mut self) {
        self.is_abandoned = true;
    }

    /// An interrupt arrived before the code ran.
    pub(in crate::core) fn interrupt_at_start(&mut self) {
        self.interrupt_at_start = true;
    }

    pub(in crate::core) fn is_interrupted(&self) -> bool {
        self.interrupt_at_start
    }

    /// The code begins: whether it is to be interrupted at once.
    pub(in crate::core) fn begin_code(&mut self) -> bool {
        std::mem::take(&mut self.interrupt_at_start)
    }

    /// Its client is to be told that it waits. False when that was done before.
    pub(in crate::core) fn tell_waiting(&mut self) -> bool {
        !std::mem::replace(&mut self.told_waiting, true)
    }

    /// Its client is to be told that this process is still loading. False when that was done before.
    pub(in crate::core) fn tell_loading(&mut self, process: u64) -> bool {
        std::mem::replace(&mut self.told_loading, process) != process
    }

    /// Its clients are to be told how it ends before the log takes that. False when that was done before.
    pub(in crate::core) fn tell_end(&mut self) -> bool {
        !std::mem::replace(&mut self.told_end, true)
    }

    pub(in crate::core) fn has_told_end(&self) -> bool {
        self.told_end
    }

    /// The clients that waited for its reply have it. A client that asks from now on does not.
    pub(in crate::core) fn forget_origins(&mut self) {
        self.origins.clear();
    }

    /// Another client waits for its reply. One connection may ask twice; it gets one reply.
    pub(super) fn add_origin(&mut self, origin: Origin) {
        add_origin(&mut self.origins, origin);
    }

    /// It goes back into the queue, to be tried again.
    pub(super) fn requeue(self, now: Micros) -> Queued {
        Queued {
            msg_id: self.msg_id,
            message: self.message,
            meta: self.meta,
            origins: self.origins,
            since: now,
        }
    }
}

pub(super) fn add_origin(origins: &mut Vec<Origin>, origin: Origin) {
    if !origins.contains(&origin) {
        origins.push(origin);
    }
}
