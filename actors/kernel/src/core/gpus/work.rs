//! The lease of the work beside a session's cells: threads, tasks, callbacks, the rest of a cell after a prompt, and child processes.
//!
//! A session has one lease on a host, and one request in its queue. The cell at hand and the work share the lease, and it ends when both
//! have let go. Work never waits for a cell, because a callback keeps the main thread from that cell. So a cell that comes while work holds or
//! awaits GPUs is *parked*: it stands in no queue, and joins the lease of the work, or searches when the work is over.

use nbos_gpu::LeaseId;
use nbos_protocol::GpuWish;
use nbos_protocol::internal::{Coded, CodedError, ErrorCode, GpuRequestId};

use super::search::{IMPOSSIBLE, Search, TELL_AFTER_US};
use super::{Gpus, NOT_READY, Needs, Outcome, Own};
use crate::core::{Action, ChildCommand, Micros, Step, Turn};

/// A shim has one question open at a time, and one more for each new name of the work.
const MAX_ASKS: usize = 64;

/// Letters of the work's name that are kept.
const MAX_NAME: usize = 120;

/// Work that cannot be refused asks again after this time.
const ASK_AGAIN_US: Micros = 1_000_000;

/// The use that the processes which a session has started make of GPUs. The texts name one of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum ChildUse {
    #[default]
    None,
    /// One may be on its way to the GPUs. A lease goes on for it, but none is asked for.
    Starting(String),
    /// One is on the GPUs of the session's lease.
    Working(String),
    /// One is on other GPUs, and is stopped until the session has so many.
    Stopped(String, u32),
}

/// The work of one Python process.
#[derive(Default)]
pub(in crate::core) struct Work {
    process: u64,
    /// The name of the work in the process itself, and the GPUs that it needs.
    own: Option<(String, GpuWish)>,
    /// The process's questions that have no answer yet.
    asks: Vec<u64>,
    children: ChildUse,
    /// The shell looks for child processes. A lease goes on for that moment.
    is_looking: bool,
    /// The process has memory on so many GPUs that cannot leave them, and work that would end with the process.
    memory: Option<u32>,
    pub(super) lease: Option<(LeaseId, GpuWish)>,
    pub(super) search: Option<(Search, Origin)>,
    ask_at: Micros,
    /// The last search of which the user has read outside a cell.
    told: Option<GpuRequestId>,
    /// The lease that the process has yielded. It may last while the shell looks for child processes, and must not be joined again.
    yielded: Option<LeaseId>,
    /// The limit that the session's user has reached.
    limit: Option<CodedError>,
}

/// The holder for which a search was begun.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The work has taken a cell's place in the queue, and the cell may have asked for any devices.
    Cell,
    Process,
    /// Child processes or memory, which are on the devices already.
    Occupant,
}

/// The cell at hand waits for the work.
pub(super) struct Parked {
    pub(super) since: Micros,
    pub(super) gpus: u32,
}

/// The reason why work keeps a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::core) enum Holder {
    Process,
    Children,
    Memory,
}

impl Work {
    /// The first holder that has or wants GPUs, with its name for people.
    pub(in crate::core) fn holder(&self) -> Option<(Holder, &str)> {
        match (&self.children, &self.own) {
            (ChildUse::Working(name) | ChildUse::Stopped(name, _), _) | (ChildUse::Starting(name), None) => {
                Some((Holder::Children, name))
            }
            (_, Some((name, _))) => Some((Holder::Process, name)),
            (ChildUse::None, None) => self
                .memory
                .map(|_| (Holder::Memory, "background work with memory that cannot leave the GPU")),
        }
    }

    pub(in crate::core) fn name(&self) -> &str {
        self.holder().map_or("background work", |(_, name)| name)
    }

    pub(in crate::core) fn lease(&self) -> Option<LeaseId> {
        self.lease.as_ref().map(|(lease, _)| *lease)
    }

    pub(in crate::core) fn gpus(&self) -> Option<u32> {
        self.lease.as_ref().map(|(_, wish)| wish.count)
    }

