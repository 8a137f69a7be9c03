//! Leases for the work beside a session's cells, as far as they concern the cell at hand, the process and the clients.

use nbos_gpu::LeaseId;
use nbos_gpu::internal::{Loss, Standing};
use nbos_protocol::internal::{CodedError, ErrorCode, LEASE_ITEM, PROMPT_ITEM, is_script};
use nbos_protocol::{GpuWish, Work, WorkItem};
use nbos_python::{LeftOnDevice, Released};

use crate::core::Core;
use crate::core::gpus::{Holder, NOT_READY, Needs, Preference, ended};
use crate::core::process::Stake;
use crate::core::turn::Cell;

/// More ties to a process are not named.
const MOST_NAMED: usize = 5;

impl Core {
    /// The process needs its GPUs beside or after cells.
    pub(super) fn work_asks(&mut self, id: u64, what: &str) {
        let mut wish = Needs::usual(self.notebook_gpus, self.spec.gpus, Preference::of(self.log.state()));
        let declines = |cell: &Cell| cell.is_running() && cell.needs().are_declined();
        match (self.residue.cuda_gpus(&self.process), self.turn.cell()) {
            (Some(gpus), _) => wish.count = gpus,
            // The cell goes on after a prompt.
            (None, Some(cell)) if cell.is_running() && cell.needs().gpus() > 0 => wish = cell.needs().wish().clone(),
            (None, Some(cell)) if declines(cell) => wish = GpuWish::any(0),
            (None, _) => {}
        }
        self.tenure.note_work();
        let is_lent = self.gpus.work.is_in_process();
        self.gpus.work.ask(id, what, wish, &mut self.step);
        if let Some(limit) = self
            .gpus
            .work
            .limit()
            .filter(|_| !is_lent && self.gpus.lease().is_none() && !self.rotation.is_paused())
        {
            let why = limit.to_string();
            self.gpus.work.refuse(&why, &mut self.step);
        }
    }

    pub(super) fn work_rests(&mut self, left: &[LeftOnDevice]) {
        if self.gpus.work.rest(&mut self.step) && self.gpus.lease().is_none() {
            self.residue.uses_gpus();
            self.leaves_gpus(left);
        }
    }

    /// The cell's code has ended and its GPUs are free, but for what could not leave them: its lease ends here, before its change
    /// is even captured.
    pub(super) fn released(&mut self, released: &Released) {
        let runs = |cell: &Cell| cell.msg_id() == released.msg_id && cell.is_running();
        if self.turn.cell().is_some_and(runs) {
            self.gpus.give_back(&mut self.step);
            if !self.gpus.work.is_in_process() {
                self.leaves_gpus(&released.left);
            }
        }
    }

    /// The cell at hand has reported its change. Work that still has the cell's GPUs outlasts it.
    pub(super) fn tell_kept(&mut self) {
        let had_gpus = self.turn.cell().is_some_and(|cell| cell.needs().gpus() > 0);
        if had_gpus
            && self.gpus.work.is_in_process()
            && let Some(notice) = self.tenure.keeps(&self.gpus.work)
        {
            self.tell_of_work(notice);
        }
    }

    /// The session has work on GPUs, or threads that may ask for them and would get none if they stayed behind.
    pub(super) fn is_tied_by_work(&self) -> bool {
        let has_threads = |work: Work| self.facts().is_ours(&work) && work.items.iter().any(|it| it.kind != "process");
        let has_cuda = self.residue.cuda_gpus(&self.process).is_some();
        self.process.has_gpu_work() || has_cuda && self.log.state().work().is_some_and(has_threads)
    }

    /// No code of the process uses its GPUs any more.
    fn leaves_gpus(&mut self, left: &[LeftOnDevice]) {
        self.spare.note_use(self.step.now);
        // The code may have freed the memory that kept the lease. Others find out when they need the GPUs.
        self.gpus.work.set_memory(None);
        self.process.follow_gpu_work(&self.gpus);
        if let Some(words) = self.residue.remains(left, self.stake(), &self.process) {
            self.tell_of_work(words);
        }
    }

