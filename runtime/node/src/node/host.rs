//! The parts of a node with the role `host`.

use std::path::Path;
use std::time::Duration;

use nbos_accounts::Meter;
use nbos_consensus::Groups;
use nbos_files::{Files, Register};
use nbos_gpu::{GpuOptions, Gpus};
use nbos_host::{Host, Lender, PlannedStops};
use nbos_kernel::{HostServices, Sleepers};
use nbos_mesh::NodeName;
use nbos_objects::Depot;
use nbos_python::Guard;
use nbos_scheduler::ControlHandle;
use nbos_supervision::{ChildSpec, Intensity, Options};

use super::Boot;
use crate::config::Role;
use crate::membership::{Belongings, RosterCopy};

/// Restarts of replicas that a host tolerates in a window: one bad kernel must not take the host down.
const REPLICA_RESTARTS: u32 = 200;

/// While cells wait, a host asks this often how much GPU time their users have had on other hosts.
const SHARES_EVERY: Duration = Duration::from_secs(20);

impl Boot<'_> {
    pub(super) async fn host(
        &self,
        roster: &RosterCopy,
        groups: &Groups,
        control: &ControlHandle,
        guard: Guard,
        register: Option<Register>,
    ) -> anyhow::Result<(Option<Files>, Lender, PlannedStops)> {
        let mesh = roster.mesh();
        let host = self.root.nest("host", Options::one_for_one()).await?;
        let gpu_supervisor = host.nest("gpus", Options::one_for_one()).await?;
        let object_supervisor = host.nest("objects", Options::one_for_one()).await?;
        let mut often = Options::one_for_one();
        often.intensity = Intensity {
            max_restarts: REPLICA_RESTARTS,
            ..often.intensity
        };
        let replicas = host.nest("replicas", often).await?;
        let foreign = host.nest("foreign", often).await?;
        let warm = self.warm(&host, &guard).await?;
        let pythons = self.pythons(&host, &warm, control, &guard).await?;
        let objects = self.objects(mesh, &object_supervisor).await?;
        object_supervisor
            .add(Depot::child(mesh.clone(), objects.clone()))
            .await?;
        let files = register.map(|register| self.files(register, objects.clone(), mesh, control));
        let rules = self.rules(control);
        let meter = Meter::following(self.accounts(mesh), move || rules.get().users);
        host.add(ChildSpec::task_with("usage", meter.clone(), Meter::keep_reporting))
            .await?;
        roster.set_belongings(Belongings {
            files: files.clone(),
            meter: meter.clone(),
        });
        let stops = PlannedStops::new(mesh.local().clone(), control.clone(), replicas.clone());
        let stops = stops.following(self.rules(control));
        let drains = (stops.clone(), self.config.cells.drain_grace());
        host.add(ChildSpec::task_with("drains", drains, |(stops, grace)| {
            stops.follow_drains(grace)
        }))
        .await?;
        let services = HostServices {
            meter,
            kernel_limits: nbos_host::live_kernel_limits(control.clone(), self.rules(control)),
            spill: self.paths.dir.clone(),
            sleepers: Sleepers::new(self.paths.dir.join("asleep"), self.config.idle.options.sleep_after)
                .keeping(self.config.history.options)
                .with_spares(
                    self.config
                        .gpu
                        .spare_memory
                        .unwrap_or_else(|| nbos_gpu::memory::Memory::of_host().total / 4),
                ),
            mesh: mesh.clone(),
            groups: groups.clone(),
            objects,
            files: files.clone(),
            holders: nbos_host::holders(control.clone()),
            gpus: match self.plugins.gpus.clone() {
                Some(devices) => Gpus::start_with(devices, &self.config.gpu.options, &gpu_supervisor).await?,
                None => {
                    let (gpus, dir) = (
                        self.table.gpus.unwrap_or(GpuOptions::Simulated(0)),
                        self.paths.dir.join("gpus"),
                    );
                    Gpus::start(gpus, &self.config.gpu.options, &dir, self.tree, &gpu_supervisor).await?
                }
            },
            control: self
                .config
                .with_role(Role::Control)
                .map(|node| NodeName::from(node.name.as_str()))
                .collect(),
            guard,
            pythons,
            warm,
            options: self.kernels(),
        };
        let mut turns = self.config.turns.clone();
        // A cell has to become urgent well before it gives up.
        turns.overtake = turns
            .overtake
            .min(u32::try_from(services.options.gpu_wait / 2).unwrap_or(u32::MAX));
        let shares = (services.gpus.clone(), services.meter.clone(), turns.memory());
        services.gpus.set_rules(turns);
        host.add(ChildSpec::task_with("shares", shares, follow_shares)).await?;
        let lender = Lender::check(mesh, control, &services.gpus, self.config.kernel.options.is_isolated()).await?;
        let foreign_services = nbos_foreign::Services {
            host: services.clone(),
            sockets: self.sockets.to_owned(),
            lives: self.paths.dir.join("foreign"),
            prefix: self.prefix().map(Path::to_owned),
        };
        let arguments = nbos_host::Arguments {
            services,
            foreign: (foreign_services, foreign),
            control: control.clone(),
            tree: self.tree.clone(),
            replicas,
            replication: u32::try_from(self.config.cluster.replicas)?,
        };
        host.add(Host::child(arguments)).await?;
        Ok((files, lender, stops))
    }
}

/// No cell waits for this loop. Without control nodes, the ledger goes by the times that it has heard last.
async fn follow_shares((gpus, meter, within): (Gpus, Meter, Duration)) {
    loop {
        gpus.contended().await;
        if let Ok(times) = meter.used_elsewhere(within).await {
            gpus.note_elsewhere(times);
        }
        tokio::time::sleep(SHARES_EVERY).await;
    }
}
