//! Kernels that are not replicated: their processes do not know what an earlier one had, so a cell is never sent to a second one.

use nbos_protocol::internal::ErrorCode;

use super::{Action, Core, Failure};

impl Core {
    /// Ends the cells that a process had which is gone. Each process has its own epoch.
    pub(super) fn fail_lost(&mut self, actions: &mut Vec<Action>) {
        // Before the subscription it is not known which process there is now.
        if !self.is_foreign || self.subscription.at.is_none() {
            return;
        }
        for request in self.pending.lost(self.stream.newest_epoch()) {
            let why = "the kernel was lost while it had this cell, and has begun anew without its variables. Look at what the cell did before \
                       you run it again";
            self.fail(
                request,
                Failure::Refused(ErrorCode::ForeignKernelLost.error(why)),
                actions,
            );
        }
    }
}
