//! What the session has at work beside its cells: threads, tasks and child processes. They live in one Python process and cannot leave it. So
//! the process stays while they work, unless something needs it to go; and the user hears once what ended or stayed behind.

use nbos_mesh::NodeName;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::time::iso8601;
use nbos_protocol::{ReplicaReply, Work, WorkItem};

use crate::core::{Core, Liveness};
use crate::state::{Applied, Executor};

/// More than so many are counted, not named.
const MOST_NAMED: usize = 5;

impl Core {
    /// This replica's process has something that would end with it: variables that cannot leave it, or work in the background.
    pub(in crate::core) fn process_is_kept(&self) -> bool {
        self.pins_here() || self.is_at_work() || self.holds_stale()
    }

    /// This replica's process has something at work beside the cells.
    pub(in crate::core) fn is_at_work(&self) -> bool {
        self.log.state().work().is_some_and(|work| self.is_ours(&work))
    }

    /// Why the session stays where it is as long as only convenience asks for another place.
    pub(in crate::core) fn refuse_to_disturb(&self) -> Option<ReplicaReply> {
        let work = self.log.state().work()?;
        let executor = self.members.executor_host(self.log.state())?;
        let is_there = executor.as_str() == work.host && self.members.is_up(executor);
        is_there.then(|| {
            let message = format!("the session has background work on {executor}: {}", names(&work));
            ReplicaReply::Refused(ErrorCode::WorkLeftBehind.refusal(message))
        })
    }

    /// When a cell begins, the core tells its client what was at work in a process other than the cell's own. The cell's change removes the
    /// record of that work, so that the client hears of it once.
    pub(in crate::core) fn tell_work_left(&mut self) {
        let Some(work) = self.log.state().work().filter(|work| !self.is_ours(work)) else {
            return;
        };
        let host = &work.host;
        let what_became = if self.goes_on(&work) {
            let mut pinned = self.log.state().pinned().iter().filter(|pinned| pinned.home == *host);
            let way_back = pinned.next().map_or_else(
                || format!("`nbos handover` to {host} brings the session back to it"),
                |pinned| format!("a cell that uses `{}` runs there", pinned.name),
            );
            format!("stayed on {host} when the session moved, and goes on there without it; {way_back}")
        } else {
            format!("ended with its Python process on {host}; run its cell again if you need it")
        };
        let seen = iso8601(work.seen.saturating_mul(1_000_000));
        let seen = seen
            .split_once('.')
            .map_or(seen.as_str(), |(seconds, _)| seconds)
            .replace('T', " ");
        let code = ErrorCode::WorkLeftBehind;
        self.tell(&format!(
            "[{code}] background work {what_became}: {} (last seen at work {seen} UTC)\n",
            names(&work)
        ));
    }

    /// Another replica has become the executor by a command with this effect.
    pub(in crate::core) fn note_predecessor(&mut self, before: Option<Executor>, applied: Applied) {
        let host = before.and_then(|before| self.members.host_of(before.replica));
        let works_there = |host: &NodeName| self.log.state().work().is_some_and(|work| work.host == host.as_str());
        if host.is_some_and(works_there) {
            // A process whose cell was cut ends.
            self.predecessor = before.filter(|_| !matches!(applied, Applied::Aborted { .. }));
        }
    }

    /// It is at work in this replica's process.
    fn is_ours(&self, work: &Work) -> bool {
        work.host == self.members.host().as_str() && self.process.pid() == Some(work.pid)
    }

    /// The process in which it was at work is still there: its node has not ended since it gave the executor's role away.
    fn goes_on(&self, work: &Work) -> bool {
        let host = NodeName::from(work.host.as_str());
        self.predecessor.is_some_and(|before| {
            let incarnation = before.incarnation;
            self.members.host_of(before.replica) == Some(&host)
                && self.members.others().any(|other| *other == host)
                && self.members.liveness(&host) == Liveness::Up { incarnation }
        })
    }
}

/// `thread 'counter' (count), process 4711 (sleep 100)`
fn names(work: &Work) -> String {
    let name = |item: &WorkItem| {
        let WorkItem { kind, name, what } = item;
        format!("{kind} '{name}' ({what})")
    };
    let mut named: Vec<String> = work.items.iter().take(MOST_NAMED).map(name).collect();
    let more = work.items.len().saturating_sub(MOST_NAMED);
    if more > 0 {
        named.push(format!("{more} more"));
    }
    named.join(", ")
}
