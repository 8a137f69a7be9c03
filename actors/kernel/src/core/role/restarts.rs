//! Requests for an empty session, by the kernel's users.

use nbos_protocol::ReplicaReply;

use crate::core::{Micros, Step, Ticket};

/// A restart is on its way, or a new process after it.
#[derive(Default)]
pub(in crate::core) struct Restarts {
    waiting: Vec<Ticket>,
    /// `Restarted` is to be proposed.
    is_due: bool,
    /// When a restart was last asked for.
    asked: Micros,
}

impl Restarts {
    pub(in crate::core) fn ask(&mut self, ticket: Ticket, now: Micros) {
        self.waiting.push(ticket);
        self.is_due = true;
        self.asked = now;
    }

    pub(in crate::core) fn are_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The log has yet to take the restart.
    pub(in crate::core) fn are_due(&self) -> bool {
        self.is_due
    }

    /// When a restart that is due was asked for.
    pub(in crate::core) fn due_since(&self) -> Option<Micros> {
        self.is_due.then_some(self.asked)
    }

    /// The session is empty.
    pub(in crate::core) fn applied(&mut self) {
        self.is_due = false;
    }

    /// Answers all requests alike. None of them has an effect any more.
    pub(in crate::core) fn settle(&mut self, reply: &ReplicaReply, step: &mut Step) {
        self.is_due = false;
        for ticket in std::mem::take(&mut self.waiting) {
            step.answer(ticket, reply.clone());
        }
    }
}
