//! What full passes between cells find: stored and committed in the order in which the child reported it and its cells; and the
//! replicas that wait for a pass before a planned hand-over.

mod postponed;

use std::collections::{BTreeSet, VecDeque};

use nbos_mesh::NodeName;
use nbos_objects::BlobId;
use nbos_protocol::Version;
use nbos_protocol::internal::{CodedError, KernelReply, Pin};
use nbos_python::Group;
use nbos_python::internal::Capture;

use super::{Process, complete_pinned};
use crate::core::event::Arrival;
use crate::core::{Action, ChildCommand, Log, Micros, Step, Ticket};
use crate::state::{Applied, Command, Delta, Record, StateScrubbed, Unchecked, Written};

/// A pass takes this long at most when the session is small.
const PASS_US: Micros = 2_000_000;

/// How much of the session a pass reads, stores and sends in a microsecond: 256 MiB/s, half of what a loaded machine does.
const PASS_BYTES_PER_US: u64 = 268;

/// A pass waits at most this long for the check of copies, which imports the session's libraries. `PATIENCE` in
/// `nbos_kernel/internal/audit/check.py` is shorter.
const CHECK_US: Micros = 120_000_000;

/// An early pass is made again when it is older than this many times what it may take. Threads of the session go on meanwhile.
const EARLY_LASTS: Micros = 5;

pub(in crate::core) struct Passes {
    host: NodeName,
    /// Finds of full passes, oldest first.
    finds: VecDeque<Find>,
    /// What the change of the cell at hand was made from.
    cell_base: Base,
    /// Finds were lost since that change came, and it was made on top of them.
    is_cell_void: bool,
    /// Changes that came from children so far.
    arrivals: Arrival,
    /// Chunks of the change that is being captured or stored.
    arriving: BTreeSet<BlobId>,
    /// A full pass that the child was asked for and has yet to answer.
    open_order: Option<u64>,
    early: Option<EarlyPass>,
    /// The process has run nothing since it started or last lost the executor's role, so a pass has nothing to find. It would report groups
    /// that only look different on this host, and their home would drop its pinned objects for them.
    is_unused: bool,
    barriers: Vec<Barrier>,
    /// Passes asked for so far.
    orders: u64,
}

/// A pass that was made while a cell stood in line for GPUs, before another replica asked for one: a cell that has stood in line for minutes
/// does not then keep its GPUs waiting for a pass.
struct EarlyPass {
    order: u64,
    at: Micros,
    answered: Option<Arrival>,
}

/// What a pass found, on its way to the log.
struct Find {
    arrival: Arrival,
    delta: Capture,
    stage: Stage,
    base: Base,
    /// A cell that has its reply already made the change.
    is_postponed: bool,
    /// The time of the next attempt, after one that has failed.
    again_at: Option<Micros>,
}

impl Find {
    fn has(&self, key: &str) -> bool {
        self.delta.groups.iter().any(|group| group.key == key)
    }
}

/// What a change was made from. The log takes a change only on top of exactly this version.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Base {
    /// The process that made the change: a later one does not hold it.
    process: u64,
    /// The version that this process held, with its own earlier changes as far as the log has taken them.
    version: Version,
}

