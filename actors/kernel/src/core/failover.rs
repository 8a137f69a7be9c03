//! A standby's side of invariant 3: how long it waits for the silent executor of a running cell.
//!
//! An executor that is known to have ended is replaced at once. Any other one may still run the cell until its lease is over, and is given
//! the lease's grace period to come back. The user can end that wait, but not the lease.

use nbos_mesh::Timing;
use nbos_protocol::internal::{ErrorCode, KernelReply, KernelRequest};

use super::role::Acting;
use super::turn::Cell;
use super::{Action, Facts, Liveness, Log, Members, Micros, Restarts, Step, Turn, micros};
use crate::state::{AbortReason, Command, Granted, PermitId};

/// Clocks of two hosts differ in their rates by less than one part in so many.
const DRIFT_PART: Micros = 16;

/// This replica's knowledge of the running cell's executor.
#[derive(Default)]
pub(super) struct FailoverTimer {
    timing: Timing,
    permit: Option<PermitId>,
    /// When this replica learned of that lease, and what it thought of the executor's host then.
    since: Micros,
    seen_then: Option<Liveness>,
    /// The executor's process has ended.
    is_gone: bool,
    /// The user has interrupted the cell while its host was silent.
    is_interrupted: bool,
    /// When this replica last lacked a majority. The executor may have been cut off with it, and gets a moment to renew its lease.
    alone_at: Micros,
}

impl FailoverTimer {
    pub(super) fn new(timing: Timing) -> Self {
        Self {
            timing,
            ..Self::default()
        }
    }

    /// The user ends the wait.
    pub(super) fn interrupt(&mut self) {
        self.is_interrupted = true;
    }

    /// Keeps track of the lease in the log and of its holder.
    pub(super) fn advance(&mut self, log: &mut Log, members: &Members, step: &mut Step) {
        let (state, now) = (log.state(), step.now);
        let (Some((id, _)), Some(executor), false) = (state.permit(), state.executor(), log.is_executor()) else {
            *self = Self::new(self.timing);
            return;
        };
        let seen = members.executor_host(state).map(|host| members.liveness(host));
        let is_same_run = |known: PermitId| (known.epoch, known.seq) == (id.epoch, id.seq);
        if !self.permit.is_some_and(is_same_run) {
            *self = Self::new(self.timing);
        }
        if self.permit.replace(id) != Some(id) {
            (self.since, self.seen_then) = (now, seen);
        }
        self.is_gone |= match seen {
            _ if executor.replica == members.me().replica => true,
            Some(Liveness::Ended { incarnation }) => incarnation == executor.incarnation,
            // Another process of that host is the later one, unless this replica's view is older than the lease.
            Some(Liveness::Up { incarnation }) if incarnation != executor.incarnation => {
                seen != self.seen_then
                    || step.reached(self.since + micros(self.timing.silence() + self.timing.pause()) + 1)
            }
            Some(Liveness::Up { .. } | Liveness::Suspected | Liveness::Down) | None => false,
        };
        if !members.quorum_is_up() {
            self.alone_at = now;
            step.watch();
        }
        if let Acting::There(host) = members.acting(log.state()) {
            // The executor is back in time.
            log.withdraw_revocation();
            if std::mem::take(&mut self.is_interrupted) {
                let request = Box::new(KernelRequest::Interrupt);
                step.push(Action::Forward { host, request });
            }
        }
    }

    /// Why the running cell can be cut now. If its lease has to be revoked first, that is proposed when the time has come.
    pub(super) fn reason_to_cut(
        &mut self,
        log: &mut Log,
        members: &Members,
        turn: &Turn,
        restarts: &Restarts,
        step: &mut Step,
    ) -> Option<AbortReason> {
        let (id, granted) = log.state().permit()?;
        let me = members.me();
        if !self.is_gone && !granted.is_revoked {
            if step.reached(self.waits_until(granted, turn, restarts)) && members.quorum_is_up() {
                log.propose(Command::PermitRevoked(id), step);
            }
            return None;
        }
        Some(match log.state().executor() {
            _ if granted.is_stopping => AbortReason::Stopped,
            Some(it) if (it.replica, it.incarnation) == (me.replica, me.incarnation) => AbortReason::ReplicaRestarted,
            _ if self.is_gone => AbortReason::ExecutorLost,
            _ => AbortReason::Silent,
        })
    }

    /// The user does not want the cell that this replica cuts to go on.
    pub(super) fn is_cancelled(&self, turn: &Turn, restarts: &Restarts) -> bool {
        self.is_interrupted || restarts.are_waiting() || turn.cell().is_some_and(Cell::is_abandoned)
    }

    /// The notice that gateways give the user while a cell that has run for a while is waited for.
    pub(super) fn notice(&self, facts: Facts<'_>, restarts: &Restarts) -> Option<KernelReply> {
        let state = facts.log.state();
        let (_, granted) = state.permit().filter(|(id, _)| id.number > 0 && !self.is_gone)?;
        let left = self
            .waits_until(granted, facts.turn, restarts)
            .saturating_sub(facts.now)
            .div_ceil(1_000_000);
        let host = facts
            .members
            .executor_host(state)
            .map_or("a former host", |host| host.as_str());
        let code = ErrorCode::HostSilent;
        let reply = if self.is_cancelled(facts.turn, restarts) {
            let text = format!("the cell ends in {left} s, when it is certain that {host} has stopped it");
            KernelReply::CellEnding(code.error(text))
        } else {
            KernelReply::Refused(code.error(format!(
                "{host} runs this cell and does not answer. nbos waits {left} s more, and the cell goes on if {host} comes back. \
                 Interrupt ends the wait and the cell"
            )))
        };
        // Without a majority the wait has no end of its own.
        (left > 0 && facts.members.quorum_is_up()).then_some(reply)
    }

    fn waits_until(&self, granted: Granted, turn: &Turn, restarts: &Restarts) -> Micros {
        let (lasts, pause) = (micros(granted.terms.lasts), micros(self.timing.pause()));
        // The first lease is short, so the pause covers its drift.
        let drift = if granted.number > 0 { lasts / DRIFT_PART } else { 0 };
        let is_over = self.since + lasts + drift + pause;
        if self.is_cancelled(turn, restarts) || granted.terms.patience.is_zero() {
            return is_over;
        }
        let patience = self.since + micros(granted.terms.patience);
        is_over.max(patience).max(self.alone_at + lasts)
    }
}
