//! Why a session's process is to go, and when: another session needs a GPU that it cannot leave, CUDA keeps it from the GPUs of the next
//! cell, or its host is short of memory. It ends once all that it holds is in the log, and is rebuilt from there.
//!
//! A process leaves GPUs that others need in the first of these ways that does: copies of its tensors go; the driver suspends it, where that
//! was chosen; it ends. A process with work beside its cells does not end for others: its session takes a lease instead.

use nbos_protocol::internal::ErrorCode;
use nbos_python::LeftOnDevice;

use super::Process;
use crate::core::{Clients, Facts, Log, Members, Micros, Step, Suspension};

/// What becomes of a process whose cell held devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GpuResiduePolicy {
    /// It stays, and is replaced when another session needs a device that it cannot leave.
    OnDemand,
    /// It stays, and is suspended then. It is replaced when that cannot be done.
    Suspends,
    /// It is replaced whatever it left: it has a CUDA context for as long as it lives.
    Ends,
}

/// Others wait this long for GPUs of a process with variables that cannot leave it. Then it is replaced, and the variables are lost.
const GRACE_PERIOD_US: Micros = 60_000_000;

/// The driver gets at most this long to move a process: half of the time that a cell waits for GPUs by default.
pub(crate) const LONGEST_SUSPENSION_US: Micros = 300_000_000;

/// A cell without GPUs that still runs in such a process is warned, interrupted this much later, and then has this long to end. All three
/// times together are less than the ten minutes that a cell waits for GPUs by default.
const WARNED_US: Micros = 240_000_000;
const INTERRUPTED_US: Micros = 60_000_000;

/// What is done about a cell whose process keeps GPUs from other sessions.
pub(in crate::core) enum Pressure {
    Warn(String),
    Interrupt,
    End,
}

pub(in crate::core) struct Residue {
    policy: GpuResiduePolicy,
    replacement: Option<Replacement>,
    /// The process whose client was told what it left on a GPU.
    told: u64,
    /// The process that was asked to leave its GPUs since its last cell that had some, and when.
    asked: Option<(u64, Micros)>,
    /// The process that was to leave them as it is, and how far that is.
    suspension: Option<(u64, Way)>,
    /// The process in which CUDA has started, and with how many GPUs.
    cuda: Option<(u64, u32)>,
    /// The process whose last cell with GPUs left memory on them.
    has_left: Option<u64>,
}

/// How far a process is on its way off its GPUs, with all that it has there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Leaving,
    Off { gpus: u32 },
    Stays,
}

/// What a process is to take off GPUs that another session needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::core) enum Wanted {
    /// Nothing now, or it is to be replaced.
    Nothing,
    /// Copies of its tensors.
    Copies,
    /// Itself.
    Process,
    /// Nothing, because its work would end with it. The session needs a lease for so many GPUs.
    Lease(u32),
}

/// The most that a session would lose with its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::core) enum Stake {
    Nothing,
    Variables,
    Work,
}

/// A process is to be replaced.
struct Replacement {
    process: u64,
    /// After this, cells stop waiting for the process's last full pass.
    deadline: Option<Micros>,
    then: After,
    /// The only reason is that others need its GPUs, so it may stay when they no longer do.
    is_for_others: bool,
    /// A setting of the admin ends its work.
    ends_work: bool,
    /// Others have waited too long: no variable keeps it.
    at_any_price: bool,
    /// When its running cell was warned, and when it was interrupted.
    warned: Option<Micros>,
    interrupted: Option<Micros>,
}

/// What follows the end of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::core) enum After {
    /// Another one takes its place.
    Another,
    /// None, until somebody asks for the session.
    Rest,
}

impl Residue {
    pub(in crate::core) fn new(policy: GpuResiduePolicy) -> Self {
        Self {
            policy,
            replacement: None,
            told: 0,
            asked: None,
            suspension: None,
            cuda: None,
            has_left: None,
        }
    }

