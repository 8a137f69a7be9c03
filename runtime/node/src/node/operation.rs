//! Connects a starting node to the parts that change it while it runs.

use nbos_control::{ControlHandle, LiveRules};
use nbos_gateway::GatewayHandle;
use nbos_mesh::Mesh;
use nbos_supervision::ChildSpec;

use super::Boot;
use crate::config::Role;
use crate::operation::{
    Monitor, Reloading, drain_at_sigusr1, keep_readiness, own_location, report_location, set_mesh_secrets,
};
use crate::secrets::Secrets;
use crate::state_dir::StateDir;

impl Boot<'_> {
    /// Tells a new mesh which peers it may take.
    pub(super) fn admit(&self, mesh: &Mesh) -> anyhow::Result<()> {
        mesh.set_levels(self.operation.levels);
        if self.plugins.reload.is_some() {
            let next = Secrets::next_mesh(&StateDir::open(self.paths.state())?)?;
            set_mesh_secrets(mesh, self.config, &self.secrets.mesh, next.as_ref());
        }
        Ok(())
    }

    pub(super) fn rules(&self, control: &ControlHandle) -> LiveRules {
        self.operation.rules(control.watch())
    }

    /// Comes last, so that a node reports itself only when its parts run.
    pub(super) async fn operate(
        &self,
        mesh: &Mesh,
        control: &ControlHandle,
        gateway: Option<&GatewayHandle>,
    ) -> anyhow::Result<()> {
        self.operation
            .start(mesh, control, &self.table.roles, self.root)
            .await?;
        let mut disks = vec![("state", self.paths.dir.clone())];
        if self.table.has(Role::Host) || gateway.is_some() {
            disks.push(("notebooks", self.kernels().notebooks));
        }
        let monitor = Monitor::child(mesh.clone(), self.tree.clone(), self.operation.clone(), disks);
        self.root.add(monitor).await?;
        if let Some(location) = own_location(self.table.listens_on()) {
            let report = ChildSpec::task_with("location", (control.clone(), location), report_location);
            self.root.add(report).await?;
        }
        let node = (
            mesh.clone(),
            control.clone(),
            self.paths.stop.clone(),
            self.table.roles.clone(),
        );
        self.root
            .add(ChildSpec::task_with("readiness", node, keep_readiness))
            .await?;
        // Signals belong to the program, and an embedder may have other uses for them.
        let Some(reload) = self.plugins.reload.clone() else {
            return Ok(());
        };
        if self.table.name.starts_with(nbos_control::NAME_PREFIX) {
            let node = (mesh.clone(), control.clone());
            self.root
                .add(ChildSpec::task_with("time-limit", node, drain_at_sigusr1))
                .await?;
        }
        let reloading = Reloading {
            reload,
            operation: self.operation.clone(),
            state: StateDir::open(self.paths.state())?,
            hash_seed: self.secrets.mesh.hash_seed(),
            mesh: mesh.clone(),
            control: control.clone(),
            gateway: gateway.map(GatewayHandle::reloader),
        };
        self.root
            .add(ChildSpec::task_with("reload", reloading, Reloading::run))
            .await?;
        Ok(())
    }
}