    /// The work holds or awaits a lease.
    pub(in crate::core) fn is_active(&self) -> bool {
        self.lease.is_some() || self.search.is_some() || self.wants().is_some()
    }

    pub(in crate::core) fn is_searching(&self) -> bool {
        self.search.is_some()
    }

    pub(in crate::core) fn is_occupant(&self) -> bool {
        matches!(self.search, Some((_, Origin::Occupant)))
    }

    pub(in crate::core) fn is_looking(&self) -> bool {
        self.is_looking
    }

    pub(in crate::core) fn is_in_process(&self) -> bool {
        self.own.is_some()
    }

    /// The process has got the GPUs that it has asked for.
    pub(super) fn has_answered(&self) -> bool {
        self.own.is_some() && self.asks.is_empty()
    }

    pub(super) fn has_memory(&self) -> bool {
        self.memory.is_some()
    }

    pub(in crate::core) fn yield_lease(&mut self) {
        self.yielded = self.lease();
    }

    /// The end of a sentence about the wait of the work.
    pub(in crate::core) fn outlook(&self) -> String {
        match self.children {
            ChildUse::Stopped(..) => format!("{} is stopped until then", self.name()),
            _ => format!("{} goes on then", self.name()),
        }
    }

    pub(in crate::core) fn has_children(&self) -> bool {
        self.children != ChildUse::None
    }

    pub(in crate::core) fn limit(&self) -> Option<&CodedError> {
        self.limit.as_ref()
    }

    pub(in crate::core) fn set_limit(&mut self, limit: Option<CodedError>) {
        self.limit = limit;
    }

    pub(in crate::core) fn set_memory(&mut self, gpus: Option<u32>) {
        self.memory = gpus;
    }

    pub(in crate::core) fn look_for_children(&mut self) {
        self.is_looking = true;
    }

    pub(in crate::core) fn set_children(&mut self, children: ChildUse) {
        (self.children, self.is_looking) = (children, false);
    }

    /// The process needs GPUs. `wish` counts unless the session has a lease.
    pub(in crate::core) fn ask(&mut self, id: u64, what: &str, wish: GpuWish, step: &mut Step) {
        if self.asks.len() >= MAX_ASKS {
            self.refuse(
                &ErrorCode::GpuLineFull
                    .error("the process has asked too often")
                    .to_string(),
                step,
            );
        }
        let name = what.chars().filter(|it| !it.is_control()).take(MAX_NAME).collect();
        self.own = Some((name, wish));
        self.asks.push(id);
    }

    /// The process needs no GPUs any more. Says whether it had them.
    pub(in crate::core) fn rest(&mut self, step: &mut Step) -> bool {
        let had = self.own.take().is_some() && self.asks.is_empty();
        self.answer(&Ok(None), step);
        had
    }

    /// The process does not get the GPUs that it waits for.
    pub(in crate::core) fn refuse(&mut self, why: &str, step: &mut Step) {
        if !self.asks.is_empty() {
            self.own = None;
            self.answer(&Err(why.to_owned()), step);
        }
    }

    /// The ledger has ended the lease.
    pub(super) fn lose(&mut self, lease: LeaseId) -> bool {
        self.lease.take_if(|(held, _)| *held == lease).is_some() && self.holder().is_some()
    }

    fn answer(&mut self, lease: &Result<Option<LeaseId>, String>, step: &mut Step) {
        let lend = |need| {
            Action::Child(ChildCommand::Lend {
                need,
                lease: lease.clone(),
            })
        };
        step.extend(self.asks.drain(..).map(lend));
    }

    /// The GPUs to ask for.
    fn wants(&self) -> Option<(GpuWish, Origin)> {
        match (&self.children, self.memory) {
            (&ChildUse::Stopped(_, gpus), _) | (_, Some(gpus)) => Some((GpuWish::any(gpus), Origin::Occupant)),
            _ => self.own.as_ref().map(|(_, wish)| (wish.clone(), Origin::Process)),
        }
    }
}