    /// CUDA runs in the process on other GPUs than those of the lease to come. A cell gets another process then, and work cannot.
    pub(in crate::core) fn foreign_gpus(&mut self) {
        self.gpus.expect_foreign();
        if !self.gpus.work.is_active() {
            self.residue.cannot_follow(&self.process);
        }
    }

    pub(in crate::core) fn allowance(&mut self, verdict: Result<Option<String>, CodedError>) {
        self.gpus.work.set_limit(verdict.clone().err());
        if let Ok(Some(warning)) = verdict
            && self.gpus.work.is_active()
            && self.tenure.is_limit_news()
        {
            self.tell_of_work(warning);
        }
    }

    /// The ledger has taken the GPUs away, so nothing may go on there.
    pub(super) fn work_lost_lease(&mut self, why: &str) {
        self.tell_of_work(ended(self.gpus.work.name(), why));
        self.end_child(why);
    }

    pub(in crate::core) fn advance_work(&mut self) {
        let process = self.process.number();
        self.gpus
            .follow_process(self.process.is_live().then_some(process), &mut self.step);
        self.tenure.follow_process(process);
        if self.gpus.work.is_active() {
            if self.stake() != Stake::Work {
                self.gpus.work.set_memory(None);
            }
            if let Some(why) = self.against_work() {
                self.gpus.work.refuse(&why.to_string(), &mut self.step);
            }
        }
        self.gpus
            .advance_work(self.turn.cell().map(Cell::needs), &mut self.step);
        self.process.follow_gpu_work(&self.gpus);
        if let Some(words) = self.gpus.work_words(&self.turn, self.step.now) {
            self.tenure
                .show(&words, &mut self.turn, &mut self.clients, &mut self.step);
        }
        // The short lease of a callback or of an app's request is no news.
        let work = &self.gpus.work;
        let lasts = matches!(work.holder(), Some((Holder::Children | Holder::Memory, _))) && !work.is_looking();
        let is_alone = self.gpus.lease().is_none() && !work.is_in_process();
        let keeps = (lasts && is_alone).then(|| self.tenure.keeps(work)).flatten();
        let ends = self.tenure.advance(
            work,
            self.rotation.overtime(),
            self.residue.policy(),
            &self.turn,
            &mut self.step,
        );
        keeps
            .into_iter()
            .chain(ends)
            .for_each(|notice| self.tell_of_work(notice));
        if self.tenure.is_over() {
            self.residue.end_work(&self.process);
        }
    }

    /// The reason why the process gets no new lease.
    fn against_work(&self) -> Option<CodedError> {
        if self.gpus.are_held() {
            let is_aside = self.residue.is_leaving(&self.process) || self.residue.gpus_left(&self.process).is_some();
            is_aside.then(|| {
                NOT_READY.error("this process was put aside, and cannot return to the GPUs that its session has now")
            })
        } else if !self.acting_here() {
            Some(
                ErrorCode::WorkLeftBehind.error("the session has moved to another host, and this process gets no GPUs"),
            )
        } else {
            self.tenure
                .is_over()
                .then(|| NOT_READY.error("this process is about to be replaced"))
        }
    }

    fn tell_of_work(&mut self, text: String) {
        self.tenure
            .tell(text, &mut self.turn, &mut self.clients, &mut self.step);
    }

    pub(super) fn stake(&self) -> Stake {
        let (facts, work) = (self.facts(), &self.gpus.work);
        // A cell that has given its GPUs up at a prompt must not be worse off for that.
        let has_yielded = self
            .turn
            .cell()
            .is_some_and(|cell| cell.is_running() && cell.needs().gpus() > 0 && self.tenure.has_yielded(cell));
        if work.is_in_process() || work.has_children() || has_yielded || facts.has_recorded_work() {
            Stake::Work
        } else if facts.pins_here() || self.process.holds_stale(&self.log) {
            Stake::Variables
        } else {
            Stake::Nothing
        }
    }

