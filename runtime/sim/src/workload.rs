//! What a simulation runs: the cells of a trace's window, sixteen bytes each, so that a hundred thousand sessions of three months fit.

use std::num::NonZeroU32;
use std::ops::Range;

use nbos_trace::{Idle, Session, Window, excerpt};

use crate::rates::Rates;

/// What guesses at usage depend on, found once for all of them.
const USAGE_SEED: u64 = 0;

/// One cell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Task {
    /// Milliseconds from the start of the window. The cell is ready then, or when the cell before it has ended.
    pub submit_ms: u64,
    /// Milliseconds that it computes; 49 days at most.
    pub duration_ms: u32,
    pub gpus: u16,
    /// How much of its GPUs it makes use of, in percent; 0 when the trace does not say.
    pub utilisation: u8,
    /// GiB of memory that it needs on each GPU, rounded up; 0 when the trace does not say.
    pub vram_gib: u8,
}

impl Task {
    pub fn submit_us(&self) -> u64 {
        self.submit_ms * 1_000
    }

    pub fn duration_us(&self) -> u64 {
        u64::from(self.duration_ms) * 1_000
    }
}

/// The cells of all sessions, session by session in the order of the trace, each session's in the order in which they were submitted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Workload {
    tasks: Vec<Task>,
    /// Where each session's tasks end.
    ends: Vec<usize>,
    pub(crate) habits: Habits,
}

/// The facts about sessions that a trace does not have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Habits {
    pub rates: Rates,
    /// Sessions belong to so many users, in turns. By default each has a user of its own.
    pub users: Option<NonZeroU32>,
    /// Kernels start as those of `nbos load` do: ahead of their first cell, and with the GPUs of their largest.
    pub is_load: bool,
}

impl Workload {
    #[doc(hidden)]
    pub fn habits(&mut self) -> &mut Habits {
        &mut self.habits
    }

    /// Sessions without cells are left out: they use no GPU.
    pub fn new<'a>(sessions: impl IntoIterator<Item = &'a Session>) -> Self {
        let mut workload = Self::default();
        workload.extend(sessions);
        workload
    }

    fn extend<'a>(&mut self, sessions: impl IntoIterator<Item = &'a Session>) {
        for session in sessions {
            self.push(session.cells.iter().map(|cell| Task {
                submit_ms: u64::try_from(cell.submit.as_millis()).unwrap_or(u64::MAX),
                duration_ms: u32::try_from(cell.duration.as_millis()).unwrap_or(u32::MAX),
                gpus: u16::try_from(cell.gpus).unwrap_or(u16::MAX),
                utilisation: cell.usage.util.unwrap_or_default(),
                vram_gib: cell.usage.gpu_memory.map_or(0, gib),
            }));
        }
    }

    /// The part of a trace that is in a window. What it does not say of its cells' usage is guessed, always in the same way. Takes the sessions one by one, so that a large trace is not in memory twice.
    pub fn cut(sessions: impl IntoIterator<Item = Session>, window: Window) -> Self {
        let mut workload = Self::default();
        for mut session in sessions {
            // Before it is cut: a cell's usage must not depend on the window.
            session.fill_usage(USAGE_SEED);
            // By itself: an excerpt of all would be in the order in which sessions open, and ties are broken by the order of the trace.
            workload.extend(&excerpt(&[session], window, Idle::LeaveOut));
        }
        workload
    }

    /// No host has more GPUs than that: cells that ask for more get as many, as `nbos load` has it. Returns how many those are.
    pub fn limit_gpus(&mut self, most: u16) -> usize {
        let beyond = self.tasks.iter_mut().filter(|task| task.gpus > most);
        beyond.map(|task| task.gpus = most).count()
    }

    /// Makes everything happen so many times faster, as `nbos load` does. `times` is above 0.
    pub fn speed_up(&mut self, times: f64) {
        let faster = |ms: u64| (ms as f64 / times).round() as u64;
        for task in &mut self.tasks {
            task.submit_ms = faster(task.submit_ms);
            task.duration_ms = u32::try_from(faster(u64::from(task.duration_ms))).unwrap_or(u32::MAX);
        }
    }

    /// When the last cell would end if none had to wait for another, in milliseconds.
    pub fn lasts_ms(&self) -> u64 {
        let ends = self
            .tasks
            .iter()
            .map(|task| task.submit_ms + u64::from(task.duration_ms));
        ends.max().unwrap_or_default()
    }

    /// Adds a session.
    pub fn push(&mut self, tasks: impl IntoIterator<Item = Task>) {
        let before = self.tasks.len();
        self.tasks.extend(tasks);
        if self.tasks.len() > before {
            self.ends.push(self.tasks.len());
        }
    }

    pub fn sessions(&self) -> usize {
        self.ends.len()
    }

    pub fn cells(&self) -> usize {
        self.tasks.len()
    }

    /// Where the tasks of a session are among all.
    pub fn range(&self, session: usize) -> Range<usize> {
        let start = session.checked_sub(1).map_or(0, |before| self.ends[before]);
        start..self.ends[session]
    }

    /// The tasks of a session.
    pub fn of(&self, session: usize) -> &[Task] {
        &self.tasks[self.range(session)]
    }

    pub(crate) fn of_mut(&mut self, session: usize) -> &mut [Task] {
        let range = self.range(session);
        &mut self.tasks[range]
    }

    pub fn tasks(&self) -> &[Task] {
        &self.tasks
    }
}

/// Rounded up.
fn gib(bytes: u64) -> u8 {
    u8::try_from(bytes.div_ceil(1 << 30)).unwrap_or(u8::MAX)
}
