//! The order in which a node's parts start.

use std::collections::BTreeMap;
use std::path::Path;

use nbos_consensus::Health;
use nbos_control::{ControlState, Roster};
use nbos_files::{Files, SharedDirectoryProbe};
use nbos_host::{Lender, NodeActor, PlannedStops};
use nbos_mesh::{Mesh, MeshOptions, NodeName};
use nbos_protocol::internal::ErrorCode;
use nbos_python::Guard;
use nbos_supervision::{ChildSpec, Options, SupervisorHandle, Tree};

use super::{Context, NodePaths, Plugins};
use crate::config::{Config, NodeSection, Role};
use crate::control_groups::ControlGroups;
use crate::membership::{RosterCopy, peers, read_roster};
use crate::operation::Operation;
use crate::secrets::Secrets;

pub(super) struct Boot<'a> {
    pub(super) config: &'a Config,
    pub(super) table: &'a NodeSection,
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
    pub(super) roster: RosterCopy,
    pub(super) lender: Option<Lender>,
    pub(super) stops: Option<PlannedStops>,
    pub(super) gateway: Option<nbos_gateway::GatewayHandle>,
    pub(super) health: tokio::sync::watch::Receiver<Health>,
}

impl Boot<'_> {
    pub(super) async fn start(&self, guard: Guard) -> anyhow::Result<Parts> {
        let stored = read_roster(&self.paths.dir);
        let mesh = self.mesh(stored.as_deref()).await?;
        self.admit(&mesh)?;
        let roster = RosterCopy::new(mesh.clone(), &self.paths.dir, stored);
        self.root.add(roster.child()).await?;
        mesh.set_patience(self.config.cells.patience());
        let farewell = |(mesh, guard)| peers::keep_farewell(mesh, guard);
        let farewell = ChildSpec::task_with("farewell", (mesh.clone(), guard.clone()), farewell);
        self.root.add(farewell).await?;
        self.root.add(NodeActor::child(mesh.clone(), self.tree.clone())).await?;
        self.ask_for_roster(&roster).await;
        let mut consensus = self.consensus(&mesh, roster.get()).await?;
        let groups = consensus.groups.clone();
        let (control, register) = self.services(&mesh, &mut consensus).await?;
        self.follow_members(&roster, &control).await?;
        self.take_seat(&roster, &mut consensus).await?;
        let (mut lender, mut stops) = (None, None);
        let files = match (self.table.has(Role::Host), register) {
            (true, register) => {
                let (files, of_host, planned) = self.host(&roster, &groups, &control, guard.clone(), register).await?;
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
            Some(listen) => Some(self.gateway(listen, &mesh, &control, files, guard).await?),
            None => None,
        };
        self.operate(&mesh, &control, gateway.as_ref()).await?;
        let context = Context::new(self, mesh, control.clone())?;
        self.plugins.start_actors(&context, self.root).await?;
        Ok(Parts {
            context,
            consensus,
            control,
            roster,
            lender,
            stops,
            gateway,
            health: groups.health(),
        })
    }

    async fn mesh(&self, roster: Option<&Roster>) -> anyhow::Result<Mesh> {
        let local = NodeName::from(self.table.name.as_str());
        if let Some(roster) = roster {
            roster.check_not_removed(&local)?;
        } else if self.config.has_joined() {
            let why = format!(
                "{} has no readable members.json; copy that file from the directory of another node",
                self.paths.dir.display()
            );
            return Err(ErrorCode::JoinFailed.refusal(why).into());
        }
        let options = MeshOptions {
            local,
            listen: self.table.listens_on(),
            peers: BTreeMap::new(),
            secret: self.secrets.mesh.of_mesh(&self.config.cluster.name),
            options: self.config.mesh.options.clone(),
        };
        let membership = self.listed().membership(roster, &ControlState::default());
        Ok(Mesh::start_in(options, membership, self.tree, self.root).await?)
    }
}
