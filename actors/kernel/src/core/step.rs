//! One step of the state machine: when it happens, and what comes of it.
//!
//! A part names its deadline where it waits for it, with [`Step::reached`] or [`Step::wake_at`]. Every tick asks all
//! parts anew, so no deadline has to be cancelled.

use nbos_protocol::internal::KernelReply;

use super::{Action, Micros, Ticket};

/// A part sees the change of a later part only in the next step. So each change is followed by a few ticks.
const FOLLOW_UPS: u8 = 2;
const FOLLOW_UP_US: Micros = 20_000;
const WATCH_US: Micros = 250_000;
/// After a longer pause between the ticks of [`Step::watch`], this host itself stood still.
const STANDSTILL_US: Micros = 1_000_000;

/// Every owner of a part of the core gets it from its caller, so that none needs a clock.
#[derive(Debug, Default)]
pub(super) struct Step {
    /// Never falls from one step to the next.
    pub(super) now: Micros,
    actions: Vec<Action>,
    /// The earliest deadline that a part has named since the last tick.
    deadline: Option<Micros>,
    ticked: Micros,
    /// The time of the next tick that follows a change, and the number of such ticks that are left.
    follow_up: (Micros, u8),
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

    /// Whether this time has come. If not, it is a deadline.
    pub(super) fn reached(&mut self, time: Micros) -> bool {
        self.wake_at(time);
        self.now >= time
    }

    pub(super) fn wake_at(&mut self, time: Micros) {
        if time > self.now && time < self.deadline.unwrap_or(Micros::MAX) {
            self.deadline = Some(time);
        }
    }

    /// The caller measures for how long something lasts, and needs regular ticks for that.
    pub(super) fn watch(&mut self) {
        self.wake_at(self.now + WATCH_US);
    }

    pub(super) fn stood_still(&self) -> bool {
        self.now > self.ticked + STANDSTILL_US
    }

    pub(super) fn has_deadline(&self) -> bool {
        self.deadline.is_some()
    }

    pub(super) fn next_tick(&self) -> Option<Micros> {
        let (at, left) = self.follow_up;
        self.deadline.into_iter().chain((left > 0).then_some(at)).min()
    }

    /// No change waits for its ticks.
    #[cfg(test)]
    pub(super) fn is_settled(&self) -> bool {
        self.follow_up.1 == 0 && self.actions.is_empty()
    }

    pub(super) fn note_change(&mut self) {
        let (at, left) = self.follow_up;
        self.follow_up = (if left > 0 { at } else { self.now + FOLLOW_UP_US }, FOLLOW_UPS);
    }

    pub(super) fn tick(&mut self) {
        self.ticked = self.now;
        self.follow_up = (self.now + FOLLOW_UP_US, self.follow_up.1.saturating_sub(1));
        if self.deadline.take().is_some_and(|at| at <= self.now) {
            self.note_change();
        }
    }

    pub(super) fn push(&mut self, action: Action) {
        self.actions.push(action);
    }

    /// The commands that `act` gives to a process are for the spare one.
    pub(super) fn for_spare(&mut self, act: impl FnOnce(&mut Self)) {
        let before = self.actions.len();
        act(self);
        for action in self.actions.split_off(before) {
            self.actions.push(match action {
                Action::Child(command) => Action::Spare(command),
                other => other,
            });
        }
    }

    pub(super) fn answer(&mut self, ticket: Ticket, reply: KernelReply) {
        self.push(Action::Answer { ticket, reply });
    }

    pub(super) fn extend(&mut self, actions: impl IntoIterator<Item = Action>) {
        self.actions.extend(actions);
    }
}
