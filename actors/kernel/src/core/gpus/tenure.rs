//! How long work may keep GPUs beside the cells, and what its user reads about that.
//!
//! Only the admin's settings end work: a limit of its user or of a lease's length, or `release = "respawn"`. The user is warned a minute before.

use std::collections::BTreeSet;

use bytes::Bytes;
use nbos_protocol::internal::ErrorCode;

use super::work::{Holder, Work};
use crate::core::turn::{Cell, Phase};
use crate::core::{Clients, GpuResiduePolicy, Micros, Step, Turn};

/// The time between the warning and the end.
const WARNED_US: Micros = 60_000_000;

/// Where processes end after their cells, shorter work needs no warning. Most callbacks are such work.
const BRIEF_US: Micros = 5_000_000;

/// Notices that wait for the next cell.
const MAX_UNREAD: usize = 4;

#[derive(Default)]
pub(in crate::core) struct Tenure {
    /// The process of which the fields below speak, except for `unread`.
    process: u64,
    /// The holders of which the user has read that they keep GPUs.
    told: BTreeSet<Holder>,
    /// The cell that waits for input.
    prompt: Option<String>,
    /// The last cell that has given its GPUs up at a prompt.
    yielded: Option<String>,
    /// The cell in `yielded` has not asked for GPUs again. A debugger's breakpoint shows only in this way.
    is_paused: bool,
    /// The header of the request, such as a widget's message, that the process serves outside a cell.
    request: Option<Bytes>,
    term: Term,
    unread: Vec<String>,
}

/// One stretch of time in which work holds or awaits GPUs.
#[derive(Default)]
struct Term {
    /// The work has outlasted the cells since then.
    alone_since: Option<Micros>,
    ends_at: Option<Micros>,
    is_over: bool,
    has_told_limit: bool,
}

impl Tenure {
    pub(in crate::core) fn follow_process(&mut self, process: u64) {
        if self.process != process {
            let unread = std::mem::take(&mut self.unread);
            *self = Self {
                process,
                unread,
                ..Self::default()
            };
        }
    }

    pub(in crate::core) fn set_prompt(&mut self, msg_id: Option<String>) {
        (self.prompt, self.is_paused) = (msg_id, false);
    }

    pub(in crate::core) fn note_yielded(&mut self, msg_id: &str) {
        (self.yielded, self.is_paused) = (Some(msg_id.to_owned()), true);
    }

    pub(in crate::core) fn note_work(&mut self) {
        self.is_paused = false;
    }

    pub(in crate::core) fn has_yielded(&self, cell: &Cell) -> bool {
        self.yielded.as_deref() == Some(cell.msg_id())
    }

    pub(in crate::core) fn is_at_prompt(&self, turn: &Turn) -> bool {
        let waits =
            |cell: &Cell| self.prompt.as_deref() == Some(cell.msg_id()) || self.is_paused && self.has_yielded(cell);
        turn.is_running() && turn.arrival().is_none() && turn.cell().is_some_and(waits)
    }

    pub(in crate::core) fn request_begins(&mut self, header: &Bytes) {
        self.request = Some(header.clone());
    }

    pub(in crate::core) fn request_ends(&mut self, header: &Bytes) {
        self.request.take_if(|request| request == header);
    }

    /// Shows a line in the cell at hand, or else with the request that the process serves. Says whether a cell has it.
    pub(in crate::core) fn show(&self, text: &str, turn: &mut Turn, clients: &mut Clients, step: &mut Step) -> bool {
        let has_cell = turn.asker().is_some() && !matches!(turn.phase(), Some(Phase::Committing { .. }));
        match has_cell {
            true => clients.tell(text, turn, step),
            false => clients.warn(self.request.clone(), text, step),
        }
        has_cell
    }

    /// As [`Self::show`]. Front ends hide a line that belongs to no cell, so the next cell repeats it.
    pub(in crate::core) fn tell(&mut self, text: String, turn: &mut Turn, clients: &mut Clients, step: &mut Step) {
        if !self.show(&text, turn, clients, step) {
            self.unread.push(text);
            self.unread.drain(..self.unread.len().saturating_sub(MAX_UNREAD));
        }
    }

    /// The cell at hand begins to run.
    pub(in crate::core) fn tell_unread(&mut self, turn: &mut Turn, clients: &mut Clients, step: &mut Step) {
        if !self.unread.is_empty() && turn.asker().is_some() {
            clients.tell(&std::mem::take(&mut self.unread).concat(), turn, step);
        }
    }

    /// The notice that the work keeps a lease which no cell has, once for each kind of holder in a process.
    pub(in crate::core) fn keeps(&mut self, work: &Work) -> Option<String> {
        let ((holder, name), gpus) = work.holder().zip(work.gpus())?;
        self.told.insert(holder).then(|| {
            let (code, noun) = (ErrorCode::GpusKept, if gpus == 1 { "GPU" } else { "GPUs" });
            format!("[{code}] this session keeps its {noun} for {name}; the time counts as that of a cell does\n")
        })
    }

    /// Whether the user has yet to read in this term that a limit is near.
    pub(in crate::core) fn is_limit_news(&mut self) -> bool {
        !std::mem::replace(&mut self.term.has_told_limit, true)
    }

    /// The process is to end, and its work with it.
    pub(in crate::core) fn is_over(&self) -> bool {
        self.term.is_over
    }

    /// The warning or the notice of the end, when one is due. A running cell goes on to its end, as it does without work.
    pub(in crate::core) fn advance(
        &mut self,
        work: &Work,
        overtime: Option<String>,
        policy: GpuResiduePolicy,
        turn: &Turn,
        step: &mut Step,
    ) -> Option<String> {
        let term = &mut self.term;
        if !work.is_active() {
            *term = Term::default();
        }
        if !work.is_active() || turn.has_begun() || term.is_over {
            return None;
        }
        let is_bounded = policy == GpuResiduePolicy::Ends && work.lease().is_some();
        let brief_until = is_bounded.then(|| *term.alone_since.get_or_insert(step.now) + BRIEF_US);
        let why = match work.limit().map(ToString::to_string).or(overtime) {
            Some(why) => why,
            None if brief_until.is_some_and(|until| step.reached(until)) => {
                "this host ends each process that has used a GPU".to_owned()
            }
            None => {
                term.ends_at = None;
                return None;
            }
        };
        let (code, name) = (ErrorCode::WorkEnded, work.name());
        let Some(ends_at) = term.ends_at else {
            term.ends_at = Some(step.now + WARNED_US);
            return Some(format!(
                "[{code}] {name} will be ended in a minute, unless it leaves the GPU ({why})\n"
            ));
        };
        term.is_over = step.reached(ends_at);
        term.is_over.then(|| ended(name, &why))
    }
}

/// The notice for work that has lost its GPUs.
pub(in crate::core) fn ended(name: &str, why: &str) -> String {
    format!(
        "[{}] {name} was ended, and the session goes on in another process ({why})\n",
        ErrorCode::WorkEnded
    )
}
