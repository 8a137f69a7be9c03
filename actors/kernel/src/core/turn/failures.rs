//! Failed cells stop the cells that were sent with them, also those that reach this replica only after the failure.

use std::collections::VecDeque;

use nbos_protocol::internal::{QueueMeta, is_failure};
use nbos_protocol::{Epoch, JupyterMessage};

use super::Queued;
use crate::state::KernelState;

/// A gateway names only a cell whose reply it has yet to get, so a queue's length is enough.
const REMEMBERED: usize = super::MAX_QUEUED_CELLS;

#[derive(Default)]
pub(in crate::core) struct Failures {
    /// The last cells that were refused or aborted. The log does not have them.
    unstarted: VecDeque<String>,
    /// The last epoch whose executor was lost in a cell, and the Jupyter session of that cell.
    cut: Option<(Epoch, String)>,
}

impl Failures {
    pub(in crate::core) fn note_unstarted(&mut self, msg_id: &str) {
        self.unstarted.truncate(REMEMBERED);
        self.unstarted.push_front(msg_id.to_owned());
    }

    /// A client has sent the cell once more, and it has its turn.
    pub(in crate::core) fn forget(&mut self, msg_id: &str) {
        self.unstarted.retain(|failed| failed != msg_id);
    }

    pub(in crate::core) fn note_cut(&mut self, epoch: Epoch, reply: &JupyterMessage) {
        self.cut = Some((epoch, reply.parent_fields().session));
    }

    /// Whether the next cell was sent before the failure of a cell that stood before it.
    pub(in crate::core) fn stop(&self, next: &Queued, state: &KernelState) -> bool {
        let (place, outcomes) = (QueueMeta::of(&next.meta), state.outcomes());
        let has_failed = |msg_id: &String| match outcomes.seq_of(msg_id) {
            Some(seq) => outcomes.get(seq).is_some_and(|outcome| is_failure(&outcome.reply)),
            None => self.unstarted.contains(msg_id),
        };
        // The gateway of another client may not know the cell that was cut.
        let stood_behind = |(epoch, session): &(Epoch, String)| {
            place.queued_in == Some(*epoch) && next.message.header_fields().is_some_and(|it| it.session != *session)
        };
        let has_run =
            || outcomes.seq_of(&next.msg_id).is_some() || state.suspended().is_some_and(|it| it.msg_id == next.msg_id);
        let is_stopped = place.is_stopped || place.after.iter().any(has_failed) || self.cut.iter().any(stood_behind);
        is_stopped && !has_run()
    }
}