    /// The lines that say why the waiting cell needs GPUs, and how it could do without them.
    pub(super) fn explain_wait(&self) -> Option<String> {
        let cell = self.turn.cell().filter(|it| !is_script(it.meta()))?;
        let why = format!("[nbos] why it needs a GPU: {}.", cell.needs().why());
        let has_cuda = self.residue.cuda_gpus(&self.process).is_some();
        if !has_cuda || !self.facts().process_is_kept() && !self.residue.has_left_memory(&self.process) {
            return Some(format!(
                "{why} To run it without one, interrupt it and begin it with `%%gpu 0`\n"
            ));
        }
        let (state, here) = (self.log.state(), self.members.host().as_str());
        let pins = state.pinned().iter().filter(|pin| pin.keeps_process_on(here));
        let mut ties: Vec<String> = pins.map(|pin| format!("`{}`", pin.name)).collect();
        match self.gpus.work.holder() {
            Some((_, name)) => ties.push(name.to_owned()),
            None if self.facts().has_recorded_work() => ties.extend(state.workers()),
            None => {}
        }
        if ties.is_empty() {
            return Some(format!(
                "{why} `%%gpu 0` does not help, because the session has memory that cannot leave its process\n"
            ));
        }
        if ties.len() > MOST_NAMED {
            let more = ties.split_off(MOST_NAMED).len();
            ties.push(format!("{more} more"));
        }
        Some(format!(
            "{why}\n[nbos] {} cannot leave this session's process, which can use only the GPUs that it had before. Delete such variables \
             with `del` and end such work: then any GPU will do, or none with `%%gpu 0`\n",
            ties.join(", ")
        ))
    }

    /// The session's record of work, with what only this replica knows.
    pub(super) fn shown_work(&self) -> Option<Work> {
        let item = |kind: &str, name: &str, what: &str| WorkItem {
            kind: kind.to_owned(),
            name: name.to_owned(),
            what: what.to_owned(),
        };
        let (recorded, work) = (self.log.state().work(), &self.gpus.work);
        let lease = work
            .holder()
            .filter(|_| work.is_active())
            .map(|(_, name)| match work.gpus() {
                Some(gpus) => item(LEASE_ITEM, name, &format!("holds {}", GpuWish::any(gpus))),
                None => item(LEASE_ITEM, name, "waits for GPUs"),
            });
        let prompt = self
            .tenure
            .is_at_prompt(&self.turn)
            .then(|| item(PROMPT_ITEM, "the running cell", "waits for input"));
        let Some(pid) = self.process.pid().filter(|_| lease.is_some() || prompt.is_some()) else {
            return recorded;
        };
        let ours = recorded
            .filter(|work| self.facts().is_ours(work))
            .into_iter()
            .flat_map(|work| work.items);
        Some(Work {
            host: self.members.host().to_string(),
            pid,
            seen: self.step.now / 1_000_000,
            items: ours.chain(lease).chain(prompt).collect(),
        })
    }

    /// The lease that work beside the cells holds.
    pub(crate) fn work_lease(&self) -> Option<LeaseId> {
        self.gpus.work.lease()
    }

    /// None unless the request for GPUs is that of work, which can use only the devices of its processes.
    pub(crate) fn work_standing(&self) -> Option<Standing> {
        let work = &self.gpus.work;
        work.is_searching().then(|| {
            if work.is_occupant() {
                Standing::Occupant
            } else if self.rotation.is_paused() {
                Standing::Returning
            } else {
                Standing::Outside
            }
        })
    }

    /// The running cell could do without the GPUs that it holds.
    pub(crate) fn may_waste_gpus(&self) -> bool {
        self.runs_cell()
            && self.gpus.lease().is_some()
            && self.work_lease().is_none()
            && !self.tenure.is_at_prompt(&self.turn)
    }

    /// The price of leaving the GPUs that the session has given back.
    pub(crate) fn loss(&self) -> Loss {
        if self.gpus.are_held() || !self.process.is_live() || !self.residue.has_left_memory(&self.process) {
            return Loss::Nothing;
        }
        match self.stake() {
            Stake::Nothing => Loss::Process,
            Stake::Variables | Stake::Work => Loss::Contents,
        }
    }
}