impl Gpus {
    /// Work ends with its process. `process` is the number of the one that lives.
    pub(in crate::core) fn follow_process(&mut self, process: Option<u64>, step: &mut Step) {
        let process = process.unwrap_or_default();
        if self.work.process != process {
            self.leave_lease(step);
            self.end_work_search(step);
            self.work = Work {
                process,
                ..Work::default()
            };
            self.foreign = None;
        }
    }

    /// Lets the work join, leave or ask for the session's lease. `cell` has the needs of the cell at hand.
    pub(in crate::core) fn advance_work(&mut self, cell: Option<&Needs>, step: &mut Step) {
        if self.work.yielded.is_some() && self.work.yielded == self.work.lease() {
            match self.work.children {
                _ if self.work.is_looking => return,
                ChildUse::Starting(_) | ChildUse::Working(_) => self.work.yielded = None,
                ChildUse::None | ChildUse::Stopped(..) => self.leave_lease(step),
            }
        }
        let of_cell = || Some((self.lease()?, cell?.wish().clone()));
        if let Some((lease, wish)) = self.work.lease.clone().or_else(of_cell) {
            let (work, reaches) = (&mut self.work, self.foreign != Some(lease));
            if reaches {
                work.answer(&Ok(Some(lease)), step);
            } else {
                let why = NOT_READY
                    .error("the session has other GPUs now than those with which CUDA has started in its process");
                work.refuse(&why.to_string(), step);
            }
            let has_children = work.is_looking || matches!(work.children, ChildUse::Starting(_) | ChildUse::Working(_));
            if work.own.is_some() || has_children || reaches && work.memory.is_some() {
                work.lease = Some((lease, wish));
            } else {
                self.leave_lease(step);
            }
        }
        if self.work.lease.is_some() || self.lease().is_some() || self.has_claimed() {
            self.end_work_search(step);
        } else {
            self.search_for_work(step);
        }
        if !self.work.is_active() {
            self.work.limit = None;
        }
    }

    fn search_for_work(&mut self, step: &mut Step) {
        if self.work.own.as_ref().is_some_and(|(_, wish)| wish.count == 0) {
            self.work.rest(step);
        }
        match (self.work.wants(), &self.work.search) {
            // The shell lets stopped processes go on a moment before the core hears of their lease.
            (None, _) if matches!(self.work.children, ChildUse::Working(_)) => {}
            (None, _) => self.end_work_search(step),
            (Some((wish, origin)), Some((search, begun_for)))
                if search.wish().count == wish.count && (origin != Origin::Occupant || origin == *begun_for) => {}
            (Some((_, Origin::Occupant)), None) if self.search.is_none() && !step.reached(self.work.ask_at) => {}
            (Some((wish, origin)), _) => self.begin_work_search(wish, origin, step),
        }
        let search = self.work.search.as_mut();
        if let Some(why) = search.and_then(|(search, _)| search.advance(self.timeout, &self.host, &[], step)) {
            self.refuse_work(&why, step);
        }
    }

    fn begin_work_search(&mut self, wish: GpuWish, origin: Origin, step: &mut Step) {
        self.end_work_search(step);
        self.cancel(step);
        if let Some(awaited) = self.search.as_ref().map(Search::awaited) {
            self.park(awaited.gpus, awaited.since_us);
        }
        if let Some(mut search) = self
            .search
            .take_if(|it| it.wish().count == wish.count && origin == Origin::Process)
        {
            search.stay_here();
            self.work.search = Some((search, Origin::Cell));
            return;
        }
        self.end_search(None, step);
        self.searches += 1;
        // No other host hears of this search, so it needs no epoch.
        let id = GpuRequestId {
            round: self.searches,
            ..GpuRequestId::default()
        };
        let search = Search::begin(id, &format!("nbos-work-{}", id.round), &Needs::of_work(wish), 0, step);
        self.work.search = Some((search, origin));
    }