    /// The process says what it could not take off the GPUs of its cell. Returns what the cell's client is to read, if anything.
    pub(in crate::core) fn remains(
        &mut self,
        left: &[LeftOnDevice],
        stake: Stake,
        process: &Process,
    ) -> Option<String> {
        self.has_left = (!left.is_empty()).then(|| process.number());
        let ends = self.policy == GpuResiduePolicy::Ends;
        if ends {
            self.replace(process, After::Another);
        }
        // What is suspended loses nothing.
        let stays = !left.is_empty() && (!ends || stake != Stake::Nothing) && self.policy != GpuResiduePolicy::Suspends;
        // Once for each process: what stays, stays for many cells.
        if !stays || self.told == process.number() {
            return None;
        }
        self.told = process.number();
        Some(words(left, stake))
    }

    /// CUDA has started in the process with these GPUs, and sees them for as long as the process lives.
    pub(in crate::core) fn cuda_started(&mut self, shown: &[String], process: &Process) {
        let gpus = u32::try_from(shown.len()).ok().filter(|gpus| *gpus > 0);
        self.cuda = gpus.map(|gpus| (process.number(), gpus));
    }

    /// How many GPUs the process can reach through CUDA, with a lease or without.
    pub(in crate::core) fn cuda_gpus(&self, process: &Process) -> Option<u32> {
        let (of, gpus) = self.cuda?;
        (of == process.number() && process.is_live()).then_some(gpus)
    }

    /// The process has memory on GPUs that no other process would have.
    pub(in crate::core) fn has_left_memory(&self, process: &Process) -> bool {
        self.has_left == Some(process.number()) || self.gpus_left(process).is_some()
    }

    /// Another session needs a device that the process has used: what it is to take away. When it was asked before and still keeps the device
    /// from others, it is replaced. `may_leave`: nothing that runs in the process, or is about to, needs GPUs.
    pub(in crate::core) fn is_wanted(
        &mut self,
        process: &Process,
        may_leave: bool,
        stake: Stake,
        now: Micros,
    ) -> Wanted {
        let way = self.way_of(process);
        if !process.is_live() || matches!(way, Some(Way::Off { .. })) {
            return Wanted::Nothing;
        }
        let asked = self.asked.filter(|(asked, _)| *asked == process.number());
        let Some((_, since)) = asked else {
            self.asked = Some((process.number(), now));
            return Wanted::Copies;
        };
        let for_driver = if way == Some(Way::Leaving) {
            LONGEST_SUSPENSION_US
        } else {
            0
        };
        let is_late = now >= since + GRACE_PERIOD_US + for_driver;
        if self.policy == GpuResiduePolicy::Suspends && way != Some(Way::Stays) && !is_late {
            if way.is_some() || !may_leave {
                return Wanted::Nothing;
            }
            self.suspension = Some((process.number(), Way::Leaving));
            return Wanted::Process;
        }
        if let (Stake::Work, Some(gpus)) = (stake, self.cuda_gpus(process)) {
            self.replacement.take_if(|it| it.is_for_others && it.deadline.is_none());
            return if way == Some(Way::Leaving) {
                Wanted::Nothing
            } else {
                Wanted::Lease(gpus)
            };
        }
        let is_for_others = !self.replaces(process) || self.replacement.as_ref().is_some_and(|it| it.is_for_others);
        self.replace(process, After::Another);
        if let Some(replacement) = &mut self.replacement {
            replacement.is_for_others = is_for_others;
            replacement.at_any_price |= is_late;
        }
        Wanted::Nothing
    }

    /// No other session waits for the process any more. A replacement whose last pass has begun goes on if it loses nothing.
    pub(in crate::core) fn is_spared(&mut self) {
        self.asked = None;
        self.replacement.take_if(|it| it.is_for_others && it.deadline.is_none());
        if let Some(replacement) = self.replacement.as_mut().filter(|it| it.is_for_others) {
            (replacement.at_any_price, replacement.warned, replacement.interrupted) = (false, None, None);
        }
    }

