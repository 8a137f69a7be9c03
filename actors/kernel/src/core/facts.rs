//! The parts that nearly every decision reads. Other parts get them as one argument, and cannot change them.

use nbos_protocol::Work;

use super::{Log, Members, Micros, Passes, Process, Turn};

#[derive(Clone, Copy)]
pub(super) struct Facts<'a> {
    pub(super) log: &'a Log,
    pub(super) members: &'a Members,
    pub(super) process: &'a Process,
    pub(super) passes: &'a Passes,
    pub(super) turn: &'a Turn,
    pub(super) now: Micros,
}

/// Borrows only these fields of the core, so that the part which gets them can change itself.
macro_rules! facts {
    ($core:expr) => {
        $crate::core::Facts {
            log: &$core.log,
            members: &$core.members,
            process: &$core.process,
            passes: &$core.passes,
            turn: &$core.turn,
            now: $core.step.now,
        }
    };
}

impl Facts<'_> {
    /// This replica's process has something that would end with it: variables that cannot leave it, or work in the background.
    pub(super) fn process_is_kept(&self) -> bool {
        self.pins_here() || self.is_at_work() || self.process.holds_stale(self.log)
    }

    /// This replica's process has something at work beside the cells.
    pub(super) fn is_at_work(&self) -> bool {
        self.process.has_gpu_work() || self.has_recorded_work()
    }

    /// The process itself has reported work, which need not use a GPU.
    pub(super) fn has_recorded_work(&self) -> bool {
        self.log.state().work().is_some_and(|work| self.is_ours(&work))
    }

    /// It is at work in this replica's process.
    pub(super) fn is_ours(&self, work: &Work) -> bool {
        work.host == self.members.host().as_str() && self.process.pid() == Some(work.pid)
    }

    pub(super) fn pins_here(&self) -> bool {
        let here = self.members.host().as_str();
        let mut pinned = self.log.state().pinned().iter();
        pinned.any(|pinned| pinned.keeps_process_on(here))
    }
}
