//! The modes of a replica, and which of them exclude each other. The simulator and the other tests of the core check that after every step.
//!
//! All other pairs may meet, and the code of either mode has to expect the other. `docs/internals/failures.md` has the same table.

use super::Core;
use super::turn::Phase;

#[derive(Clone, Copy, Debug)]
enum Mode {
    /// The replica is not the executor.
    Standby,
    /// The replica waits for the silent executor of a running cell.
    Vigil,
    Asleep,
    /// A fork or an import has yet to get its origin.
    Unseeded,
    /// The log has started the cell at hand.
    Started,
    /// The process has the code of the cell at hand.
    Running,
    /// The cell at hand runs with a lease.
    OnGpus,
    AwaitingGpus,
    /// The cell at hand is a magic of the history.
    Checkout,
    /// A console's cell runs outside the log.
    Subshell,
    /// The changes of cells that have their replies are on their way.
    Copying,
    /// The process is off its GPUs, or on its way off them.
    Suspended,
}

/// Each mode excludes those beside it.
const EXCLUSIONS: [(Mode, &[Mode]); 6] = {
    use Mode::*;
    [
        (Standby, &[Started, Subshell, Copying]),
        (Vigil, &[Started]),
        (Asleep, &[Running, Subshell, Copying]),
        (Unseeded, &[Started, AwaitingGpus, Subshell]),
        (Checkout, &[Running, AwaitingGpus]),
        (Suspended, &[OnGpus]),
    ]
};

impl Core {
    /// # Panics
    /// When two modes meet that exclude each other.
    pub(super) fn check_invariants(&self) {
        for (mode, excluded) in EXCLUSIONS.into_iter().filter(|(mode, _)| self.is_in(*mode)) {
            for other in excluded {
                assert!(!self.is_in(*other), "invariant 18: {mode:?} excludes {other:?}");
            }
        }
    }

    fn is_in(&self, mode: Mode) -> bool {
        match mode {
            Mode::Standby => !self.is_executor(),
            Mode::Vigil => self.awaits_executor(),
            Mode::Asleep => self.is_asleep(),
            Mode::Unseeded => self.awaits_origin(),
            Mode::Started => self.turn.phase().and_then(Phase::seq).is_some(),
            Mode::Running => self.turn.is_running(),
            Mode::OnGpus => self.turn.is_running() && self.gpus.lease().is_some(),
            Mode::AwaitingGpus => self.turn.phase() == Some(&Phase::AwaitingGpus),
            Mode::Checkout => self.has_history_cell(),
            Mode::Subshell => self.subshell_cells.runs(),
            Mode::Copying => self.passes.have_postponed(),
            Mode::Suspended => {
                self.residue.is_leaving(&self.process) || self.residue.gpus_left(&self.process).is_some()
            }
        }
    }
}