    /// The time of the process's work is over.
    pub(in crate::core) fn end_work(&mut self, process: &Process) {
        self.replace(process, After::Another);
        if let Some(replacement) = &mut self.replacement {
            (replacement.at_any_price, replacement.ends_work) = (true, true);
        }
    }

    pub(in crate::core) fn policy(&self) -> GpuResiduePolicy {
        self.policy
    }

    /// The GPUs are out of service until they come clear, and a running cell keeps the process from being replaced.
    pub(in crate::core) fn press(&mut self, process: &Process, now: Micros) -> Option<Pressure> {
        let is_due = |it: &&mut Replacement| it.process == process.number() && it.at_any_price;
        let replacement = self.replacement.as_mut().filter(is_due)?;
        match (replacement.warned, replacement.interrupted) {
            (None, _) => {
                replacement.warned = Some(now);
                Some(Pressure::Warn(format!(
                    "[{}] others have asked for GPUs that this session cannot take its memory off: unless that memory is gone in {} minutes, \
                     this cell is interrupted\n",
                    ErrorCode::GpuMemoryLeft,
                    WARNED_US / 60_000_000
                )))
            }
            (Some(warned), None) if now >= warned + WARNED_US => {
                replacement.interrupted = Some(now);
                Some(Pressure::Interrupt)
            }
            (_, interrupted) => (now >= interrupted? + INTERRUPTED_US).then_some(Pressure::End),
        }
    }

    /// Records the result of suspending the process to free its GPUs. `runs`: a cell runs in it, which may be the reason of a failure. Returns
    /// what the session's clients are to read, if anything.
    pub(in crate::core) fn note_suspension(
        &mut self,
        result: Suspension,
        runs: bool,
        stake: Stake,
        process: &Process,
    ) -> Option<String> {
        let way = match &result {
            Suspension::Off { gpus } => Some(Way::Off { gpus: *gpus }),
            Suspension::Back => None,
            // It is asked again as long as others need the GPUs.
            Suspension::Stays(_) if runs => None,
            Suspension::Stays(_) | Suspension::Lost(_) => Some(Way::Stays),
        };
        self.suspension = way.map(|way| (process.number(), way));
        let (Suspension::Stays(why) | Suspension::Lost(why)) = &result else {
            return None;
        };
        way?;
        if stake == Stake::Work && matches!(result, Suspension::Stays(_)) {
            return None;
        }
        self.replace(process, After::Another);
        if let (Suspension::Lost(_), Some(replacement)) = (&result, &mut self.replacement) {
            replacement.at_any_price = true;
        }
        Some(format!(
            "[{}] others need GPUs that this session has memory on, and it could not be put aside ({why}): the session \
             goes on in another process\n",
            ErrorCode::ProcessNotSuspended
        ))
    }

    /// The process is on its way off its GPUs: no cell starts in it.
    pub(in crate::core) fn is_leaving(&self, process: &Process) -> bool {
        process.is_live() && self.way_of(process) == Some(Way::Leaving)
    }

    /// How many GPUs the process has left as it is. Whatever calls CUDA in it waits until it is back.
    pub(in crate::core) fn gpus_left(&self, process: &Process) -> Option<u32> {
        match self.way_of(process) {
            Some(Way::Off { gpus }) if process.is_live() => Some(gpus),
            Some(_) | None => None,
        }
    }

    fn way_of(&self, process: &Process) -> Option<Way> {
        let (of, way) = self.suspension?;
        (of == process.number()).then_some(way)
    }

    /// Variables that cannot leave the process do not keep it any more.
    pub(in crate::core) fn goes_at_any_price(&self) -> bool {
        self.replacement
            .as_ref()
            .is_some_and(|replacement| replacement.at_any_price)
    }

    /// A cell with GPUs runs: what the process was asked before is over.
    pub(in crate::core) fn uses_gpus(&mut self) {
        self.asked = None;
    }

