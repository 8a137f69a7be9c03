//! The price of other GPUs than those on which CUDA runs, and who pays it: a process loads the session before its cell holds a lease.

use std::time::Duration;

use nbos_gpu::internal::Prices;
use nbos_protocol::Version;
use nbos_protocol::internal::ErrorCode;

use crate::core::turn::Phase;
use crate::core::{Core, Micros};

/// The import of torch takes about this long. The guess counts until a process of the session has been seen to load it.
const IMPORTS_US: Micros = 5_000_000;

/// A longer loading time was measured on a machine that was busy with other work.
const LONGEST_IMPORTS_US: Micros = 30_000_000;

/// The speed at which a process takes large variables from the local store.
const BYTES_PER_US: u64 = 1_500;

/// A shorter time is not worth a wait or a notice.
const LEAST_US: Micros = 500_000;

impl Core {
    pub(crate) fn prices(&self) -> Prices {
        if self.residue.cuda_gpus(&self.process).is_none() || self.work_standing().is_some() {
            return Prices::default();
        }
        let left = |price: Micros| {
            let price = if price < LEAST_US { 0 } else { price };
            Duration::from_micros(price.saturating_sub(self.gpus.waited(self.step.now)))
        };
        // A standby's process has the imports already.
        let may_leave = !self.members.is_alone() && !self.needs_its_process();
        Prices {
            device: left(self.replacement_takes()),
            host: left(if may_leave {
                self.large_bytes() / BYTES_PER_US
            } else {
                0
            }),
        }
    }

    /// The memory of the variables that a process loads only on demand.
    pub(crate) fn large_bytes(&self) -> u64 {
        self.process.large_bytes(&self.log)
    }

    pub(crate) fn wants_spare(&self) -> bool {
        self.spare.is_wanted(self.facts())
    }

    /// The process has to be replaced, or to load the session, before it can run a cell.
    pub(super) fn must_load(&self) -> bool {
        let is_empty = self.process.version().unwrap_or_default() == Version(0);
        let lacks_session = is_empty && self.log.state().version() > Version(0) && self.process.failure().is_none();
        lacks_session || self.residue.ends_process(self.facts())
    }

    /// Whether a cell gives its GPUs back while its process loads. After a long wait it keeps them, because the next cell in line may hold
    /// them for hours.
    pub(super) fn may_ask_again(&self) -> bool {
        !self.gpus.are_won() && self.gpus.waited(self.step.now) <= 2 * (self.replacement_takes() + LEAST_US)
    }

    /// A cell that is handed to this replica would hold its GPUs while the process loads.
    pub(super) fn would_load_under_lease(&self) -> bool {
        self.must_load() || self.process.missing_bytes() / BYTES_PER_US >= LEAST_US
    }

    /// This host has lent GPUs to the cell at hand.
    pub(super) fn gpus_granted(&mut self) {
        if self.gpus.are_foreign() && self.must_load() && self.replacement_takes() >= LEAST_US {
            self.tell_busy();
            self.tell(&format!(
                "[{}] this cell has other GPUs than the last one, so it waits for a new Python process to load the session\n",
                ErrorCode::SessionLoading
            ));
        }
        if self.must_load() && self.may_ask_again() {
            self.ask_again();
        } else {
            self.start_with_gpus();
        }
    }

    /// The last pass of a process may find a reason to keep it. So a cell with other GPUs starts only when that process is gone, and
    /// otherwise asks for the GPUs that CUDA shows there.
    pub(super) fn start_with_gpus(&mut self) {
        if !(self.gpus.takes_any && self.gpus.are_foreign() && self.residue.replaces(&self.process)) {
            self.propose_start();
        } else if !self.residue.ends_process(self.facts()) {
            self.ask_again();
        }
    }

    fn ask_again(&mut self) {
        self.gpus.give_back(&mut self.step);
        self.turn.enter(Phase::Asking { asked: None }, self.step.now);
    }

    /// The time until another process of this host has the session.
    fn replacement_takes(&self) -> Micros {
        let spare = self.spare.process();
        if spare.version() > Some(Version(0)) {
            return spare.missing_bytes() / BYTES_PER_US;
        }
        let imports = self.process.loaded_in().unwrap_or(IMPORTS_US);
        imports.min(LONGEST_IMPORTS_US) + self.large_bytes() / BYTES_PER_US
    }
}
