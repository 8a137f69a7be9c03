//! The order in which a node's parts start.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use nbos_consensus::Health;
use nbos_files::{Files, SharedDirectoryProbe};
use nbos_host::{Lender, NodeActor, PlannedStops};
use nbos_mesh::{Mesh, MeshOptions, NodeName};
use nbos_python::Guard;
use nbos_supervision::{ChildSpec, Options, SupervisorHandle, Tree};

use super::{Context, NodePaths, Plugins};
use crate::config::{ClusterConfig, NodeTable, Role, Settings};
use crate::control_groups::ControlGroups;
use crate::operation::Operation;
use crate::peers;
use crate::secrets::Secrets;

pub(super) struct Boot<'a> {
    pub(super) config: &'a ClusterConfig,
    pub(super) settings: &'a Settings,
    pub(super) table: &'a NodeTable,
    pub(super) paths: &'a NodePaths,
    pub(super) sockets: &'a Path,
    pub(super) secrets: &'a Secrets,
    pub(super) plugins: &'a Plugins,
    pub(super) operation: &'a Operation,
    pub(super) tree: &'a Tree,
    pub(super) root: &'a SupervisorHandle,
}

/// The parts of a started node that its owner watches or ends.
pub(super) struct Parts {
    pub(super) context: Context,
    pub(super) consensus: ControlGroups,
    pub(super) control: nbos_control::ControlHandle,
    pub(super) lender: Option<Lender>,
    pub(super) stops: Option<PlannedStops>,
    pub(super) gateway: Option<nbos_gateway::GatewayHandle>,
    pub(super) health: tokio::sync::watch::Receiver<Health>,
}

impl Boot<'_> {
    pub(super) async fn start(&self, guard: Guard) -> anyhow::Result<Parts> {
        let mesh = self.mesh().await?;
        self.admit(&mesh)?;
        mesh.set_patience(self.settings.cells.patience());
        let farewell = |(mesh, guard)| peers::keep_farewell(mesh, guard);
        let farewell = ChildSpec::task_with("farewell", (mesh.clone(), guard.clone()), farewell);
        self.root.add(farewell).await?;
        self.root.add(NodeActor::child(mesh.clone(), self.tree.clone())).await?;
        let mut consensus = self.consensus(&mesh).await?;
        let groups = consensus.groups.clone();
        let control = self.control(&mesh, &mut consensus).await?;
        self.accountant(&mesh, &mut consensus, &control).await?;
        let register = self.register(&mesh, &mut consensus).await?;
        let followed = (mesh.clone(), control.clone(), self.peers());
        let follow = |(mesh, control, configured)| peers::follow(mesh, control, configured);
        self.root.add(ChildSpec::task_with("peers", followed, follow)).await?;
        let (mut lender, mut stops) = (None, None);
        let files = match (self.table.has(Role::Host), register) {
            (true, register) => {
                let (files, of_host, planned) = self.host(&mesh, &groups, &control, guard, register).await?;
                (lender, stops) = (Some(of_host), Some(planned));
                files
            }
            // A gateway alone has no kernels, but what people upload there.
            (false, Some(register)) if self.table.has(Role::Gateway) => {
                let supervisor = self.root.nest("objects", Options::one_for_one()).await?;
                let files = self.files(register, self.objects(&mesh, &supervisor).await?, &mesh, &control);
                supervisor
                    .add(ChildSpec::task_with("tidy-files", files.clone(), Files::keep_tidy))
                    .await?;
                Some(files)
            }
            (false, _) => None,
        };
        if let Some(files) = &files {
            self.root.add(SharedDirectoryProbe::child(files.clone())).await?;
        }
        let gateway = match self.table.gateway.filter(|_| self.table.has(Role::Gateway)) {
            Some(listen) => Some(self.gateway(listen, &mesh, &control, files).await?),
            None => None,
        };
        self.operate(&mesh, &control, gateway.as_ref()).await?;
        let context = Context::new(self, mesh, control.clone())?;
        self.plugins.start_actors(&context, self.root).await?;
        Ok(Parts {
            context,
            consensus,
            control,
            lender,
            stops,
            gateway,
            health: groups.health(),
        })
    }

    async fn mesh(&self) -> anyhow::Result<Mesh> {
        let options = MeshOptions {
            local: NodeName::from(self.table.name.as_str()),
            listen: self.table.mesh,
            peers: self.peers(),
            secret: self.secrets.mesh.of_mesh(&self.config.cluster.name),
            options: self.config.mesh.clone(),
        };
        Ok(Mesh::start(options, self.tree, self.root).await?)
    }

    /// The nodes of the configuration.
    fn peers(&self) -> BTreeMap<NodeName, SocketAddr> {
        let nodes = self.config.nodes.iter();
        nodes
            .map(|node| (NodeName::from(node.name.as_str()), node.mesh))
            .collect()
    }
}
