//! Who belongs to a kernel, also while one of its replicas is being replaced; which of their hosts answer; and which of them acts for the
//! kernel.

use std::collections::BTreeMap;

use nbos_mesh::NodeName;
use nbos_protocol::internal::{ErrorCode, KernelReply};
use nbos_protocol::{Member, Membership};

use crate::core::event::Liveness;
use crate::core::gpus::Neighbour;
use crate::core::{Action, Log, Step};
use crate::state::{Executor, KernelState, ReplicaNumber};

/// Where requests belong at this moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::core) enum Acting {
    Here,
    There(NodeName),
    /// The executor's host is gone or silent, and this replica is the one to replace it.
    Vacant,
}

/// This replica among its kernel's.
pub(in crate::core) struct Members {
    me: Executor,
    host: NodeName,
    membership: Membership,
    liveness: BTreeMap<NodeName, Liveness>,
    /// Each peer's last incarnation, and the rank of its last restart among those that this replica has seen.
    starts: BTreeMap<NodeName, (u64, u64)>,
}

impl Members {
    pub(in crate::core) fn new(me: Executor, host: NodeName, membership: Membership) -> Self {
        Self {
            me,
            host,
            membership,
            liveness: BTreeMap::new(),
            starts: BTreeMap::new(),
        }
    }

    /// The control state moved replicas.
    pub(in crate::core) fn set(&mut self, membership: Membership) {
        self.membership = membership;
    }

    /// The failure detector's view changed.
    pub(in crate::core) fn set_liveness(&mut self, liveness: BTreeMap<NodeName, Liveness>) {
        self.starts.retain(|host, _| liveness.contains_key(host));
        let last = self.starts.values().map(|(_, rank)| *rank).max().unwrap_or(0);
        for (host, seen) in &liveness {
            if let Liveness::Up { incarnation } = *seen {
                let start = self.starts.entry(host.clone()).or_insert((incarnation, 0));
                if start.0 != incarnation {
                    *start = (incarnation, last + 1);
                }
            }
        }
        self.liveness = liveness;
    }

    /// A host that was restarted later has a higher number.
    pub(in crate::core) fn restart_rank(&self, host: &NodeName) -> u64 {
        self.starts.get(host).map_or(0, |(_, rank)| *rank)
    }

    /// This replica.
    pub(in crate::core) fn me(&self) -> Executor {
        self.me
    }

    /// This replica's host.
    pub(in crate::core) fn host(&self) -> &NodeName {
        &self.host
    }

    /// Who answers for the kernel. Every replica finds the same answer, as far as they know the same.
    pub(in crate::core) fn acting(&self, state: &KernelState) -> Acting {
        let executor = state.executor();
        if executor == Some(self.me) {
            return Acting::Here;
        }
        if self.is_joining() {
            return self.nearest_member();
        }
        let lost = executor.map(|executor| executor.replica);
        if let Some(executor) = executor
            && let Some(host) = self.host_of(executor.replica)
            && self.liveness(host)
                == (Liveness::Up {
                    incarnation: executor.incarnation,
                })
        {
            // Its process answers. If that is this one, an earlier life of this replica ended in it: step in.
            return if executor.replica == self.me.replica {
                Acting::Vacant
            } else {
                Acting::There(host.clone())
            };
        }
        // Before the first cell, or after a loss: the first replica in order of preference whose host is up. Every replica uses
        // the same order, so that two seldom step in at once; if they do, the log takes the first. A replica whose host came back
        // after a loss comes last: the others have the session's state in memory.
        let is_up = |member: &&Member| member.replica == self.me.replica || self.is_up(&member.host);
        let members = &self.membership.members;
        let others = members.iter().filter(|member| Some(member.replica) != lost);
        let last = members.iter().filter(|member| Some(member.replica) == lost);
        match others.chain(last).find(is_up) {
            Some(member) if member.replica != self.me.replica => Acting::There(member.host.clone()),
            _ if executor.is_none() => Acting::Here,
            _ => Acting::Vacant,
        }
    }

    pub(in crate::core) fn acts_here(&self, log: &Log) -> bool {
        self.acting(log.state()) == Acting::Here
    }

