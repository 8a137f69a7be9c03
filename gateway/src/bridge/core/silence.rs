//! Clients wait longer than their patience while a cell of theirs can still go on, and they are told why.

use nbos_mesh::NodeName;
use nbos_protocol::Epoch;
use nbos_protocol::internal::{ErrorCode, KernelReply};

use super::Core;
use crate::bridge::event::{Action, Millis, Notice};

/// A shorter silence is not worth a line in the cell's output.
const TELL_AFTER: Millis = 1_500;

#[derive(Debug, Default)]
pub(super) struct Silence {
    /// When a standby first said that it waits for the executor, and the executor's epoch.
    since: Option<(Millis, Epoch)>,
    /// The wait of which clients have read last. Each is told once, although its seconds count down.
    told: Option<Wait>,
    /// When most hosts of the kernel were last seen up.
    quorum_at: Millis,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    ForExecutor,
    ForEndOfCell,
}

impl Core {
    /// A standby has refused a subscription. It may be waiting for the silent host of the running cell, and that wait has an end.
    pub(super) fn standby_says(&mut self, now: Millis, reply: &KernelReply, actions: &mut Vec<Action>) {
        let (wait, notice) = match reply {
            KernelReply::Refused(notice) if notice.code == ErrorCode::HostSilent => (Wait::ForExecutor, notice),
            KernelReply::CellEnding(notice) => (Wait::ForEndOfCell, notice),
            _ => return,
        };
        self.pending.excuse_all(now);
        let epoch = self.stream.newest_epoch();
        let (since, _) = *self.silence.since.get_or_insert((now, epoch));
        if now >= since + TELL_AFTER && self.silence.told.replace(wait) != Some(wait) {
            self.tell(&format!("[{}] {}\n", notice.code, notice.message), actions);
        }
    }

    /// An executor answers. If it is another one, the cell's error says the rest.
    pub(super) fn silence_ends(&mut self, host: &NodeName, epoch: Epoch, actions: &mut Vec<Action>) {
        let is_back = self.silence.since.take().is_some_and(|(_, silent)| silent == epoch);
        if self.silence.told.take().is_some() && is_back {
            self.tell(&format!("[{}] {host} answers again\n", ErrorCode::HostSilent), actions);
        }
    }

    /// The executor is at work on what it took, so its clients wait with reason. While most hosts of the kernel are away and nothing can be
    /// committed, that holds only for a cell that has begun and those behind it. What another node's replica has begun may run on: that node
    /// may reach hosts that this one does not.
    pub(super) fn excuse_executor(&mut self, now: Millis) {
        if self.route.may_have_quorum() {
            self.silence.quorum_at = now;
        }
        let Some(executor) = &self.at_work else { return };
        let is_paused = self.pending.has_begun() && now < self.silence.quorum_at + self.limits.silence;
        let (all, elsewhere) = (self.route.may_have_quorum() || is_paused, *executor != self.gateway);
        self.pending
            .at_work(now, executor, |request| all || elsewhere && request.begun);
    }

    fn tell(&self, line: &str, actions: &mut Vec<Action>) {
        let parent = self.pending.first_cell().unwrap_or(&self.last_parent);
        actions.extend(self.clients.ids().into_iter().map(|client| Action::Notice {
            client,
            parent: parent.clone(),
            notice: Notice::Silence(line.to_owned()),
        }));
    }
}
