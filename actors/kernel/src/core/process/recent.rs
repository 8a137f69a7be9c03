//! The last changes of the session, kept for a child that is behind.

use std::collections::VecDeque;
use std::sync::Arc;

use nbos_protocol::Version;

use super::batch::join;
use super::child::Held;
use crate::state::{Command, Delta};

/// Beyond this the child is rebuilt from the manifest instead.
const RECENT_BYTES: u64 = 64 << 20;

#[derive(Default)]
pub(super) struct Recent {
    changes: VecDeque<Change>,
    bytes: u64,
}

struct Change {
    upto: Held,
    command: Arc<Command>,
}

impl Recent {
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Keeps the change that led to this state, and drops those that are not needed any more or take too much room.
    pub(super) fn push(&mut self, upto: Held, command: &Arc<Command>, is_past: impl Fn(Version) -> bool) {
        let command = Arc::clone(command);
        let change = Change { upto, command };
        self.bytes += change.size();
        self.changes.push_back(change);
        let has_to_go = |bytes: u64, oldest: &Change| bytes > RECENT_BYTES || is_past(oldest.upto.version);
        while self.changes.front().is_some_and(|oldest| has_to_go(self.bytes, oldest)) {
            if let Some(dropped) = self.changes.pop_front() {
                self.bytes -= dropped.size();
            }
        }
    }

    /// The change that led to this version, together with those behind it that can be applied in one go.
    pub(super) fn batch_from(&self, version: Version) -> Option<(Held, Delta)> {
        let mut changes = self.changes.iter().skip_while(|change| change.upto.version != version);
        let first = changes.next()?;
        let (mut upto, mut batch) = (first.upto, delta_of(&first.command)?.clone());
        for change in changes {
            if !delta_of(&change.command).is_some_and(|next| join(&mut batch, next)) {
                break;
            }
            upto = change.upto;
        }
        Some((upto, batch))
    }
}

impl Change {
    fn size(&self) -> u64 {
        let groups = delta_of(&self.command).map_or(&[][..], |delta| &delta.groups);
        groups.iter().map(|group| group.inline.len() as u64).sum()
    }
}

/// What a command changed in the session's variables.
pub(in crate::core) fn delta_of(command: &Command) -> Option<&Delta> {
    match command {
        Command::CellFinished(finished) => Some(&finished.delta),
        Command::StateScrubbed(scrubbed) => Some(&scrubbed.delta),
        Command::Seeded(seeded) => Some(&seeded.delta),
        Command::CellStarted(_)
        | Command::CellAborted(_)
        | Command::CellSuspended(_)
        | Command::ResumeRefused(_)
        | Command::PermitRenewed(_)
        | Command::PermitRevoked(_)
        | Command::LossTold(_)
        | Command::GapsTold(_)
        | Command::HistoryTrimmed(_)
        | Command::ExecutorChanged(_)
        | Command::Restarted(_) => None,
    }
}