impl Base {
    /// A process says in order what it has applied and what it has changed, so its report comes on top of what it has applied so far.
    fn of(process: &Process) -> Self {
        Self {
            process: process.number(),
            version: process.version().unwrap_or_default(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Waiting,
    Storing,
    /// On a quorum.
    Stored,
    Committing,
}

/// Another replica waits for a pass, before it becomes the executor.
struct Barrier {
    ticket: Ticket,
    order: u64,
    deadline: Micros,
    /// The answer, once it came: all up to here must be committed.
    answered: Option<Arrival>,
}

/// What the log's answer to a find means for the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::core) enum Found {
    /// The process holds the newest state: it made the change.
    HasNewest,
    /// Another command came first: what the process holds is not the session's.
    IsVoid,
    /// A process that is gone found it.
    IsGone,
}

impl Passes {
    pub(in crate::core) fn new(host: NodeName) -> Self {
        Self {
            host,
            finds: VecDeque::new(),
            cell_base: Base::default(),
            is_cell_void: false,
            arrivals: Arrival(0),
            arriving: BTreeSet::new(),
            open_order: None,
            early: None,
            is_unused: false,
            barriers: Vec::new(),
            orders: 0,
        }
    }

    pub(in crate::core) fn find(&self, arrival: Arrival) -> Option<&Capture> {
        self.finds
            .iter()
            .find(|find| find.arrival == arrival)
            .map(|find| &find.delta)
    }

    /// Numbers a change that the child reports.
    pub(in crate::core) fn next_arrival(&mut self) -> Arrival {
        self.arrivals.0 += 1;
        self.arrivals
    }

    /// Something that a pass found is on its way to the log.
    pub(in crate::core) fn have_finds(&self) -> bool {
        !self.finds.is_empty()
    }

    /// The process has run nothing that a pass could find.
    pub(in crate::core) fn is_unused(&self) -> bool {
        self.is_unused
    }

    /// A pass of the executor's process came to this.
    pub(in crate::core) fn found(&mut self, arrival: Arrival, delta: Capture, process: &Process) {
        self.finds.push_back(Find {
            arrival,
            delta,
            stage: Stage::Waiting,
            base: Base::of(process),
            is_postponed: false,
            again_at: None,
        });
    }

    /// The process reports what the cell at hand has changed.
    pub(in crate::core) fn cell_reported(&mut self, process: &Process) {
        self.cell_base = Base::of(process);
        self.is_cell_void = false;
    }

    /// The version that the change of the cell at hand was made from.
    pub(in crate::core) fn cell_base(&self) -> Version {
        self.cell_base.version
    }

    /// The log has made this version of the change of the cell at hand.
    pub(in crate::core) fn cell_committed(&mut self, version: Version) {
        self.rebase(self.cell_base, version);
        // Cells that follow each other without a pause must not keep the chunks of all of them.
        self.forget_chunks();
    }

    /// The process has made a pass, that which was asked for under this number if there is one.
    pub(in crate::core) fn answered(&mut self, order: Option<u64>, arrival: Arrival) {
        self.open_order.take_if(|open| Some(*open) == order);
        if let Some(early) = self.early.as_mut().filter(|early| Some(early.order) == order) {
            early.answered = Some(arrival);
        }
        for barrier in self.barriers.iter_mut().filter(|barrier| Some(barrier.order) == order) {
            barrier.answered = Some(arrival);
        }
    }

    /// A find must be committed before the change with this arrival.
    pub(in crate::core) fn come_before(&self, arrival: Arrival) -> bool {
        self.finds.front().is_some_and(|find| find.arrival < arrival)
    }

    /// Moves on the oldest find of the executor's process, unless the change of the cell at hand comes first. Tells what to propose.
    pub(in crate::core) fn advance(&mut self, cell: Option<Arrival>, log: &Log, step: &mut Step) -> Option<Command> {
        loop {
            if !self.is_next(cell, log) {
                return None;
            }
            let find = self.finds.front()?;
            if find.stage != Stage::Waiting || find.is_postponed || !self.is_empty(&find.delta, log) {
                break;
            }
            self.finds.pop_front();
        }
        let find = self.finds.front_mut()?;
        match find.stage {
            Stage::Waiting if find.again_at.is_some_and(|at| !step.reached(at)) => None,
            Stage::Waiting => {
                let groups = &find.delta.groups;
                let chunks: Vec<_> = groups.iter().flat_map(Group::chunks).copied().collect();
                let bytes = groups.iter().map(Group::stored_bytes).sum();
                if chunks.is_empty() {
                    return self.commit(log);
                }
                find.stage = Stage::Storing;
                let change = find.arrival;
                step.push(Action::Store { change, chunks, bytes });
                None
            }
            Stage::Stored => self.commit(log),
            Stage::Storing | Stage::Committing => None,
        }
    }

    /// The chunks of a find are on a quorum, or could not be stored: then the process holds what no session has.
    pub(in crate::core) fn stored(
        &mut self,
        change: Arrival,
        result: Result<(), CodedError>,
    ) -> Result<(), CodedError> {
        let is_storing = |find: &&mut Find| find.arrival == change && find.stage == Stage::Storing;
        match self.finds.front_mut().filter(is_storing) {
            Some(find) => result.map(|()| find.stage = Stage::Stored),
            None => Ok(()),
        }
    }

    /// The log has answered a find that this replica had proposed.
    pub(in crate::core) fn committed(&mut self, applied: Applied, process: &Process) -> Found {
        let Some(find) = self.finds.pop_front_if(|find| find.stage == Stage::Committing) else {
            return Found::IsGone;
        };
        if let Applied::Scrubbed { version } = applied {
            self.rebase(find.base, version);
        }
        match applied {
            _ if find.base.process != process.number() => Found::IsGone,
            Applied::Scrubbed { .. } => Found::HasNewest,
            Applied::Stale => {
                self.finds.clear();
                Found::IsVoid
            }
            _ => Found::IsGone,
        }
    }

    /// Finds that are not committed are void. Returns the keys and names of what the process holds of them.
    pub(in crate::core) fn drop_finds(&mut self, process: &Process, step: &mut Step) -> Vec<String> {
        if self.finds.iter().any(|find| find.stage == Stage::Storing) {
            step.push(Action::StopStoring);
        }
        self.is_unused = true;
        let finds = std::mem::take(&mut self.finds);
        let held = finds.iter().filter(|find| find.base.process == process.number());
        held.flat_map(|find| keys_of(&find.delta)).collect()
    }

    /// The process knows that this find is not the session's, and reports it again.
    pub(in crate::core) fn drop_find(&mut self, arrival: Arrival) {
        self.finds.retain(|find| find.arrival != arrival);
    }

    /// A newer find has the group of this key, and finds that have not begun their way have no more than that.
    pub(in crate::core) fn drop_waiting(&mut self, key: &str) {
        self.finds.retain(|find| find.stage != Stage::Waiting || !find.has(key));
    }

    /// The finds with the group of this key are not to reach the log, as far as that can still be helped.
    pub(in crate::core) fn drop_unproposed(&mut self, key: &str, step: &mut Step) {
        if self
            .finds
            .iter()
            .any(|find| find.stage == Stage::Storing && find.has(key))
        {
            step.push(Action::StopStoring);
        }
        self.finds
            .retain(|find| find.stage == Stage::Committing || !find.has(key));
    }

    /// The process is gone, with all that it found.
    pub(in crate::core) fn forget_finds(&mut self) {
        self.is_cell_void = true;
        self.finds.clear();
    }

    /// The change with this arrival is lost. What was found after it is no session's.
    pub(in crate::core) fn drop_after(&mut self, arrival: Arrival) {
        self.finds.retain(|find| find.arrival < arrival);
    }

    /// A new process was started: it was asked for nothing yet.
    pub(in crate::core) fn begin_process(&mut self) {
        self.open_order = None;
        self.early = None;
        self.is_unused = true;
    }

    /// The process runs user code, so that an early pass is out of date.
    pub(in crate::core) fn outdate(&mut self) {
        self.early = None;
        self.is_unused = false;
    }

    /// A cell starts, and a pass that was ordered before it cannot find its changes. The replicas that wait for that pass ask again.
    pub(in crate::core) fn come_too_early(&mut self, step: &mut Step) {
        self.open_order = None;
        for Barrier { ticket, .. } in std::mem::take(&mut self.barriers) {
            step.answer(ticket, KernelReply::Busy);
        }
    }

    /// The process is gone: a replica that waits for its pass need not.
    pub(in crate::core) fn lost_child(&mut self, log: &Log, step: &mut Step) {
        self.open_order = None;
        let version = log.state().version();
        for Barrier { ticket, .. } in std::mem::take(&mut self.barriers) {
            step.answer(ticket, KernelReply::Scrubbed { version });
        }
    }

    /// Another replica waits for a full pass of this one's process: until when at most.
    pub(in crate::core) fn wait_for(&mut self, ticket: Ticket, log: &Log, step: &mut Step) -> Micros {
        let order = self.order(step);
        let deadline = step.now + pass_takes_us(log);
        self.barriers.push(Barrier {
            ticket,
            order,
            deadline,
            answered: None,
        });
        deadline
    }

    /// While a cell stands in line its process has time for a full pass: the replica that becomes the executor for it need not wait for one.
    pub(in crate::core) fn pass_early(&mut self, process: &Process, log: &Log, step: &mut Step) {
        let lasts = EARLY_LASTS * pass_takes_us(log);
        let is_fresh = self.early.as_ref().is_some_and(|early| !step.reached(early.at + lasts));
        if is_fresh || self.is_unused || !log.is_executor() || !process.is_current(log) {
            return;
        }
        self.early = Some(EarlyPass {
            order: self.order(step),
            at: step.now,
            answered: None,
        });
    }

    /// A pass was made since the process last ran anything, or it needs none. What it found is in the log.
    pub(in crate::core) fn have_passed_early(&self, cell: Option<Arrival>) -> bool {
        if self.is_unused {
            return self.committed_upto(self.arrivals, None) && cell.is_none();
        }
        let answered = self.early.as_ref().and_then(|early| early.answered);
        answered.is_some_and(|arrival| self.committed_upto(arrival, cell))
    }

    /// A pass for which another replica waits is made, and all that it has found is in the log.
    pub(in crate::core) fn are_made(&self, cell: Option<Arrival>) -> bool {
        let mut answers = self.barriers.iter().filter_map(|barrier| barrier.answered);
        answers.any(|arrival| self.committed_upto(arrival, cell))
    }

    /// Answers the replicas whose pass is made, or takes too long. True when one was made.
    pub(in crate::core) fn settle(&mut self, cell: Option<Arrival>, log: &Log, step: &mut Step) -> bool {
        let mut has_passed = false;
        for barrier in std::mem::take(&mut self.barriers) {
            let passed = barrier
                .answered
                .is_some_and(|arrival| self.committed_upto(arrival, cell));
            let ticket = barrier.ticket;
            if passed {
                has_passed = true;
                let version = log.state().version();
                step.answer(ticket, KernelReply::Scrubbed { version });
            } else if step.reached(barrier.deadline) {
                step.answer(ticket, KernelReply::Busy);
            } else {
                self.barriers.push(barrier);
            }
        }
        has_passed
    }

    /// A chunk of a change that is being captured was taken.
    pub(in crate::core) fn take_chunk(&mut self, chunk: BlobId) {
        self.arriving.insert(chunk);
    }

    /// Everything that arrived is in the log, or void.
    pub(in crate::core) fn forget_chunks(&mut self) {
        self.arriving.clear();
    }

    /// Chunks that no committed state refers to yet.
    pub(in crate::core) fn arriving(&self) -> impl Iterator<Item = &BlobId> {
        let groups = self.finds.iter().flat_map(|find| &find.delta.groups);
        self.arriving.iter().chain(groups.flat_map(Group::chunks))
    }

    /// A change from this base has become a version. The later changes of the same process were made on top of that change.
    fn rebase(&mut self, old: Base, version: Version) {
        let bases = self.finds.iter_mut().map(|find| &mut find.base);
        for base in bases.chain([&mut self.cell_base]).filter(|base| **base == old) {
            base.version = version;
        }
    }

    /// The oldest find is what the log is to take next.
    fn is_next(&self, cell: Option<Arrival>, log: &Log) -> bool {
        let cell_first = |find: &Find| cell.is_some_and(|cell| cell < find.arrival);
        log.is_executor() && !self.finds.front().is_some_and(cell_first)
    }

    /// Asks the process for a pass. A pass that it has yet to make serves all who ask.
    fn order(&mut self, step: &mut Step) -> u64 {
        *self.open_order.get_or_insert_with(|| {
            self.orders += 1;
            step.push(Action::Child(ChildCommand::Scrub { id: self.orders }));
            self.orders
        })
    }

    /// Everything that the process reported up to here is in the log. Cells that ended before it count as well.
    fn committed_upto(&self, arrival: Arrival, cell: Option<Arrival>) -> bool {
        let cell_open = cell.is_some_and(|cell| cell < arrival);
        !cell_open && !self.finds.iter().any(|find| find.arrival <= arrival)
    }

    /// The command that makes the oldest find the session's.
    fn commit(&mut self, log: &Log) -> Option<Command> {
        let pinned = self.pinned(&self.finds.front()?.delta, log);
        let find = self.finds.front_mut()?;
        find.stage = Stage::Committing;
        // The names of files come from a thread that knows nothing of the variables.
        let (pinned, execution_count) = match find.has(Written::KEY) {
            true => (log.state().pinned().to_vec(), log.state().execution_count()),
            false => (pinned, find.delta.execution_count),
        };
        let base = find.base.version;
        let mut delta = Delta {
            groups: find.delta.groups.clone(),
            deleted: find.delta.deleted.clone(),
            pinned,
            execution_count,
            is_released: false,
        };
        self.note_safe(&mut delta, log.state());
        Some(Command::StateScrubbed(Box::new(StateScrubbed {
            epoch: log.state().epoch(),
            base,
            delta,
        })))
    }

    fn is_empty(&self, delta: &Capture, log: &Log) -> bool {
        let before = log.state().pinned();
        let pinned = self.pinned(delta, log);
        let same_pinned = pinned.len() == before.len() && pinned.iter().all(|pinned| before.contains(pinned));
        delta.groups.is_empty() && delta.deleted.is_empty() && same_pinned
    }

    fn pinned(&self, delta: &Capture, log: &Log) -> Vec<Pin> {
        complete_pinned(
            delta.pinned.clone(),
            log.state().pinned(),
            self.host.as_str(),
            delta.execution_count,
        )
    }
}

/// The groups that a change has, and what it deletes.
pub(in crate::core) fn keys_of(delta: &Capture) -> impl Iterator<Item = String> {
    let groups = delta.groups.iter().map(|group| &group.key);
    groups.chain(&delta.deleted).cloned()
}

/// What a full pass may take: two seconds and what the session's size adds.
pub(in crate::core) fn pass_takes_us(log: &Log) -> Micros {
    PASS_US + log.state().manifest().bytes() / PASS_BYTES_PER_US
}

/// The time that the check of copies may add to a pass.
pub(in crate::core) fn check_takes_us(log: &Log) -> Micros {
    let is_due = Unchecked::of(log.state()).is_some_and(|it| !it.variables.is_empty());
    if is_due { CHECK_US } else { 0 }
}
