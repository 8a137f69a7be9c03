//! A node's log, and its replicas of the groups that the control nodes keep.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use nbos_consensus::{Error, Group, GroupId, GroupOptions, Groups, LogOptions, ReplicaId, StateMachine};
use nbos_control::Roster;
use nbos_mesh::{Mesh, NodeName};
use nbos_protocol::internal::Coded;
use nbos_supervision::{SupervisorHandle, Tree};
use tokio::task::JoinSet;

use crate::config::{Config, Role};

/// A group goes on without one of its replicas, and can teach it again, when it has at least this many.
const ENOUGH_COPIES: usize = 3;

pub(crate) struct ControlGroups {
    pub(crate) groups: Groups,
    /// The roster that names the control nodes. None while they are those of the configuration.
    pub(crate) roster: Option<Arc<Roster>>,
    /// This node's replicas, that of the control group first.
    pub(crate) replicas: Vec<Group>,
    members: BTreeMap<ReplicaId, NodeName>,
    /// The id of this node's replicas, if it has any.
    seat: Option<ReplicaId>,
    local: NodeName,
    tree: Tree,
    /// This node has voted in the control group before. Otherwise it founds no group until all members agree.
    has_taken_part: bool,
    attendants: JoinSet<Error>,
}

impl ControlGroups {
    /// Opens the node's log in `dir`. Without a `roster`, the control group in the log has to be that of the configuration.
    pub(crate) async fn open(
        config: &Config,
        roster: Option<Arc<Roster>>,
        dir: &Path,
        mesh: &Mesh,
        (tree, supervisor): (&Tree, SupervisorHandle),
    ) -> anyhow::Result<Self> {
        let members = roster.as_ref().map_or_else(|| members(config), |it| it.voters());
        let local = mesh.local().clone();
        let voter = members.iter().find(|(_, node)| **node == local).map(|(id, _)| *id);
        let is_host = config.node(local.as_str()).is_some_and(|node| node.has(Role::Host));
        let others_have_its_state = (voter.is_none() || members.len() >= ENOUGH_COPIES)
            && (!is_host || config.cluster.replicas >= ENOUGH_COPIES);
        let open = || Groups::on_mesh(dir, mesh.clone(), supervisor.clone(), LogOptions::default());
        let groups = match open().await {
            Err(error @ Error::LogDamaged { .. }) if others_have_its_state => {
                let damaged = dir.to_owned();
                let place = tokio::task::spawn_blocking(move || nbos_consensus::put_log_aside(&damaged)).await?;
                let place = place.context(error.clone())?;
                tracing::warn!(code = %error.error_code(), %error, place = %place.display(),
                    "the log is put aside, and its replicas learn their state again from the other nodes");
                open().await?
            }
            opened => opened?,
        };
        Ok(Self {
            has_taken_part: roster.is_some() || groups.check_members(&GroupId::control(), &members).await?,
            seat: voter.filter(|_| roster.is_none()),
            roster,
            replicas: Vec::new(),
            groups,
            members,
            local,
            tree: tree.clone(),
            attendants: JoinSet::new(),
        })
    }

    /// The control nodes. This node is among them once it has taken its seat.
    pub(crate) fn nodes(&self) -> Vec<NodeName> {
        let others = self.members.values().filter(|node| **node != self.local);
        others.chain(self.seat.map(|_| &self.local)).cloned().collect()
    }

    pub(crate) fn seat(&self) -> Option<u64> {
        self.seat.map(|id| id.0)
    }

    /// Makes [`Self::join`] start replicas with this id, which the groups' leaders add.
    pub(crate) fn take_seat(&mut self, replica: u64, roster: Arc<Roster>) {
        (self.seat, self.roster) = (Some(ReplicaId(replica)), Some(roster));
    }

    /// Starts this node's replica of a group of the control nodes; none on other nodes.
    pub(crate) async fn join(
        &mut self,
        id: GroupId,
        machine: Box<dyn StateMachine>,
        options: GroupOptions,
    ) -> Result<Option<Group>, Error> {
        let Some(me) = self.seat else { return Ok(None) };
        let (groups, members, path) = (&self.groups, &self.members, format!("consensus/{id}/log"));
        let group = if self.roster.is_some() {
            groups.start(id, me, machine, options).await?
        } else if self.has_taken_part {
            groups.found(id, me, members, machine, options).await?
        } else {
            // An attempt with other control nodes may have left the beginning of this group too.
            groups.check_members(&id, members).await?;
            groups.found_fixed(id, me, members, machine, options).await?
        };
        self.attendants.spawn(group.attend(self.tree.clone(), path));
        self.replicas.push(group.clone());
        Ok(Some(group))
    }

    /// Returns when the node cannot go on with one of these replicas: all its parts follow their state.
    pub(crate) async fn failed(&mut self) -> Error {
        match self.attendants.join_next().await {
            Some(Ok(error)) => error,
            Some(Err(_)) | None => std::future::pending().await,
        }
    }
}

/// The control nodes of the configuration with their numbers: by name, so that every node counts alike.
pub(crate) fn members(config: &Config) -> BTreeMap<ReplicaId, NodeName> {
    let mut names: Vec<&str> = config.with_role(Role::Control).map(|node| node.name.as_str()).collect();
    names.sort_unstable();
    (1..)
        .map(ReplicaId)
        .zip(names.into_iter().map(NodeName::from))
        .collect()
}
