//! The session as the log has it, and what this replica wants the log to take.
//!
//! One command is under way at a time, so that commands reach the log in the order in which they were decided. A proposal whose fate is
//! unknown is made again: a command that is in the log twice does no harm, since the session takes the first.

use std::collections::VecDeque;
use std::sync::Arc;

use nbos_protocol::CellSeq;

use super::{Action, Micros, ProposalId, Step};
use crate::state::{Applied, CellAborted, Command, Executor, KernelState, Record};

/// A proposal whose fate is unknown is made again after this pause.
const PROPOSAL_PAUSE_US: Micros = 30_000;

pub(super) struct Log {
    /// This replica.
    me: Executor,
    state: KernelState,
    under_way: Option<Proposal>,
    /// Commands to be proposed after the one under way, in this order.
    waiting: VecDeque<Command>,
    /// Proposals so far.
    proposals: u64,
}

/// A command on its way to the log.
struct Proposal {
    id: ProposalId,
    command: Arc<Command>,
    /// When it was first made.
    since: Micros,
    /// Set when its fate is unknown: propose again then.
    again_at: Option<Micros>,
}

/// What a committed command did.
pub(super) struct Change {
    pub(super) applied: Applied,
    /// This replica had proposed the command, and waited for it.
    pub(super) is_ours: bool,
}

impl Log {
    pub(super) fn new(me: Executor) -> Self {
        Self {
            me,
            state: KernelState::default(),
            under_way: None,
            waiting: VecDeque::new(),
            proposals: 0,
        }
    }

    /// The session after the last command that this replica has applied.
    pub(super) fn state(&self) -> &KernelState {
        &self.state
    }

    /// The log says that this replica runs the kernel's cells.
    pub(super) fn is_executor(&self) -> bool {
        self.state.executor() == Some(self.me)
    }

    /// The log starts from a snapshot. The command under way may be in it, and would never be seen: it is proposed again.
    pub(super) fn restore(&mut self, state: KernelState) {
        self.state = state;
        if let Some(proposal) = &mut self.under_way {
            proposal.again_at = Some(0);
        }
    }

    /// The next committed command.
    pub(super) fn apply(&mut self, command: &Arc<Command>) -> Change {
        let applied = self.state.apply(command);
        let is_ours = self
            .under_way
            .take_if(|proposal| proposal.command == *command)
            .is_some();
        Change { applied, is_ours }
    }

    pub(super) fn propose(&mut self, command: Command, step: &mut Step) {
        self.waiting.push_back(command);
        self.propose_next(step);
    }

    /// Proposes what waits, or again what has failed.
    pub(super) fn advance(&mut self, step: &mut Step) {
        self.propose_next(step);
        let due = |proposal: &&mut Proposal| proposal.again_at.is_some_and(|at| step.reached(at));
        if let Some(proposal) = self.under_way.as_mut().filter(due) {
            self.proposals += 1;
            proposal.id = ProposalId(self.proposals);
            proposal.again_at = None;
            step.push(proposal.action());
        }
    }

    /// The fate of a proposal is unknown.
    pub(super) fn proposal_failed(&mut self, id: ProposalId, now: Micros) {
        if let Some(proposal) = self.under_way.as_mut().filter(|proposal| proposal.id == id) {
            proposal.again_at = Some(now + PROPOSAL_PAUSE_US);
        }
    }

    /// A command is on its way to the log.
    pub(super) fn is_proposing(&self) -> bool {
        self.under_way.is_some()
    }

    /// Nothing is on its way, and nothing waits for that.
    pub(super) fn is_quiet(&self) -> bool {
        self.under_way.is_none() && self.waiting.is_empty()
    }

    /// For how long the log has not taken what this replica proposed.
    pub(super) fn silent_us(&self, now: Micros) -> Micros {
        let since = self.under_way.as_ref().map(|proposal| proposal.since);
        since.map_or(0, |since| now.saturating_sub(since))
    }

    pub(super) fn is_silent_for(&self, time: Micros, step: &mut Step) -> bool {
        self.under_way.as_ref().is_some_and(|it| step.reached(it.since + time))
    }

    /// `Restarted` is on its way: it may reach the log.
    pub(super) fn is_restarting(&self) -> bool {
        let proposed = self.under_way.as_ref().map(|proposal| &*proposal.command);
        matches!(proposed, Some(Command::Restarted(_)))
    }

    /// The commands that this replica has decided on and the log has yet to take, in their order.
    pub(super) fn proposed(&self) -> impl Iterator<Item = &Command> {
        let under_way = self.under_way.iter().map(|proposal| &*proposal.command);
        under_way.chain(&self.waiting)
    }

