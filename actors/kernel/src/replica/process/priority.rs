//! A standby's process gives way to the cells of its machine while it imports and loads.

use std::fs::File;
use std::io::Write;
use std::sync::LazyLock;

use rustix::process::{Pid, getpriority_process, setpriority_pgrp, setpriority_process};

/// The process then gets a tenth of a core that a cell wants too. With less, it might seem to hang on a full machine.
const NICE: i32 = 10;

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
}

impl Lowered {
    pub(super) fn of(pid: u32) -> Option<Self> {
        let group = Pid::from_raw(pid.try_into().ok()?).filter(|_| *IS_REVERSIBLE)?;
        let before = getpriority_process(Some(group)).ok()?;
        setpriority_pgrp(Some(group), NICE.max(before)).ok()?;
        Some(Self { group, before })
    }
}

impl Drop for Lowered {
    fn drop(&mut self) {
        // The process may have ended.
        let _ = setpriority_pgrp(Some(self.group), self.before);
    }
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