    /// CUDA started in the process with other GPUs than those that the next cell gets, if it gets any, and does not look again.
    pub(in crate::core) fn cannot_follow(&mut self, process: &Process) {
        self.replace(process, After::Another);
    }

    /// The host is short of memory.
    pub(in crate::core) fn unload(&mut self, process: &Process) {
        self.replace(process, After::Rest);
    }

    fn replace(&mut self, process: &Process, then: After) {
        match &mut self.replacement {
            Some(replacement) if replacement.process == process.number() => {
                replacement.is_for_others = false;
                if then == After::Another {
                    replacement.then = then;
                }
            }
            Some(_) | None => {
                self.replacement = Some(Replacement {
                    process: process.number(),
                    deadline: None,
                    then,
                    is_for_others: false,
                    ends_work: false,
                    at_any_price: false,
                    warned: None,
                    interrupted: None,
                });
            }
        }
    }

    /// The process is to be replaced. False as well when it is gone already.
    pub(in crate::core) fn replaces(&self, process: &Process) -> bool {
        let is_same = |replacement: &Replacement| replacement.process == process.number();
        process.is_live() && self.replacement.as_ref().is_some_and(is_same)
    }

    /// The process is to end only for the memory that it takes: what it holds is worth more.
    pub(in crate::core) fn may_stay(&self) -> bool {
        let rests = |replacement: &Replacement| replacement.then == After::Rest;
        self.replacement.as_ref().is_some_and(rests)
    }

    /// Until when cells wait for the last full pass of the process: this, unless it was asked for earlier.
    pub(in crate::core) fn wait_for_pass(&mut self, until: Micros) -> Micros {
        match &mut self.replacement {
            Some(replacement) => *replacement.deadline.get_or_insert(until),
            None => until,
        }
    }

    /// The process was ended, or is gone. Tells what follows.
    pub(in crate::core) fn replaced(&mut self) -> After {
        self.replacement
            .take()
            .map_or(After::Another, |replacement| replacement.then)
    }

    /// The process runs no other cell.
    pub(in crate::core) fn ends_process(&self, facts: Facts<'_>) -> bool {
        self.replaces(facts.process) && (self.goes_at_any_price() || !facts.process_is_kept())
    }

    /// The variables that could not leave the process go with it.
    pub(in crate::core) fn tell_lost_pins(&self, log: &Log, members: &Members, clients: &mut Clients, step: &mut Step) {
        let here = members.host().as_str();
        let pinned = log.state().pinned().iter();
        let pinned = pinned.filter(|pinned| pinned.keeps_process_on(here));
        let names: Vec<&str> = pinned.map(|pinned| pinned.name.as_str()).collect();
        let (code, why) = match self.replacement.as_ref().is_some_and(|it| it.ends_work) {
            true => (ErrorCode::WorkEnded, "the work of this session was ended"),
            false => (
                ErrorCode::GpuMemoryLeft,
                "others need GPUs that this session has kept from them",
            ),
        };
        let text = format!(
            "[{code}] {why}: it goes on in another process, without {}\n",
            names.join(", ")
        );
        clients.warn(None, &text, step);
    }
}

fn words(left: &[LeftOnDevice], stake: Stake) -> String {
    let parts: Vec<String> = left
        .iter()
        .map(|left| {
            let mebibytes = left.bytes.div_ceil(1 << 20);
            format!("{mebibytes} MiB on GPU {} ({})", left.index, left.why)
        })
        .collect();
    let then = match stake {
        Stake::Work => {
            "when others need these GPUs, the session takes a lease on them until its background work has ended"
        }
        Stake::Variables => {
            "others who need these GPUs wait a minute for this process, because it has variables that cannot leave it"
        }
        Stake::Nothing => "when others need these GPUs, the session goes on in another process",
    };
    format!(
        "[{}] memory stays on GPUs that this cell has given back: {}; {then}\n",
        ErrorCode::GpuMemoryLeft,
        parts.join(", ")
    )
}
