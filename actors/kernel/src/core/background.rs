//! What the session has at work beside its cells: threads, tasks and child processes. They live in one Python process and cannot leave it. So
//! the process stays while they work, unless something needs it to go; and the user hears once what ended or stayed behind.

use std::collections::BTreeMap;

use nbos_mesh::NodeName;
use nbos_protocol::internal::{ErrorCode, KernelReply};
use nbos_protocol::time::iso8601;
use nbos_protocol::{Work, WorkItem};

use super::{Facts, Log, Members};
use crate::core::Liveness;
use crate::state::{Applied, Executor};

/// More than so many are counted, not named.
const MOST_NAMED: usize = 5;

/// The other processes in which the session has left work or pinned variables.
#[derive(Default)]
pub(super) struct Homes {
    /// The executor in whose process something was at work when the session moved on, unless that ended the process.
    predecessor: Option<Executor>,
    /// A host whose process has ended, with variables of the cell at hand.
    lost: Option<NodeName>,
}

impl Homes {
    pub(super) fn set_lost(&mut self, host: Option<NodeName>) {
        self.lost = host;
    }

    pub(super) fn have_work(&self, log: &Log) -> bool {
        self.predecessor.is_some() && log.state().work().is_some()
    }

    /// When a cell begins, the core tells its client what was at work in a process other than the cell's own. The cell's change removes the
    /// record of that work, so that the client hears of it once.
    pub(super) fn notice(&self, facts: Facts<'_>) -> Option<String> {
        let work = facts.log.state().work().filter(|work| !facts.is_ours(work))?;
        let host = &work.host;
        let what_became = if self.goes_on(&work, facts.members) {
            let mut pinned = facts.log.state().pinned().iter().filter(|pinned| pinned.home == *host);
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
        Some(format!(
            "[{code}] background work {what_became}: {} (last seen at work {seen} UTC)\n",
            names(&work)
        ))
    }

    /// Another replica has become the executor by a command with this effect.
    pub(super) fn note_predecessor(
        &mut self,
        before: Option<Executor>,
        applied: Applied,
        log: &Log,
        members: &Members,
    ) {
        let host = before.and_then(|before| members.host_of(before.replica));
        let works_there = |host: &NodeName| log.state().work().is_some_and(|work| work.host == host.as_str());
        if host.is_some_and(works_there) {
            // A process whose cell was cut ends.
            self.predecessor = before.filter(|_| !matches!(applied, Applied::Aborted { .. }));
        }
    }

    /// The process in which it was at work is still there: its node has not ended since it gave the executor's role away.
    fn goes_on(&self, work: &Work, members: &Members) -> bool {
        let host = NodeName::from(work.host.as_str());
        self.predecessor.is_some_and(|before| {
            let incarnation = before.incarnation;
            members.host_of(before.replica) == Some(&host)
                && members.others().any(|other| *other == host)
                && members.liveness(&host) == Liveness::Up { incarnation }
        })
    }

    /// Hosts that were to keep variables for the session, and whose processes are known to have ended.
    pub(super) fn take_lost(&mut self, log: &Log, members: &Members) -> Vec<String> {
        let lost = self.lost.take();
        let mut homes: Vec<&str> = log.state().pinned().iter().map(|pinned| pinned.home.as_str()).collect();
        homes.sort_unstable();
        homes.dedup();
        let is_lost = |home: &&str| {
            let host = NodeName::from(*home);
            let is_member = host == *members.host() || members.others().any(|other| *other == host);
            let is_down = matches!(members.liveness(&host), Liveness::Down | Liveness::Ended { .. });
            !is_member || is_down || lost.as_ref() == Some(&host)
        };
        let named = homes.into_iter().filter(|home| !home.is_empty());
        named.filter(is_lost).map(str::to_owned).collect()
    }
}

/// Why the session stays where it is as long as only convenience asks for another place.
pub(super) fn refuse_to_disturb(log: &Log, members: &Members) -> Option<KernelReply> {
    let work = log.state().work()?;
    let executor = members.executor_host(log.state())?;
    let is_there = executor.as_str() == work.host && members.is_up(executor);
    is_there.then(|| {
        let message = format!("the session has background work on {executor}: {}", names(&work));
        KernelReply::Refused(ErrorCode::WorkLeftBehind.error(message))
    })
}

/// The host where most of these names live. None when one of them lives here, or when none of their hosts answers.
pub(super) fn home_of(names: &[String], log: &Log, members: &Members) -> Option<NodeName> {
    let mut homes: BTreeMap<&NodeName, usize> = BTreeMap::new();
    let pinned = log.state().pinned().iter();
    for pinned in pinned.filter(|pinned| names.contains(&pinned.name)) {
        if pinned.home == members.host().as_str() {
            return None;
        }
        if let Some(host) = members.live_home(&pinned.home) {
            *homes.entry(host).or_default() += 1;
        }
    }
    // Ties by name: the first in order.
    let most = homes.values().max().copied()?;
    homes
        .into_iter()
        .find(|(_, names)| *names == most)
        .map(|(host, _)| host.clone())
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
