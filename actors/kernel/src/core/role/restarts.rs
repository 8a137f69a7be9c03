//! Requests for an empty session, by the kernel's users or by its own code.

use nbos_protocol::internal::KernelReply;

use crate::core::{Micros, Step, Ticket};

/// A restart is on its way, or a new process after it.
#[derive(Default)]
pub(in crate::core) struct Restarts {
    waiting: Vec<Ticket>,
    /// `Restarted` is to be proposed.
    is_due: bool,
    /// When a restart was last asked for.
    asked: Micros,
    own: Option<Own>,
}

/// A restart that the session's code has asked for, as `exit()` does. No client waits for its answer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Own {
    /// The cell that asked ends first, so that its outputs and its reply are kept.
    AfterCell,
    Begun,
}

impl Restarts {
    pub(in crate::core) fn ask(&mut self, ticket: Ticket, now: Micros) {
        self.waiting.push(ticket);
        self.is_due = true;
        self.asked = now;
    }

    /// The process asks for one.
    pub(in crate::core) fn ask_after_cell(&mut self) {
        self.own = Some(Own::AfterCell);
    }

    /// No cell runs. Returns whether a restart has waited for that.
    pub(in crate::core) fn begin_own(&mut self, now: Micros) -> bool {
        let begins = self.own == Some(Own::AfterCell);
        if begins {
            (self.own, self.is_due, self.asked) = (Some(Own::Begun), true, now);
        }
        begins
    }

    /// The log has yet to take the restart that the session's code has asked for.
    pub(in crate::core) fn own_is_due(&self) -> bool {
        self.own == Some(Own::Begun) && self.is_due
    }

    /// Another replica runs the session now, and a late restart would take its newer variables.
    pub(in crate::core) fn forget_own(&mut self) {
        self.own = None;
        self.is_due &= !self.waiting.is_empty();
    }

    pub(in crate::core) fn are_waiting(&self) -> bool {
        !self.waiting.is_empty() || self.own == Some(Own::Begun)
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
        self.own.take_if(|own| *own == Own::AfterCell);
        self.is_due = false;
    }

    /// Answers all requests alike. None of them has an effect any more.
    pub(in crate::core) fn settle(&mut self, reply: &KernelReply, step: &mut Step) {
        self.is_due = false;
        self.own.take_if(|own| *own == Own::Begun);
        for ticket in std::mem::take(&mut self.waiting) {
            step.answer(ticket, reply.clone());
        }
    }
}