    /// The ledger has answered the request of the work.
    pub(super) fn work_leased(&mut self, result: Result<LeaseId, CodedError>, step: &mut Step) {
        let patience = self.patience();
        let Some((search, origin)) = &mut self.work.search else {
            return;
        };
        self.work.limit = result.clone().err().filter(|why| why.has_code(ErrorCode::LimitReached));
        match result {
            Ok(lease) => {
                if self.foreign == Some(lease) && *origin == Origin::Cell {
                    // The next request names the devices of the process.
                    step.push(Action::ReleaseLease(lease));
                } else {
                    self.work.lease = Some((lease, search.wish().clone()));
                    self.work.ask_at = step.now + ASK_AGAIN_US;
                }
                self.work.search = None;
            }
            Err(why) if why.has_code(IMPOSSIBLE) || why.has_code(NOT_READY) => self.refuse_work(&why.to_string(), step),
            Err(why) => search.refused_here(step.now, patience, why),
        }
    }

    fn refuse_work(&mut self, why: &str, step: &mut Step) {
        self.end_work_search(step);
        self.work.refuse(why, step);
        self.work.ask_at = step.now + ASK_AGAIN_US;
    }

    fn end_work_search(&mut self, step: &mut Step) {
        if let Some((search, _)) = self.work.search.take() {
            search.leave(&self.host, None, step);
        }
    }

    fn leave_lease(&mut self, step: &mut Step) {
        let last = self.work.lease.take().filter(|(lease, _)| self.lease() != Some(*lease));
        step.extend(last.map(|(lease, _)| Action::ReleaseLease(lease)));
    }

    /// The line for the user of work that waits, if one is due. A cell at hand shows the place in its own notice.
    pub(in crate::core) fn work_words(&mut self, turn: &Turn, now: Micros) -> Option<String> {
        let (search, _) = self.work.search.as_mut()?;
        let words = search.limit_words(now).or_else(|| {
            let words = search.notice(now).filter(|_| turn.cell().is_none())?;
            (self.work.told.replace(search.id()) != Some(search.id())).then_some(words)
        })?;
        Some(format!("{}; {}\n", words.trim_end(), self.work.outlook()))
    }

    pub(in crate::core) fn park(&mut self, gpus: u32, since: Micros) {
        self.parked = Some(Parked { since, gpus });
    }

    /// Whether the cell at hand was parked behind work that is over now. The cell has to begin a search then.
    pub(in crate::core) fn unpark(&mut self) -> bool {
        self.parked.take_if(|_| !self.work.is_active()).is_some()
    }

    /// Lets a parked cell join the lease of the work. The cell has waited for GPUs since `since`.
    pub(in crate::core) fn advance_parked(
        &mut self,
        needs: &mut Needs,
        since: Micros,
        step: &mut Step,
    ) -> Option<Outcome> {
        step.wake_at(self.parked.as_ref()?.since + TELL_AFTER_US);
        // A lease that may be about to end is not joined, so that others get their turn between two cells.
        let lease = self
            .work
            .lease
            .as_ref()
            .filter(|(lease, _)| !self.work.is_looking && self.foreign != Some(*lease));
        let outcome = match (&self.work.limit, lease) {
            (Some(limit), _) => Outcome::Refused(limit.to_string()),
            (None, Some((lease, wish))) if needs.settle_for(wish) => {
                self.own = Some(Own::Lent(*lease));
                Outcome::Granted
            }
            _ if step.reached(since.saturating_add(self.timeout)) => Outcome::Refused(format!(
                "{}: the cell did not get {} in {} s, during which {} held or awaited the GPUs of this session",
                ErrorCode::GpusNotFreeInTime,
                needs.wish(),
                self.timeout / 1_000_000,
                self.work.name()
            )),
            _ => return None,
        };
        self.parked = None;
        Some(outcome)
    }

    /// The lease of the work is of no use to the parked cell.
    pub(super) fn parked_notice(&self) -> Option<String> {
        let (parked, (_, held)) = self.parked.as_ref().zip(self.work.lease.as_ref())?;
        let (asked, (_, name)) = (GpuWish::any(parked.gpus), self.work.holder()?);
        Some(format!(
            "[nbos] waiting for {asked}: this session has {held} for {name}, and can get others when that has ended"
        ))
    }
}
