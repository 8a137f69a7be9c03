//! The voters that the control groups are to have next. Pure.

use std::collections::{BTreeMap, BTreeSet};

use nbos_consensus::{Newcomers, ReplicaId, Role, Shape, Status};
use nbos_mesh::NodeName;

use super::Roster;

impl Roster {
    /// The members of each control group without the nodes that are `going`. None while a majority of these voters is not `up`.
    ///
    /// A new control node counts only while it is up, so one that never starts costs the group nothing.
    pub(super) fn shape(&self, going: &BTreeSet<NodeName>, up: &BTreeSet<NodeName>) -> Option<Shape> {
        let (mut voters, mut newcomers) = (BTreeMap::new(), BTreeMap::new());
        for (name, seat) in self.voter_ids().filter(|(name, _)| !going.contains(*name)) {
            if seat.votes {
                voters.insert(ReplicaId(seat.replica), name.clone());
            } else if up.contains(name) {
                newcomers.insert(ReplicaId(seat.replica), name.clone());
            }
        }
        // Two voters stop when either fails, which is worse than one. So the second only learns until a third is there.
        if (voters.len(), newcomers.len()) != (1, 1) {
            voters.append(&mut newcomers);
        }
        let answering = voters.values().filter(|name| up.contains(*name)).count();
        (answering > voters.len() / 2).then_some(Shape {
            voters,
            learners: newcomers,
            newcomers: Newcomers::CaughtUp,
        })
    }

    /// The roster after every group has got this shape, with the same revision.
    pub(super) fn settled(&self, shape: &Shape, going: &BTreeSet<NodeName>) -> Self {
        let mut roster = self.clone();
        going.iter().for_each(|name| roster.forget(name));
        for seat in roster.members.values_mut().filter_map(|member| member.seat.as_mut()) {
            seat.votes = shape.voters.contains_key(&ReplicaId(seat.replica));
        }
        roster
    }
}

pub(super) fn has_shape(group: &Status, shape: &Shape) -> bool {
    let with = |role| {
        let members = group.members.iter().filter(move |(_, member)| member.role == role);
        members.map(|(id, member)| (id, &member.node))
    };
    !group.members_changing && with(Role::Voter).eq(&shape.voters) && with(Role::Learner).eq(&shape.learners)
}
