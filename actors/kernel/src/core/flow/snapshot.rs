//! A replica that was far behind gets a snapshot in place of the entries that it lacks. It has to do what each of them would have made
//! it do.

use crate::core::turn::Phase;
use crate::core::{Action, Core};
use crate::state::KernelState;

impl Core {
    pub(in crate::core) fn restored(&mut self, state: KernelState) {
        let old = self.log.state();
        let (generation, version, executor, epoch) = (old.generation(), old.version(), old.executor(), old.epoch());
        self.log.restore(state);
        self.clients.set_generation(self.log.state().generation());
        self.copies.want(self.log.state().manifest().blobs());
        if self.log.is_executor() && self.log.state().epoch() != epoch {
            self.step.push(Action::NewEpoch(self.log.state().epoch()));
        }
        if self.log.state().generation() != generation && executor.is_some() {
            self.session_restarted();
        }
        self.leave_ended_cell();
        if self.log.state().executor() != executor && executor.is_some() && !self.log.is_executor() {
            self.lost_executor_role();
        }
        if self.log.state().version() != version {
            self.passes.forget_finds();
            self.spare.end(&mut self.step);
            if !self.process.follows_snapshot() {
                self.end_child("the changes that it lacks are in a snapshot");
            }
        }
    }

    /// The snapshot may have the outcome of the cell at hand.
    fn leave_ended_cell(&mut self) {
        let ended = |seq: &_| *seq <= self.log.state().cells();
        let Some(seq) = self.turn.phase().and_then(Phase::seq).filter(ended) else {
            return;
        };
        if let Some(cell) = self.take_cell(seq) {
            // The cell may have been cut, and then the process holds what no session has.
            if cell.ran_in(self.process.number()) {
                self.process.kill(&mut self.step);
            }
            self.passes.forget_finds();
            self.clients
                .replay_to_all(seq, cell.msg_id(), cell.origins(), &self.log, &mut self.step);
        }
    }
}
