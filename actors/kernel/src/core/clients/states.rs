//! What clients hear of the kernel's state when no Python process says it: `busy` while a process that died is replaced, and while a cell
//! waits for GPUs.
//!
//! A process that died costs the session nothing, so it is never `restarting`: front ends take that word for the loss of all variables,
//! and JupyterLab throws away the output of the cell in which the reason stands.

use bytes::Bytes;
use nbos_protocol::{ExecutionState, JupyterMessage};

use super::Clients;
use crate::core::turn::Phase;
use crate::core::{Facts, Micros, Step};

/// What clients know of a process that died under them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recovery {
    /// Nothing yet: the cell that it ran ends first.
    Untold,
    /// That the kernel is busy; its `idle` is owed to them.
    Busy,
}

impl Clients {
    /// Tells all clients that the kernel is in this state.
    pub(in crate::core) fn publish_status(&mut self, state: ExecutionState, parent: Bytes, step: &mut Step) {
        let message = self.status(state, parent, step.now);
        Self::publish(None, message, step);
    }

    /// A process died while it served clients.
    pub(in crate::core) fn process_died(&mut self) {
        self.recovery.get_or_insert(Recovery::Untold);
    }

    /// Clients have yet to hear how the replacement of a process goes.
    pub(in crate::core) fn await_recovery(&self) -> bool {
        self.recovery.is_some()
    }

    /// Another replica speaks for the kernel now.
    pub(in crate::core) fn forget_recovery(&mut self) {
        self.recovery = None;
    }

    /// Tells clients that a process is being replaced, and when that has ended: `over` is `idle`, or `dead` when it was given up.
    pub(in crate::core) fn tell_recovery(&mut self, over: Option<ExecutionState>, step: &mut Step) {
        let Some(told) = self.recovery else {
            return;
        };
        self.recovery = over.is_none().then_some(Recovery::Busy);
        match (told, over) {
            (Recovery::Untold, Some(ExecutionState::Idle)) | (Recovery::Busy, None) => {}
            (_, Some(state)) => self.publish_status(state, Bytes::new(), step),
            (Recovery::Untold, None) => self.publish_status(ExecutionState::Busy, Bytes::new(), step),
        }
    }

    /// A cell waits, and front ends show that: its `busy` comes now, and not once more from the process that will run it.
    pub(in crate::core) fn tell_busy(&mut self, msg_id: &str, header: &Bytes, step: &mut Step) {
        if !self.know_busy(msg_id) {
            self.heard_busy(msg_id);
            self.publish_status(ExecutionState::Busy, header.clone(), step);
        }
    }

    /// Clients have the `busy` of this cell.
    pub(in crate::core) fn heard_busy(&mut self, msg_id: &str) {
        self.busy_for = Some(msg_id.to_owned());
    }

    /// Whether clients had the `busy` of this cell while it waited.
    pub(in crate::core) fn know_busy(&self, msg_id: &str) -> bool {
        self.busy_for.as_deref() == Some(msg_id)
    }

    /// A cell ends without having run. Every `idle` has its `busy`, as from a Python process.
    pub(in crate::core) fn tell_busy_at_end(&mut self, msg_id: &str, header: &Bytes, step: &mut Step) {
        if self.busy_for.take_if(|waited| waited == msg_id).is_none() {
            self.publish_status(ExecutionState::Busy, header.clone(), step);
        }
    }

    /// The `idle` of a cell whose process's own was lost.
    pub(in crate::core) fn make_idle(&mut self, msg_id: &str, header: Bytes, now: Micros) -> JupyterMessage {
        self.idle_for = Some(msg_id.to_owned());
        self.status(ExecutionState::Idle, header, now)
    }

    /// Whether the `idle` of this cell was made here.
    pub(in crate::core) fn have_idle(&self, msg_id: &str) -> bool {
        self.idle_for.as_deref() == Some(msg_id)
    }

    /// Tells clients that a process is being replaced, and when that is done or given up.
    pub(in crate::core) fn advance_recovery(&mut self, facts: Facts<'_>, step: &mut Step) {
        if !self.await_recovery() {
            return;
        }
        if !facts.members.acts_here(facts.log) {
            // The executor speaks for the kernel.
            return self.forget_recovery();
        }
        // The reason comes first: the end of the cell that the process ran.
        if matches!(
            facts.turn.phase(),
            Some(Phase::Storing { .. } | Phase::Committing { .. })
        ) {
            return;
        }
        let over = if facts.process.failure().is_some() {
            Some(ExecutionState::Dead)
        } else {
            facts.process.is_current(facts.log).then_some(ExecutionState::Idle)
        };
        self.tell_recovery(over, step);
    }
}
