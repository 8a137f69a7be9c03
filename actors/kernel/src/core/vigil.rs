//! A standby's side of invariant 3: how long it waits for the silent executor of a running cell.
//!
//! An executor that is known to have ended is replaced at once. Any other one may still run the cell until its permit is over, and is given
//! the permit's patience to come back. The user can end that wait, but not the permit.

use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{Refusal, ReplicaRequest};

use super::role::Acting;
use super::turn::Cell;
use super::{Action, Core, Liveness, Micros, micros};
use crate::state::{AbortReason, Command, Granted, PermitId};

/// Clocks of two hosts differ in their rates by less than one part in so many.
const DRIFT_PART: Micros = 16;

/// This replica's knowledge of the running cell's executor.
#[derive(Default)]
pub(super) struct Vigil {
    permit: Option<PermitId>,
    /// When this replica learned of that permit, and what it thought of the executor's host then.
    since: Micros,
    seen_then: Option<Liveness>,
    /// The executor's process has ended.
    is_gone: bool,
    /// The user has interrupted the cell while its host was silent.
    is_interrupted: bool,
    /// When this replica last lacked a majority. The executor may have been cut off with it, and gets a moment to renew its permit.
    alone_at: Micros,
}

impl Core {
    /// Keeps track of the permit in the log and of its holder.
    pub(super) fn keep_vigil(&mut self) {
        let (state, now) = (self.log.state(), self.step.now);
        let (Some((id, _)), Some(executor), false) = (state.permit(), state.executor(), self.is_executor()) else {
            self.vigil = Vigil::default();
            return;
        };
        let seen = self
            .members
            .executor_host(state)
            .map(|host| self.members.liveness(host));
        let is_same_run = |known: PermitId| (known.epoch, known.seq) == (id.epoch, id.seq);
        if !self.vigil.permit.is_some_and(is_same_run) {
            self.vigil = Vigil::default();
        }
        if self.vigil.permit.replace(id) != Some(id) {
            (self.vigil.since, self.vigil.seen_then) = (now, seen);
        }
        self.vigil.is_gone |= match seen {
            _ if executor.replica == self.members.me().replica => true,
            Some(Liveness::Ended { incarnation }) => incarnation == executor.incarnation,
            // Another process of that host is the later one, unless this replica's view is older than the permit.
            Some(Liveness::Up { incarnation }) if incarnation != executor.incarnation => {
                seen != self.vigil.seen_then
                    || now > self.vigil.since + micros(self.timing.silence() + self.timing.pause())
            }
            Some(Liveness::Up { .. } | Liveness::Suspected | Liveness::Down) | None => false,
        };
        if !self.members.quorum_is_up() {
            self.vigil.alone_at = now;
        }
        if let Acting::There(host) = self.acting() {
            // The executor is back in time.
            self.log.withdraw_revocation();
            if std::mem::take(&mut self.vigil.is_interrupted) {
                let request = Box::new(ReplicaRequest::Interrupt);
                self.step.push(Action::Forward { host, request });
            }
        }
    }

    /// Why the running cell can be cut now. If its permit has to be revoked first, that is proposed when the time has come.
    pub(super) fn reason_to_cut(&mut self) -> Option<AbortReason> {
        let (id, granted) = self.log.state().permit()?;
        let me = self.members.me();
        if !self.vigil.is_gone && !granted.is_revoked {
            if self.step.now >= self.waits_until(granted) && self.members.quorum_is_up() {
                self.propose(Command::PermitRevoked(id));
            }
            return None;
        }
        Some(match self.log.state().executor() {
            _ if granted.is_stopping => AbortReason::Stopped,
            Some(it) if (it.replica, it.incarnation) == (me.replica, me.incarnation) => AbortReason::ReplicaRestarted,
            _ if self.vigil.is_gone => AbortReason::ExecutorLost,
            _ => AbortReason::Silent,
        })
    }

    /// This replica is the one to step in for the executor of a running cell.
    pub(super) fn awaits_executor(&self) -> bool {
        self.log.state().running().is_some() && self.acting() == Acting::Vacant && !self.still_sleeps()
    }

    /// The user interrupts the cell. False when its executor is not being waited for.
    pub(super) fn ends_vigil(&mut self) -> bool {
        let waits = self.awaits_executor();
        self.vigil.is_interrupted |= waits;
        waits
    }

    /// The user does not want the cell that this replica cuts to go on.
    pub(super) fn vigil_was_ended(&self) -> bool {
        self.vigil.is_interrupted || self.restarts.are_waiting() || self.turn.cell().is_some_and(Cell::is_abandoned)
    }

    /// The notice that gateways give the user while a cell that has run for a while is waited for.
    pub(super) fn tell_vigil(&self) -> Option<Refusal> {
        let state = self.log.state();
        let (_, granted) = state.permit().filter(|(id, _)| id.number > 0 && !self.vigil.is_gone)?;
        let left = self
            .waits_until(granted)
            .saturating_sub(self.step.now)
            .div_ceil(1_000_000);
        let host = self
            .members
            .executor_host(state)
            .map_or("a former host", |host| host.as_str());
        let text = if self.vigil_was_ended() {
            format!("the cell ends in {left} s, when it is certain that {host} has stopped it")
        } else {
            format!(
                "{host} runs this cell and does not answer. nbos waits {left} s more, and the cell goes on if {host} comes back. \
                 Interrupt ends the wait and the cell"
            )
        };
        // Without a majority the wait has no end of its own.
        (left > 0 && self.members.quorum_is_up()).then(|| ErrorCode::HostSilent.refusal(text))
    }

    fn waits_until(&self, granted: Granted) -> Micros {
        let (lasts, pause) = (micros(granted.terms.lasts), micros(self.timing.pause()));
        // The first permit is short, so the pause covers its drift.
        let drift = if granted.number > 0 { lasts / DRIFT_PART } else { 0 };
        let is_over = self.vigil.since + lasts + drift + pause;
        if self.vigil_was_ended() || granted.terms.patience.is_zero() {
            return is_over;
        }
        let patience = self.vigil.since + micros(granted.terms.patience);
        is_over.max(patience).max(self.vigil.alone_at + lasts)
    }
}
