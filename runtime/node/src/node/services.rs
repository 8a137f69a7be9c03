//! The replicated services of the control nodes, and every node's clients of them.

use std::sync::Arc;

use nbos_accounts::Accounts;
use nbos_consensus::service::Service;
use nbos_consensus::{GroupId, GroupOptions};
use nbos_control::{ControlHandle, ControlMachine, Extent, Roster};
use nbos_files::{Files, IndexClient, Machine};
use nbos_mesh::Mesh;
use nbos_objects::Objects;
use nbos_scheduler::Planner;
use nbos_supervision::{Options, SupervisorHandle};

use super::Boot;
use crate::config::Role;
use crate::control_groups::{self, ControlGroups};
use crate::platform;

impl Boot<'_> {
    pub(super) async fn consensus(&self, mesh: &Mesh, roster: Option<Arc<Roster>>) -> anyhow::Result<ControlGroups> {
        let supervisor = self.root.nest("consensus", Options::one_for_one()).await?;
        let dir = self.paths.dir.join("consensus");
        let roster = roster.filter(|roster| self.listed().yields_to(roster));
        ControlGroups::open(self.config, roster, &dir, mesh, (self.tree, supervisor)).await
    }

    /// The control group's replica on a control node, and every node's handle.
    pub(super) async fn control(&self, mesh: &Mesh, consensus: &mut ControlGroups) -> anyhow::Result<ControlHandle> {
        let nodes = consensus.nodes();
        let (machine, view) = ControlMachine::new();
        let machine = machine.up_to(self.operation.levels.newest);
        let Some(group) = consensus
            .join(GroupId::control(), Box::new(machine), GroupOptions::control())
            .await?
        else {
            let extent = if self.table.has(Role::Gateway) {
                Extent::Whole
            } else {
                Extent::WithoutPeople
            };
            let (handle, follower) = ControlHandle::supervised(mesh.clone(), nodes, extent);
            self.root.add(follower).await?;
            return Ok(handle);
        };
        let handle = ControlHandle::local(mesh.clone(), nodes, view.clone()).fed_by(&group);
        let listed = self.listed().nodes;
        let members = consensus.roster.as_ref().map_or(&listed, |roster| &roster.members);
        let hosts = members.iter().filter(|(_, member)| member.is_host);
        let hosts = hosts.map(|(name, _)| name.clone()).collect();
        self.operation.follow_group(&group);
        let provider = match self.plugins.provider.clone() {
            None => platform::provider(self.config, self.paths.state(), self.kernels().projects.is_some())?,
            own => own,
        };
        let arguments = nbos_scheduler::Arguments {
            mesh: mesh.clone(),
            group,
            view,
            replicas: self.config.cluster.replicas,
            users: Arc::new(self.config.users.options.clone()),
            idle: self.config.idle.options,
            loads: nbos_scheduler::Loads::default(),
            planner: Planner::with_plugins(
                self.config.scheduler.options(),
                hosts,
                self.config.cluster.replicas,
                self.plugins.policy.clone(),
                provider,
            )
            .following(self.rules(&handle)),
        };
        self.root.add(Service::child(arguments)).await?;
        Ok(handle)
    }

    /// Control nodes keep the accounts.
    pub(super) async fn accountant(
        &self,
        mesh: &Mesh,
        consensus: &mut ControlGroups,
        control: &ControlHandle,
    ) -> anyhow::Result<()> {
        let (machine, control) = (nbos_accounts::Machine::default(), control.clone());
        if let Some(group) = consensus
            .join(
                GroupId::new("accounts")?,
                Box::new(machine.clone()),
                GroupOptions::kernel(),
            )
            .await?
        {
            let exists = Arc::new(move |kernel| {
                let view = control.view();
                view.version == 0 || view.kernels.contains_key(&kernel)
            });
            self.root
                .add(Service::child(nbos_accounts::Arguments {
                    mesh: mesh.clone(),
                    group,
                    machine,
                    exists,
                }))
                .await?;
        }
        Ok(())
    }

    pub(super) fn accounts(&self, mesh: &Mesh) -> Accounts {
        Accounts::new(
            mesh.clone(),
            control_groups::members(self.config).into_values().collect(),
        )
    }

    /// The index of files that hosts take from each other, where they have disks of their own.
    pub(super) async fn register(
        &self,
        mesh: &Mesh,
        consensus: &mut ControlGroups,
    ) -> anyhow::Result<Option<IndexClient>> {
        if self.kernels().projects.is_none() {
            return Ok(None);
        }
        let (register, follower) = IndexClient::supervised(mesh.clone(), consensus.nodes());
        if let Some(follower) = follower {
            self.root.add(follower).await?;
        }
        if let Some(group) = consensus
            .join(
                GroupId::new("files")?,
                Box::new(Machine::of(&register)),
                GroupOptions::kernel(),
            )
            .await?
        {
            let arguments = nbos_files::Arguments {
                mesh: mesh.clone(),
                group,
                register: register.clone(),
            };
            self.root.add(Service::child(arguments)).await?;
        }
        Ok(Some(register))
    }

    pub(super) async fn objects(&self, mesh: &Mesh, supervisor: &SupervisorHandle) -> anyhow::Result<Objects> {
        let dir = self.paths.dir.join("objects");
        Ok(Objects::open_with(&dir, &self.config.objects.options, mesh, supervisor).await?)
    }

    pub(super) fn files(&self, register: IndexClient, objects: Objects, mesh: &Mesh, control: &ControlHandle) -> Files {
        let control = control.clone();
        let hosts = Arc::new(move || control.view().hosts.keys().cloned().collect::<Vec<_>>());
        Files::new(
            register,
            objects,
            mesh.clone(),
            self.paths.projects(),
            hosts,
            self.config.kernel.options.links(),
        )
    }
}
