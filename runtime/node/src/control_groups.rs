//! A node's log, and its replicas of the groups that the control nodes keep.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context;
use nbos_consensus::{Error, Group, GroupId, GroupOptions, Groups, LogOptions, ReplicaId, StateMachine};
use nbos_mesh::{Mesh, NodeName};
use nbos_supervision::{SupervisorHandle, Tree};
use tokio::task::JoinSet;

use crate::config::{ClusterConfig, Role};

/// A group goes on without one of its replicas, and can teach it again, when it has at least this many.
const ENOUGH_COPIES: usize = 3;

pub(crate) struct ControlGroups {
    pub(crate) groups: Groups,
    members: BTreeMap<ReplicaId, NodeName>,
    local: NodeName,
    tree: Tree,
    /// This node has voted in the control group before. Otherwise it founds no group until all members agree.
    has_taken_part: bool,
    attendants: JoinSet<Error>,
}

impl ControlGroups {
    /// Opens the node's log in `dir`, and compares the control group in it with that of the configuration.
    pub(crate) async fn open(
        config: &ClusterConfig,
        dir: &Path,
        mesh: &Mesh,
        (tree, supervisor): (&Tree, SupervisorHandle),
    ) -> anyhow::Result<Self> {
        let (members, local) = (members(config), mesh.local().clone());
        let open = || Groups::on_mesh(dir, mesh.clone(), supervisor.clone(), LogOptions::default());
        let groups = match open().await {
            Err(error @ Error::LogDamaged { .. }) if others_have_its_state(config, local.as_str()) => {
                let damaged = dir.to_owned();
                let place = tokio::task::spawn_blocking(move || nbos_consensus::put_log_aside(&damaged)).await?;
                let place = place.context(error.clone())?;
                tracing::warn!(code = %error.code(), %error, place = %place.display(),
                    "the log is put aside, and its replicas learn their state again from the other nodes");
                open().await?
            }
            opened => opened?,
        };
        Ok(Self {
            has_taken_part: groups.check_members(&GroupId::control(), &members).await?,
            groups,
            members,
            local,
            tree: tree.clone(),
            attendants: JoinSet::new(),
        })
    }

    pub(crate) fn nodes(&self) -> Vec<NodeName> {
        self.members.values().cloned().collect()
    }

    /// Starts this node's replica of a group of the control nodes; none on other nodes.
    pub(crate) async fn join(
        &mut self,
        id: GroupId,
        machine: Box<dyn StateMachine>,
        options: GroupOptions,
    ) -> Result<Option<Group>, Error> {
        let Some((me, _)) = self.members.iter().find(|(_, node)| **node == self.local) else {
            return Ok(None);
        };
        let (groups, members, path) = (&self.groups, &self.members, format!("consensus/{id}/log"));
        let group = if self.has_taken_part {
            groups.found(id, *me, members, machine, options).await?
        } else {
            // An attempt with other control nodes may have left the beginning of this group too.
            groups.check_members(&id, members).await?;
            groups.found_fixed(id, *me, members, machine, options).await?
        };
        self.attendants.spawn(group.attend(self.tree.clone(), path));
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

/// The control nodes with their numbers: by name, so that every node counts alike.
pub(crate) fn members(config: &ClusterConfig) -> BTreeMap<ReplicaId, NodeName> {
    let mut names: Vec<&str> = config.with_role(Role::Control).map(|node| node.name.as_str()).collect();
    names.sort_unstable();
    (1..)
        .map(ReplicaId)
        .zip(names.into_iter().map(NodeName::from))
        .collect()
}

fn others_have_its_state(config: &ClusterConfig, name: &str) -> bool {
    let has = |role| config.node(name).is_some_and(|node| node.has(role));
    (!has(Role::Control) || config.with_role(Role::Control).count() >= ENOUGH_COPIES)
        && (!has(Role::Host) || config.cluster.replicas >= ENOUGH_COPIES)
}
