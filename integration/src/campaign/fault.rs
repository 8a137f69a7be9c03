//! The faults of a campaign. Each one ends by itself, and takes no more than the cluster promises to survive.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::time::sleep;

use super::machines::{Machines, NAMES};
use crate::network::Barrier;
use crate::process::signal;
use crate::seed::Seed;

/// Milliseconds that a fault lasts: unnoticed, about as long as a suspicion takes, and until the host counts as down.
const LASTS: [u64; 5] = [300, 1_100, 1_500, 3_000, 7_000];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    KillNode,
    KillMachine,
    KillPython,
    KillAll,
    /// SIGTERM, as for an upgrade.
    StopNode,
    StopAll,
    /// SIGSTOP of the node alone; its Python processes go on.
    FreezeNode,
    FreezeMachine,
    DamageSnapshot,
    LoseDisk,
    /// The sessions are left alone until one of them hibernates.
    Sleep,
    /// Nothing fails, so nothing may be refused or lost.
    Calm,
    /// A member is removed, and an empty machine joins in its place.
    ReplaceMember,
    FillDisk,
    StallDisk,
    CutHost,
    CutLink,
}

impl Fault {
    pub(super) const ALL: [Self; 17] = [
        Self::KillNode,
        Self::KillMachine,
        Self::KillPython,
        Self::KillAll,
        Self::StopNode,
        Self::StopAll,
        Self::FreezeNode,
        Self::FreezeMachine,
        Self::DamageSnapshot,
        Self::LoseDisk,
        Self::Sleep,
        Self::Calm,
        Self::ReplaceMember,
        Self::FillDisk,
        Self::StallDisk,
        Self::CutHost,
        Self::CutLink,
    ];

    pub(super) fn needs_namespaces(self) -> bool {
        matches!(self, Self::FillDisk | Self::StallDisk | Self::CutHost | Self::CutLink)
    }

    /// Whether the node that it strikes ends.
    pub(super) fn ends_node(self) -> bool {
        use Fault::{DamageSnapshot, KillMachine, KillNode, LoseDisk, ReplaceMember, StopNode};
        matches!(
            self,
            KillNode | KillMachine | StopNode | DamageSnapshot | LoseDisk | ReplaceMember
        )
    }

    pub(super) fn ends_all(self) -> bool {
        matches!(self, Self::KillAll | Self::StopAll)
    }

    /// Returns when the fault is over. Nodes that it has ended are started again.
    pub(super) async fn strike(self, machines: &mut Machines, host: &str, mut seed: Seed) {
        let lasts = Duration::from_millis(*seed.one_of(&LASTS));
        sleep(seed.up_to(Duration::from_millis(3_000))).await;
        println!("{} {self:?} at {host} for {lasts:?}", super::now());
        match self {
            Self::KillNode => machines.end(&[host], Signal::SIGKILL).await,
            Self::KillMachine => machines.crash(host).await,
            Self::KillPython => kill_python(machines, host).await,
            Self::KillAll => machines.end(&NAMES, Signal::SIGKILL).await,
            Self::StopNode => machines.end(&[host], Signal::SIGTERM).await,
            Self::StopAll => machines.end(&NAMES, Signal::SIGTERM).await,
            Self::FreezeNode => {
                signal(machines.pid(host), Signal::SIGSTOP);
                sleep(lasts).await;
                signal(machines.pid(host), Signal::SIGCONT);
            }
            Self::FreezeMachine => machines.freeze(host, lasts).await,
            Self::DamageSnapshot => {
                machines.crash(host).await;
                damage(machines, host, &mut seed);
            }
            Self::LoseDisk => {
                machines.crash(host).await;
                machines.wipe(host);
            }
            Self::Sleep | Self::Calm => {}
            Self::ReplaceMember => return machines.replace(host).await,
            Self::FillDisk => {
                // Chunks leave the last 256 MiB to the log. Cells write their own files, so some room stays for them.
                let filler = machines.fill(host, 100);
                sleep(lasts).await;
                fs::remove_file(filler).expect("the disk was filled");
            }
            Self::StallDisk => machines.stall(host, lasts).await,
            Self::CutHost | Self::CutLink => {
                let network = machines
                    .network
                    .as_ref()
                    .expect("invariant: drawn only with namespaces");
                let others: Vec<&str> = NAMES.into_iter().filter(|other| *other != host).collect();
                if self == Self::CutHost {
                    network.separate(host, *seed.one_of(&Barrier::ALL));
                } else {
                    let other = *seed.one_of(&others);
                    network.cut_link(host, other);
                }
                sleep(lasts).await;
                network.join(host);
            }
        }
        if self.ends_node() || self.ends_all() {
            sleep(lasts).await;
            machines.boot();
        }
    }
}

async fn kill_python(machines: &Machines, host: &str) {
    let kernels = machines.client().cluster_kernels().await.unwrap_or_default();
    let replicas = kernels.iter().flat_map(|kernel| &kernel.replicas);
    for pid in replicas.filter_map(|replica| replica.pid) {
        machines.kill_on(host, pid);
    }
}

/// Flips one bit in a snapshot, or near the beginning of the log where the node has no snapshot yet.
fn damage(machines: &Machines, host: &str, seed: &mut Seed) {
    let files = |dir: &str, extension: &str| {
        let entries = fs::read_dir(machines.node_dir(host).join("consensus").join(dir));
        let paths = entries.into_iter().flatten().flatten().map(|entry| entry.path());
        let mut files: Vec<PathBuf> = paths
            .filter(|path| path.extension() == Some(extension.as_ref()))
            .collect();
        files.sort();
        files
    };
    let snapshots = files("snapshots", "snapshot");
    let file = match files("log", "wal").first() {
        _ if !snapshots.is_empty() => seed.one_of(&snapshots).clone(),
        Some(segment) => segment.clone(),
        None => return,
    };
    let mut bytes = fs::read(&file).expect("the file is read");
    let anywhere = seed.between(0, bytes.len().saturating_sub(1) as u64) as usize;
    let at = if snapshots.is_empty() { 40 } else { anywhere };
    if let Some(byte) = bytes.get_mut(at) {
        *byte ^= 1;
        println!("byte {at} of {} is damaged", file.display());
        fs::write(&file, bytes).expect("the file is written");
    }
}