    /// The kernel has no other replica.
    pub(in crate::core) fn is_alone(&self) -> bool {
        self.membership.members.len() == 1 && !self.is_joining()
    }

    /// Not a member yet.
    pub(in crate::core) fn is_joining(&self) -> bool {
        !self.membership.has(self.me.replica)
    }

    pub(in crate::core) fn is_leaving(&self) -> bool {
        self.leaves(self.me.replica)
    }

    /// A member is being replaced by another.
    pub(in crate::core) fn are_changing(&self) -> bool {
        self.membership.change.is_some()
    }

    /// Enough hosts answer for the log to take something.
    pub(in crate::core) fn quorum_is_up(&self) -> bool {
        let is_up = |member: &&&Member| member.replica == self.me.replica || self.is_up(&member.host);
        let quorums = self.membership.quorums();
        quorums
            .iter()
            .all(|members| members.iter().filter(is_up).count() * 2 > members.len())
    }

    pub(in crate::core) fn host_of(&self, replica: ReplicaNumber) -> Option<&NodeName> {
        let mut members = self.membership.members.iter();
        members
            .find(|member| member.replica == replica)
            .map(|member| &member.host)
    }

    /// The host of the replica that the log has as the executor.
    pub(in crate::core) fn executor_host(&self, state: &KernelState) -> Option<&NodeName> {
        state.executor().and_then(|executor| self.host_of(executor.replica))
    }

    /// The hosts of the other replicas, without a replica that is about to leave.
    pub(in crate::core) fn others(&self) -> impl Iterator<Item = &NodeName> {
        let members = self.membership.members.iter();
        members
            .filter(|member| member.replica != self.me.replica && !self.leaves(member.replica))
            .map(|member| &member.host)
    }

    pub(in crate::core) fn liveness(&self, host: &NodeName) -> Liveness {
        if *host == self.host {
            return Liveness::Up {
                incarnation: self.me.incarnation,
            };
        }
        self.liveness.get(host).copied().unwrap_or(Liveness::Down)
    }

    pub(in crate::core) fn is_up(&self, host: &NodeName) -> bool {
        matches!(self.liveness(host), Liveness::Up { .. })
    }

    /// Why this replica takes no role any more, if it is about to leave.
    pub(in crate::core) fn refuse_leaving(&self) -> Option<KernelReply> {
        let why = "this replica is moving to another host and takes no role any more";
        self.is_leaving()
            .then(|| KernelReply::Refused(ErrorCode::ReplicaLeaving.error(why)))
    }

    fn leaves(&self, replica: ReplicaNumber) -> bool {
        self.membership.change.is_some_and(|change| change.leaving == replica)
    }

    /// Where a replica that is no member sends those who ask it.
    fn nearest_member(&self) -> Acting {
        let up = self.membership.members.iter().find(|member| self.is_up(&member.host));
        match up.or_else(|| self.membership.members.first()) {
            Some(member) => Acting::There(member.host.clone()),
            None => Acting::Here,
        }
    }

    pub(in crate::core) fn live_home(&self, home: &str) -> Option<&NodeName> {
        let mut others = self.others();
        others.find(|host| host.as_str() == home && self.is_up(host))
    }

    /// The hosts of the other replicas, unless they are about to leave.
    pub(in crate::core) fn neighbours(&self) -> Vec<Neighbour> {
        let neighbour = |host: &NodeName| Neighbour {
            host: host.clone(),
            is_up: self.is_up(host),
        };
        self.others().map(neighbour).collect()
    }

    /// An old executor that cannot reach the log's leader would keep its stopped cell and the cell's GPUs, so every replica tells it of the
    /// new epoch.
    pub(in crate::core) fn tell_superseded(&self, before: Option<Executor>, log: &Log, step: &mut Step) {
        let now = log.state().executor().map(|executor| executor.replica);
        let old = before
            .map(|executor| executor.replica)
            .filter(|old| *old != self.me().replica && Some(*old) != now);
        if let Some(host) = old.and_then(|old| self.host_of(old)) {
            let host = host.clone();
            let epoch = log.state().epoch();
            step.push(Action::TellSuperseded { host, epoch });
        }
    }
}
