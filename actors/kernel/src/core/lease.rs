//! The executor's side of invariant 3: a cell's code runs only while a lease from the log lasts.
//!
//! The guard stops the cell's processes when the lease is over, and the next lease lets them go on. So an executor in doubt waits, and
//! only the log ends its cell. A kernel with one replica has no successor to fear, and needs no lease.

use std::time::Duration;

use nbos_mesh::{Permit, Timing};
use nbos_protocol::internal::ErrorCode;

use super::turn::{Cell, Phase};
use super::{Clients, Facts, Members, Micros, Step, Stopping, Turn, micros};
use crate::state::{Applied, Command, Granted, PermitId, PermitRenewed};

/// A shorter pause is not worth a line in the cell's output.
const TELL_AFTER_US: Micros = 2_000_000;

/// The lease of the cell at hand, by this replica's clock.
#[derive(Default)]
pub(super) struct ExecutionLease {
    timing: Timing,
    msg_id: String,
    /// When the cell's start was first proposed.
    began: Micros,
    until: Micros,
    renew_at: Micros,
    /// When the renewal that is on its way was asked for.
    asked_at: Option<Micros>,
    /// The user was told that the cell is paused.
    told: bool,
}

impl ExecutionLease {
    pub(super) fn new(timing: Timing) -> Self {
        Self {
            timing,
            ..Self::default()
        }
    }

    pub(super) fn until(&self) -> Micros {
        self.until
    }

    /// The longest wait of the other replicas for a silent executor.
    pub(super) fn grace_period(&self) -> Micros {
        micros(self.timing.patience())
    }

    pub(super) fn has_told_pause(&self) -> bool {
        self.told
    }

    /// The start of this cell is proposed. An earlier proposal of the same start may be the one that the log takes, so that one counts.
    pub(super) fn begin(&mut self, msg_id: &str, now: Micros) {
        if self.msg_id != msg_id {
            msg_id.clone_into(&mut self.msg_id);
            self.began = now;
        }
        (self.asked_at, self.told) = (None, false);
        self.count(self.began, Permit::FIRST);
    }

    fn count(&mut self, from: Micros, terms: Permit) {
        self.until = from + micros(terms.lasts);
        self.renew_at = from + micros(terms.renew_after());
    }

    /// The code of the cell at hand may begin.
    pub(super) fn is_valid(&self, members: &Members, now: Micros) -> bool {
        members.is_alone() || now < self.until
    }

    /// The running cell's processes are stopped.
    pub(super) fn is_paused(&self, members: &Members, turn: &Turn, now: Micros) -> bool {
        turn.is_running() && !self.is_valid(members, now)
    }

    /// The log has taken this replica's request for a lease, or has refused it.
    pub(super) fn renewal_applied(&mut self, renewal: &PermitRenewed, applied: Applied) {
        if let (Some(asked_at), Applied::Renewed) = (self.asked_at.take(), applied) {
            self.count(asked_at, renewal.terms);
        }
    }

    pub(super) fn attend_pause(&mut self, members: &Members, turn: &mut Turn, clients: &mut Clients, step: &mut Step) {
        let (now, is_paused) = (step.now, self.is_paused(members, turn, step.now));
        if let Some(cell) = turn.cell_mut().filter(|_| is_paused) {
            // A stopped process misses no deadline.
            cell.hear(now);
        }
        // A node that has stood still asks for its lease only now, and gets it at once.
        let since = self.until.max(self.asked_at.unwrap_or(now));
        let code = ErrorCode::HostSilent;
        if is_paused && !self.told && step.reached(since + TELL_AFTER_US) && !step.stood_still() {
            self.told = true;
            let host = members.host();
            let text = format!(
                "[{code}] the cell is paused, because {host} cannot reach most of this kernel's hosts. It goes on when they answer. \
                 Interrupt ends the cell, and its changes are lost\n"
            );
            clients.tell(&text, turn, step);
        } else if !is_paused && self.told && turn.cell().is_some_and(Cell::is_running) {
            self.told = false;
            let text = format!("[{code}] the hosts answer again, and the cell goes on\n");
            clients.tell(&text, turn, step);
        }
    }

    /// The command that asks for the next lease, when that is due.
    pub(super) fn renew(
        &mut self,
        after: PermitId,
        granted: Granted,
        facts: Facts<'_>,
        stopping: &Stopping,
        step: &mut Step,
    ) -> Option<Command> {
        step.wake_at(self.until);
        let is_at_stake = match facts.turn.phase()? {
            // A cell that waits for its process has done no work yet.
            Phase::Ready { .. } => facts.process.is_current(facts.log) && !self.is_valid(facts.members, step.now),
            _ => !facts.members.is_alone(),
        };
        let is_stopping = stopping.ends_node();
        let is_due = is_at_stake && step.reached(self.renew_at) || is_stopping != granted.is_stopping;
        if !is_due || self.asked_at.is_some() {
            return None;
        }
        self.asked_at = Some(step.now);
        let age = Duration::from_micros(step.now.saturating_sub(self.began));
        let terms = self.timing.permit(age);
        Some(Command::PermitRenewed(PermitRenewed {
            after,
            terms,
            is_stopping,
        }))
    }
}
