//! One step of the state machine: when it happens, and what comes of it.

use nbos_protocol::{ReplicaReply, SessionReply};

use super::{Action, Micros, Ticket};

/// Every owner of a part of the core gets it from its caller, so that none needs a clock.
#[derive(Debug, Default)]
pub(super) struct Step {
    /// Never falls from one step to the next.
    pub(super) now: Micros,
    actions: Vec<Action>,
}

impl Step {
    /// The next step begins.
    pub(super) fn begin(&mut self, now: Micros) {
        self.now = self.now.max(now);
    }

    /// The step is over: what is to be done, in this order.
    pub(super) fn end(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    pub(super) fn push(&mut self, action: Action) {
        self.actions.push(action);
    }

    pub(super) fn answer(&mut self, ticket: Ticket, reply: ReplicaReply) {
        self.push(Action::Answer { ticket, reply });
    }

    pub(super) fn reply(&mut self, ticket: Ticket, reply: SessionReply) {
        self.push(Action::Reply { ticket, reply });
    }

    pub(super) fn extend(&mut self, actions: impl IntoIterator<Item = Action>) {
        self.actions.extend(actions);
    }
}
