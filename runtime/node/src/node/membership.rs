//! The parts of a node that follow the roster, and its seat among the control nodes.

use std::time::Duration;

use futures_util::future::join_all;
use nbos_control::{ControlHandle, MemberService, Roster};
use nbos_files::IndexClient;
use nbos_mesh::Mesh;
use nbos_protocol::internal::ErrorCode;
use nbos_supervision::ChildSpec;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::Boot;
use crate::config::Role;
use crate::control_groups::{self, ControlGroups};
use crate::membership::peers::{self, LINGER, Listed};
use crate::membership::{Reception, RosterCopy};

/// A peer dials again within a second.
const PEER_WITHIN: Duration = Duration::from_secs(2);

/// A peer that listens is running, and may only be slow to answer.
const RUNNING_PEER_WITHIN: Duration = Duration::from_secs(15);

impl Boot<'_> {
    pub(super) fn listed(&self) -> Listed {
        Listed::of(self.config)
    }

    /// A control node with an empty disk asks a peer first, because the control nodes may not be those of its file any more.
    pub(super) async fn ask_for_roster(&self, copy: &RosterCopy) {
        let is_empty = copy.get().is_none() && !self.paths.dir.join("consensus").exists();
        let asks = is_empty && self.table.has(Role::Control) && self.config.with_role(Role::Control).count() > 1;
        if asks && !copy.hear_a_peer(PEER_WITHIN).await && self.a_peer_listens().await {
            copy.hear_a_peer(RUNNING_PEER_WITHIN).await;
        }
    }

    async fn a_peer_listens(&self) -> bool {
        let mut peers = self.listed().nodes;
        peers.retain(|name, _| name.as_str() != self.table.name);
        let dials = peers
            .values()
            .map(|peer| timeout(PEER_WITHIN, TcpStream::connect(peer.mesh.to_string())));
        join_all(dials).await.iter().any(|dial| matches!(dial, Ok(Ok(_))))
    }

    /// Starts the services of a control node if this node has a seat. The clients that it returns read the node's replicas then, and
    /// follow the control nodes otherwise.
    pub(super) async fn services(
        &self,
        mesh: &Mesh,
        consensus: &mut ControlGroups,
    ) -> anyhow::Result<(ControlHandle, Option<IndexClient>)> {
        let control = self.control(mesh, consensus).await?;
        self.accountant(mesh, consensus, &control).await?;
        let register = self.register(mesh, consensus).await?;
        if let Some((group, others)) = consensus.replicas.split_first() {
            let first = || Roster::founded(self.listed().nodes, &control_groups::members(self.config));
            let service = MemberService::new(
                mesh.clone(),
                (group.clone(), control.watch()),
                others.to_vec(),
                consensus.roster.is_none().then(first),
                self.config.cluster.replicas,
            );
            for child in service.children() {
                self.root.add(child).await?;
            }
        }
        Ok((control, register))
    }

    /// Starts the loops that keep the roster, the peers and this node's entry current, and that answer joins.
    pub(super) async fn follow_members(&self, copy: &RosterCopy, control: &ControlHandle) -> anyhow::Result<()> {
        let (listed, both) = (self.listed(), (copy.clone(), control.clone()));
        let own = (both.clone(), listed.nodes[copy.mesh().local()].clone());
        let reception = Reception {
            mesh: copy.mesh().clone(),
            control: control.clone(),
            tables: Reception::tables(self.config, self.kernels().projects.is_some()),
            secrets: self.secrets.clone(),
            secrets_dir: self.paths.state().join("secrets"),
        };
        for child in [
            copy.follower("roster-view", control.clone()),
            ChildSpec::task_with("peers", (both, listed), |((copy, control), listed)| {
                peers::follow(copy, control, listed)
            }),
            ChildSpec::task_with("announce", own, |((copy, control), own)| {
                peers::announce(copy, control, own)
            }),
            ChildSpec::task_with("joins", reception, Reception::serve),
        ] {
            self.root.add(child).await?;
        }
        Ok(())
    }

    /// Starts this node's replicas of the control groups if a command has given it a seat.
    ///
    /// The node's other parts go on following the control nodes, so a host becomes a control node without a restart.
    pub(super) async fn take_seat(&self, copy: &RosterCopy, consensus: &mut ControlGroups) -> anyhow::Result<()> {
        let Some(roster) = copy.get().filter(|roster| roster.has_new_seats) else {
            return Ok(());
        };
        let name = copy.mesh().local();
        match (consensus.seat(), roster.seat_of(name).map(|seat| seat.replica)) {
            (None, Some(replica)) => {
                consensus.take_seat(replica, roster);
                let (control, _) = Box::pin(self.services(copy.mesh(), consensus)).await?;
                // The node's own view may follow a control node that has just been replaced by this one.
                self.root.add(copy.follower("roster-replica", control)).await?;
            }
            (Some(held), given) if given != Some(held) && !roster.removed.contains(name) => {
                let why = "the control nodes have changed since this node last ran; start it again";
                return Err(ErrorCode::ControlGroupDiffers.refusal(why).into());
            }
            _ => {}
        }
        Ok(())
    }

    /// Follows the roster until the node has to end: because it was removed, or because a replica of a control group cannot go on.
    pub(super) async fn keep_seat(&self, copy: &RosterCopy, consensus: &mut ControlGroups) -> anyhow::Error {
        let mut rosters = copy.watch();
        loop {
            let roster = rosters.borrow_and_update().clone();
            if let Some(Err(removed)) = roster.map(|roster| roster.check_not_removed(copy.mesh().local())) {
                // The command that removes a gateway may be waiting for that gateway's answer.
                tokio::time::sleep(LINGER / 2).await;
                return removed.into();
            }
            if let Err(error) = self.take_seat(copy, consensus).await {
                return error;
            }
            tokio::select! {
                error = consensus.failed() => return error.into(),
                _ = rosters.changed() => {}
            }
        }
    }
}
