//! Keeps the control groups as the membership says, and ends removals. Only the leader of the control group acts.
//!
//! Each round finds the next step from the membership and the groups alone, so the next leader goes on where this one was cut off.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use nbos_consensus::Group;
use nbos_consensus::service::AGREE_WITHIN;
use nbos_mesh::NodeName;
use nbos_protocol::internal::{Coded, CodedError};

use super::plan::has_shape;
use super::{MemberService, PEER_PATH, PeerRequest, Roster};
use crate::command::ControlCommand;
use crate::request::propose;
use crate::state::Duty;

/// The pause between two rounds while there is work.
const ROUND_PAUSE: Duration = Duration::from_millis(200);

/// One attempt to change a group's members. A newcomer that needs longer goes on learning between the attempts.
const RESHAPE_WITHIN: Duration = Duration::from_secs(5);

/// One wait for a host that fetches files. The host goes on fetching between the questions.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

enum Work {
    Done,
    Left,
}

impl MemberService {
    pub(super) async fn keep_groups(self) {
        let (mut view, mut status, mut peers) = (self.view.clone(), self.control.watch(), self.mesh.subscribe());
        loop {
            let work = self.reconcile().await.unwrap_or_else(|why| {
                tracing::info!(%why, "members not changed yet");
                Work::Left
            });
            match work {
                Work::Left => tokio::time::sleep(ROUND_PAUSE).await,
                Work::Done => tokio::select! {
                    Ok(()) = view.changed() => {}
                    Ok(()) = status.changed() => {}
                    Ok(()) = peers.changed() => self.wake_groups().await,
                    else => return,
                },
            }
        }
    }

    async fn reconcile(&self) -> Result<Work, CodedError> {
        if !self.leads() || self.state().membership().is_some_and(|it| self.is_settled(it)) {
            return Ok(Work::Done);
        }
        // A leader that is deposed, or still applies its log, would act on an old membership.
        self.control.linearize(AGREE_WITHIN).await.map_err(|it| it.coded())?;
        let Some(membership) = self.state().membership().cloned() else {
            let Some(first) = &self.first else {
                return Ok(Work::Done);
            };
            self.propose(first).await?;
            return Ok(Work::Left);
        };
        let (mut going, up) = (BTreeSet::new(), self.up());
        for (name, _) in membership.members.iter().filter(|(_, member)| member.is_leaving) {
            if self.may_go(name, &up).await? {
                going.insert(name.clone());
            }
        }
        let Some(shape) = membership.shape(&going, &up) else {
            return Ok(Work::Left);
        };
        let settled = membership.settled(&shape, &going);
        // The control group comes last, because its change may end this node's leadership.
        for group in self.groups() {
            // This node's replica may lag, so only the group's leader can say that a change is complete.
            if settled.voters() != membership.voters() || !has_shape(&group.status(), &shape) {
                group
                    .reshape(shape.clone(), RESHAPE_WITHIN)
                    .await
                    .map_err(|it| it.coded())?;
            }
        }
        if self.store(&membership, settled).await? != *membership {
            tracing::info!(voters = ?shape.voters.values(), removed = ?going, "members changed");
        }
        Ok(Work::Left)
    }

    fn is_settled(&self, membership: &Roster) -> bool {
        if membership.members.values().any(|member| member.is_leaving) {
            return false;
        }
        let shape = membership.shape(&BTreeSet::new(), &self.up());
        shape.filter(|_| membership.has_new_seats).is_none_or(|shape| {
            shape.voters == membership.voters() && self.groups().all(|group| has_shape(&group.status(), &shape))
        })
    }

    /// Empties a leaving node. True when no replica, file or usage record would be lost with it.
    async fn may_go(&self, name: &NodeName, up: &BTreeSet<NodeName>) -> Result<bool, CodedError> {
        let state = self.state();
        if state.hosts.get(name).is_some_and(|host| host.duty != Duty::Draining) {
            let (host, duty) = (name.clone(), Duty::Draining);
            propose(&self.control, &self.view, ControlCommand::SetDuty { host, duty }).await?;
            return Ok(false);
        }
        if state.replicas_by_host().get(name).is_some_and(|count| *count > 0) {
            return Ok(false);
        }
        let question = PeerRequest::MayGo(name.clone());
        let hosts = state.hosts.keys().filter(|host| up.contains(*host));
        let asked = hosts.map(|host| self.mesh.ask::<_, bool>(host, PEER_PATH, &question, ANSWER_WITHIN));
        let answers = join_all(asked).await;
        // A node that is down has nothing more to give.
        Ok(!up.contains(name) || answers.iter().all(|answer| *answer == Ok(true)))
    }

    /// A voter that has come back with an empty disk knows no other member, and a parked group would never send it the log.
    async fn wake_groups(&self) {
        if self.leads() && self.state().membership().is_some_and(|it| it.has_new_seats) {
            // A group that cannot be woken has no leader, and is awake for that reason.
            join_all(self.groups().map(|group| group.wake(AGREE_WITHIN))).await;
        }
    }

    fn groups(&self) -> impl Iterator<Item = &Group> {
        self.others.iter().chain([&self.control])
    }

    fn leads(&self) -> bool {
        self.control
            .leader()
            .is_some_and(|(id, _)| id == self.control.replica())
    }
}
