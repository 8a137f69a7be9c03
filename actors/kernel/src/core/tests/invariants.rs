//! The modes of a replica, and which of them exclude each other. The simulator and the other tests of the core check that after every step.
//!
//! All other pairs may meet, and the code of either mode has to expect the other. `docs/internals/failures.md` has the same table.

use crate::core::turn::Phase;
use crate::core::{Action, Attendance, Core};

#[derive(Clone, Copy, Debug)]
enum Mode {
    /// The replica is not the executor.
    Standby,
    /// The replica waits for the silent executor of a running cell.
    Failover,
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
        (Failover, &[Started]),
        (Asleep, &[Running, Subshell, Copying]),
        (Unseeded, &[Started, AwaitingGpus, Subshell]),
        (Checkout, &[Running, AwaitingGpus]),
        (Suspended, &[OnGpus]),
    ]
};

pub(in crate::core) fn is_tick_due(core: &Core) -> bool {
    let mut times = core.deadline().into_iter().chain(core.alarm(Attendance::Clients));
    !core.step.is_settled() || times.any(|at| at <= core.step.now)
}

/// `unasked` are the actions of a tick before the deadline. The shell would not have sent that tick.
///
/// # Panics
/// When two modes meet that exclude each other.
pub(in crate::core) fn check(core: &Core, unasked: &[Action]) {
    assert!(unasked.is_empty(), "no part has named a deadline for {unasked:?}");
    for (mode, excluded) in EXCLUSIONS.into_iter().filter(|(mode, _)| is_in(core, *mode)) {
        for other in excluded {
            assert!(!is_in(core, *other), "invariant 18: {mode:?} excludes {other:?}");
        }
    }
}

fn is_in(core: &Core, mode: Mode) -> bool {
    match mode {
        Mode::Standby => !core.log.is_executor(),
        Mode::Failover => core.awaits_executor(),
        Mode::Asleep => core.process.rests(),
        Mode::Unseeded => core.seeding.awaits_origin(&core.log),
        Mode::Started => core.turn.phase().and_then(Phase::seq).is_some(),
        Mode::Running => core.turn.is_running(),
        Mode::OnGpus => core.turn.is_running() && core.gpus.lease().is_some(),
        Mode::AwaitingGpus => core.turn.phase() == Some(&Phase::AwaitingGpus),
        Mode::Checkout => core.history.has_cell(&core.turn),
        Mode::Subshell => core.consoles.runs(),
        Mode::Copying => core.passes.have_postponed(),
        Mode::Suspended => core.residue.is_leaving(&core.process) || core.residue.gpus_left(&core.process).is_some(),
    }
}

#[test]
#[should_panic(expected = "no part has named a deadline")]
fn a_forgotten_deadline_is_caught() {
    let mut kernel = super::solo::Solo::sleepy();
    kernel.runs("a");
    kernel.ends("a");
    // The wait for the cell's `idle` is forgotten.
    kernel.core.step = super::step_at(kernel.now + 5_000_000);
    kernel.core.step.tick();
    kernel.wait(1);
}
