//! A standby's process gives way to the cells of its machine while it imports and loads.

use std::fs::File;
use std::io::Write;
use std::sync::LazyLock;

use nbos_python::internal::IdleClass;
use rustix::process::{Pid, getpriority_process, setpriority_pgrp, setpriority_process};

use super::progress::stat;
use crate::core::Micros;

/// The process then gets a tenth of a core that a cell wants too. With less, it might seem to hang on a full machine.
const NICE: i32 = 10;

/// A load enters the idle class after so long at the latest, and is then looked at so often.
const LOOK_EVERY: Micros = 300_000;

/// A tenth of the time between two looks, in the hundredths of a second that proc(5) counts.
const LEAST_TICKS: u64 = 3;

/// A process that has starved in the idle class stays out of it for so long.
const AFTER_STARVING: Micros = 5_000_000;

/// A load may starve for so long while the session's own cells run. This is a quarter of the time after which it would seem to hang.
const PATIENCE: Micros = 30_000_000;

/// Linux lets a process take its priority back only with `CAP_SYS_NICE` or `RLIMIT_NICE`. Without them a standby stays as it is, because it
/// may become the executor. The value belongs to a thread, so a thread of its own can try it.
pub(super) static IS_REVERSIBLE: LazyLock<bool> = LazyLock::new(|| {
    let try_it = || {
        let before = getpriority_process(None)?;
        setpriority_process(None, before + 1).and_then(|()| setpriority_process(None, before))
    };
    std::thread::spawn(try_it).join().is_ok_and(|tried| tried.is_ok())
});

/// The process has its priority back when this is dropped.
pub(super) struct Lowered {
    /// The process leads a group, which has its threads and children too.
    group: Pid,
    before: i32,
    /// The number is the process's processor time at the last look.
    idle: Option<(IdleClass, u64)>,
    pub(super) due: Micros,
    since: Micros,
    /// A cell of the session has run since the last look, within the [`PATIENCE`].
    is_beside_cell: bool,
}

impl Lowered {
    pub(super) fn of(pid: u32, now: Micros) -> Option<Self> {
        let group = Pid::from_raw(pid.try_into().ok()?).filter(|_| *IS_REVERSIBLE)?;
        let before = getpriority_process(Some(group)).ok()?;
        setpriority_pgrp(Some(group), NICE.max(before)).ok()?;
        Some(Self {
            group,
            before,
            idle: None,
            due: now + LOOK_EVERY,
            since: now,
            is_beside_cell: false,
        })
    }

    /// A cell of the session runs, on whichever host.
    pub(super) fn note_cell(&mut self, now: Micros) {
        if now < self.since + PATIENCE {
            if self.idle.is_none() && !self.is_beside_cell {
                self.look(now);
            }
            self.is_beside_cell = true;
        }
    }

    /// The idle class gets next to nothing of a full machine, so the process leaves it when it gets less than its tenth.
    pub(super) fn look(&mut self, now: Micros) {
        let pid = self.group.as_raw_nonzero().get().cast_unsigned();
        let (wants_core, ticks) = processor_use(pid).unwrap_or_default();
        let is_patient = std::mem::take(&mut self.is_beside_cell);
        self.due = now + LOOK_EVERY;
        match &mut self.idle {
            None => self.idle = IdleClass::enter(pid).map(|class| (class, ticks)),
            Some((_, before)) if wants_core && !is_patient && ticks < *before + LEAST_TICKS => {
                (self.idle, self.due) = (None, now + AFTER_STARVING);
            }
            Some((_, before)) => *before = ticks,
        }
    }
}

impl Drop for Lowered {
    fn drop(&mut self) {
        // The process may have ended.
        let _ = setpriority_pgrp(Some(self.group), self.before);
    }
}

/// Whether the main thread is ready to run, and the time for which the process has run. They are fields 3, 14 and 15 of proc(5).
fn processor_use(pid: u32) -> Option<(bool, u64)> {
    let fields = stat(pid)?;
    let ticks = fields.get(11..13)?.iter().flat_map(|it| it.parse::<u64>()).sum();
    Some((fields[0] == "R", ticks))
}

/// Linux ends this process first when memory runs out, until this is dropped.
pub(super) struct Expendable {
    /// An open file stays with its process, also when another one gets the same pid.
    score: File,
    before: String,
}

impl Expendable {
    pub(super) fn of(pid: u32) -> Option<Self> {
        let path = format!("/proc/{pid}/oom_score_adj");
        let before = std::fs::read_to_string(&path).ok()?;
        let mut score = File::options().write(true).open(path).ok()?;
        score.write_all(b"1000").ok()?;
        Some(Self { score, before })
    }
}

impl Drop for Expendable {
    fn drop(&mut self) {
        // The process may have ended.
        let _ = self.score.write_all(self.before.as_bytes());
    }
}
