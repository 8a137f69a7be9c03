//! The actor that tells gateways this node's vitals and the newest lines of its log.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use nbos_gpu::memory::Memory;
use nbos_mesh::{Mesh, Post};
use nbos_protocol::health::{MONITOR_PATH, MonitorRequest, Room, Vitals};
use nbos_protocol::{NodeReport, TreeNode, histogram};
use nbos_supervision::{ChildSpec, Restart, Tree};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use serde_json::json;
use tokio::sync::Semaphore;

use super::{Operation, usage};

/// A disk that takes longer is left out of the answer.
const DISKS_WITHIN: Duration = Duration::from_millis(300);

/// So many lines fit into one message of the mesh.
const MAX_LINES: usize = 1_000;

#[derive(Clone)]
pub(crate) struct Monitor {
    mesh: Mesh,
    tree: Tree,
    operation: Operation,
    disks: Arc<[(&'static str, PathBuf)]>,
    /// One thread looks at the disks, because a file server that is away holds each thread for ever.
    looking: Arc<Semaphore>,
}

struct MonitorActor;

impl Monitor {
    /// `disks` has a directory on each disk that the node writes to, with its use.
    pub(crate) fn child(
        mesh: Mesh,
        tree: Tree,
        operation: Operation,
        disks: Vec<(&'static str, PathBuf)>,
    ) -> ChildSpec {
        let monitor = Self {
            mesh,
            tree,
            operation,
            disks: disks.into(),
            looking: Arc::new(Semaphore::new(1)),
        };
        ChildSpec::actor("monitor", "monitor", Restart::Permanent, || MonitorActor, monitor)
    }

    async fn vitals(&self) -> Vitals {
        let (memory, disks) = (Memory::of_host(), self.disks().await.unwrap_or_default());
        let status = self.operation.group.borrow().clone();
        let leader = status.and_then(|status| status.borrow().leader.clone());
        Vitals {
            version: NodeReport::VERSION.to_owned(),
            leads: leader.is_some_and(|(_, node)| node == *self.mesh.local()),
            memory: Room {
                total: memory.total,
                available: memory.available,
            },
            disks,
            certificates: self.operation.certificates.borrow().clone(),
            restarts: restarts(&self.tree.snapshot()),
            histograms: histogram::all(),
        }
    }

    async fn disks(&self) -> Option<BTreeMap<String, Room>> {
        let (turn, disks) = (
            Arc::clone(&self.looking).try_acquire_owned().ok()?,
            Arc::clone(&self.disks),
        );
        let look = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            let room = |(name, dir): &(&str, PathBuf)| {
                let disk = nix::sys::statvfs::statvfs(dir).ok()?;
                let total = disk.blocks() * disk.fragment_size();
                let available = disk.blocks_available() * disk.fragment_size();
                Some(((*name).to_owned(), Room { total, available }))
            };
            disks.iter().filter_map(room).collect()
        });
        tokio::time::timeout(DISKS_WITHIN, look).await.ok()?.ok()
    }
}

impl Actor for MonitorActor {
    type Msg = Post;
    type State = Monitor;
    type Arguments = Monitor;

    async fn pre_start(&self, myself: ActorRef<Post>, monitor: Monitor) -> Result<Monitor, ActorProcessingErr> {
        monitor.mesh.register(MONITOR_PATH, myself.get_derived());
        Ok(monitor)
    }

    async fn handle(
        &self,
        _: ActorRef<Post>,
        Post(delivery): Post,
        monitor: &mut Monitor,
    ) -> Result<(), ActorProcessingErr> {
        if let Some((request, caller)) = delivery.question() {
            let answer = match request {
                MonitorRequest::Vitals => json!(monitor.vitals().await),
                MonitorRequest::Usage { pid } => {
                    // Measuring takes a while, and other questions must not wait for it.
                    nbos_supervision::spawn(async move { caller.answer(&json!(usage::of(pid).await).to_string()) });
                    return Ok(());
                }
                MonitorRequest::Log {
                    containing,
                    after_us,
                    most,
                } => {
                    json!(crate::log::newest(
                        monitor.mesh.local(),
                        &containing,
                        after_us,
                        most.min(MAX_LINES)
                    ))
                }
            };
            caller.answer(&answer.to_string());
        }
        Ok(())
    }
}

fn restarts(node: &TreeNode) -> u64 {
    u64::from(node.restarts) + node.children.iter().map(restarts).sum::<u64>()
}