    /// The end that this replica has proposed for a cell that was cut here.
    pub(super) fn proposed_cut(&self, seq: CellSeq) -> Option<&CellAborted> {
        self.proposed().find_map(|command| match command {
            Command::CellAborted(aborted) if aborted.seq == seq => Some(aborted),
            _ => None,
        })
    }

    /// The cell was given up: its start is not proposed again. What was proposed may still reach the log.
    pub(super) fn withdraw_start(&mut self, msg_id: &str) {
        let starts = |command: &Command| matches!(command, Command::CellStarted(started) if started.msg_id == msg_id);
        self.under_way.take_if(|proposal| starts(&proposal.command));
        self.waiting.retain(|command| !starts(command));
    }

    /// The executor answers again: the revocation of its permit is not proposed again. What was proposed may still reach the log.
    pub(super) fn withdraw_revocation(&mut self) {
        self.under_way
            .take_if(|proposal| matches!(*proposal.command, Command::PermitRevoked(_)));
    }

    /// What waits to be proposed is void: it was decided in a role that this replica no longer has.
    pub(super) fn drop_waiting(&mut self) {
        self.waiting.clear();
    }

    fn propose_next(&mut self, step: &mut Step) {
        if self.under_way.is_some() {
            return;
        }
        if let Some(command) = self.waiting.pop_front() {
            self.proposals += 1;
            let proposal = Proposal {
                id: ProposalId(self.proposals),
                command: Arc::new(command),
                since: step.now,
                again_at: None,
            };
            step.push(proposal.action());
            self.under_way = Some(proposal);
        }
    }

    /// The newest record of the running cell, once the log has taken what this replica has proposed.
    pub(super) fn newest_record<R: Record>(&self, msg_id: fn(&R) -> &str) -> Option<R> {
        let proposed = self.proposed().filter_map(|command| match command {
            Command::StateScrubbed(find) if self.is_executor() => R::among(&find.delta.groups),
            _ => None,
        });
        let running = self.state().running()?;
        let newest = proposed.last().or_else(|| R::of(self.state()));
        newest.filter(|record| msg_id(record) == running.msg_id)
    }
}

impl Proposal {
    fn action(&self) -> Action {
        Action::Propose {
            id: self.id,
            command: Arc::clone(&self.command),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::ExecutorChanged;
    use nbos_protocol::Epoch;

    const ME: Executor = Executor {
        replica: 1,
        incarnation: 1,
        life: 1,
    };

    fn takes_role(epoch: u64) -> Command {
        Command::ExecutorChanged(ExecutorChanged {
            epoch: Epoch(epoch),
            executor: ME,
            cell: None,
        })
    }

    fn proposed(step: &mut Step) -> Vec<(ProposalId, Arc<Command>)> {
        let actions = step.end().into_iter().map(|action| match action {
            Action::Propose { id, command } => (id, command),
            other => panic!("{other:?} is no proposal"),
        });
        actions.collect()
    }

    #[test]
    fn commands_reach_the_log_one_after_the_other() {
        let (mut log, mut step) = (Log::new(ME), Step::default());
        log.propose(takes_role(1), &mut step);
        log.propose(takes_role(2), &mut step);
        let first = proposed(&mut step);
        assert_eq!(first.len(), 1);
        assert!(log.apply(&first[0].1).is_ours);
        assert!(!log.apply(&first[0].1).is_ours, "it came twice");
        log.advance(&mut step);
        let second = proposed(&mut step);
        assert_eq!(*second[0].1, takes_role(2));
        assert!(log.is_executor());
        assert_eq!(log.state().epoch(), Epoch(1));
    }

    #[test]
    fn a_proposal_that_failed_is_made_again_after_a_pause() {
        let (mut log, mut step) = (Log::new(ME), Step::default());
        log.propose(takes_role(1), &mut step);
        let (id, command) = proposed(&mut step).remove(0);
        log.proposal_failed(id, step.now);
        log.advance(&mut step);
        assert!(proposed(&mut step).is_empty(), "not at once");
        step.begin(PROPOSAL_PAUSE_US);
        log.advance(&mut step);
        let (again, same) = proposed(&mut step).remove(0);
        assert!(again != id && same == command);
        log.proposal_failed(id, step.now);
        step.begin(1_000_000);
        log.advance(&mut step);
        assert!(
            proposed(&mut step).is_empty(),
            "the failure of the first proposal is old news"
        );
        assert_eq!(log.silent_us(step.now), 1_000_000);
    }
}
