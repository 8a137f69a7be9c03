//! Gives more replicas to kernels that have fewer than the cluster's rules say, and parts replicas that share a machine.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use nbos_control::internal::{ControlCommand, Locations};
use nbos_control::{KernelRecord, MAX_MOVES, Move, Why};
use nbos_protocol::rules::Rules;
use nbos_protocol::time::now_us;
use nbos_protocol::{KernelId, Level, NodeName};

use crate::actor::{Arguments, homes};
use crate::choice::{Cluster, When, newcomers};
use crate::mover;

/// The other moves are left to lost hosts and to cells that wait.
const AT_ONCE: usize = MAX_MOVES / 2;

/// A kernel whose last move came to nothing, for example on a full disk, is tried again after this time.
const AGAIN_AFTER: Duration = Duration::from_secs(30);

/// The pause between two searches for kernels whose replicas share a machine.
const SPREAD_EVERY: Duration = Duration::from_secs(2);

/// When the leader last began to add a replica to each kernel.
#[derive(Default)]
pub(crate) struct Growth(BTreeMap<KernelId, Instant>);

impl Growth {
    /// Begins the growth of one kernel. The change of the control state leads to the next look.
    pub(crate) async fn look(&mut self, scheduler: &Arguments) {
        self.0.retain(|_, began| began.elapsed() < AGAIN_AFTER);
        let Some((kernel, to)) = self.next(scheduler) else {
            return;
        };
        tracing::info!(%kernel, %to, "kernel gains a replica");
        self.0.insert(kernel, Instant::now());
        let command = ControlCommand::BeginMove {
            kernel,
            from: Move::NO_REPLICA,
            to,
            why: Why::Asked,
            at_us: now_us(),
        };
        scheduler.record(command).await;
    }

    fn next(&self, scheduler: &Arguments) -> Option<(KernelId, NodeName)> {
        let (state, rules) = (scheduler.state(), scheduler.rules());
        let rests = |kernel: &KernelRecord| kernel.undone.is_some() && self.0.contains_key(&kernel.id);
        let is_short = |kernel: &&KernelRecord| kernel.replicas.len() < rules.replicas && !rests(kernel);
        let mut short = state.kernels.values().filter(is_short).peekable();
        if short.peek().is_none() || state.level() < Level::RULES || state.moves().count() >= AT_ONCE {
            return None;
        }
        scheduler.seen(&state, |cluster| {
            short.find_map(|kernel| Some((kernel.id, next_host(cluster, kernel, &rules)?)))
        })
    }
}

/// Runs on every control node. Replicas share a machine after a move for a waiting cell, or after a time with too few machines.
pub(crate) async fn keep_spreading(scheduler: Arguments) {
    // The key has the newest replica, so that a kernel rests only after a try that has changed nothing.
    let key = |kernel: &KernelRecord| (kernel.id, kernel.replicas.iter().map(|it| it.replica).max());
    let mut tried: BTreeMap<_, Instant> = BTreeMap::new();
    let mut view = scheduler.view.clone();
    while view.wait_for(|state| Locations::of(state).differ()).await.is_ok() {
        tokio::time::sleep(nbos_supervision::until_next(SPREAD_EVERY)).await;
        if !scheduler.leads() {
            continue;
        }
        tried.retain(|_, at| at.elapsed() < AGAIN_AFTER);
        let crowded: Vec<KernelRecord> = scheduler.seen(&scheduler.state(), |cluster| {
            let due = cluster
                .state
                .kernels
                .values()
                .filter(|it| !tried.contains_key(&key(it)));
            let room = AT_ONCE.saturating_sub(cluster.state.moves().count());
            due.filter(|it| cluster.relief(it, &[]).is_some())
                .take(room)
                .cloned()
                .collect()
        });
        for kernel in crowded {
            tried.insert(key(&kernel), Instant::now());
            relieve(&scheduler, &kernel).await;
        }
    }
}

/// Moves a standby that holds nothing pinned. A waiting cell may need any replica's host, so its kernel stays as it is.
async fn relieve(scheduler: &Arguments, kernel: &KernelRecord) {
    let asked = kernel
        .replicas
        .iter()
        .map(|it| mover::info(scheduler, kernel.id, &it.host, SPREAD_EVERY));
    let infos = Vec::from_iter(join_all(asked).await.into_iter().flatten());
    if infos.len() < kernel.replicas.len() || infos.iter().any(|info| info.awaited.is_some()) {
        return;
    }
    let kept = Vec::from_iter(infos.iter().flat_map(|info| homes(info).chain(info.executor.clone())));
    if let Some((from, to)) = scheduler.seen(&scheduler.state(), |cluster| cluster.relief(kernel, &kept)) {
        tracing::info!(kernel = %kernel.id, %from, %to, "replica leaves a machine or zone that has too many");
        // A move that does not begin is tried again later.
        let _ = scheduler
            .begin_move(kernel.id, (Some(from), Some(to)), When::Ever, Why::Foresight)
            .await;
    }
}

/// The host for a kernel's next replica, if the kernel can gain one now. Pure.
fn next_host(cluster: &Cluster<'_>, kernel: &KernelRecord, rules: &Rules) -> Option<NodeName> {
    let is_whole = kernel.replicas.iter().all(|replica| cluster.up.contains(&replica.host));
    if !is_whole || kernel.moving.is_some() || cluster.state.fixed(kernel).is_some() {
        return None;
    }
    let mut hosts = newcomers(cluster, kernel);
    hosts.sort_by_key(|host| rules.witnesses.contains(host));
    // An even number of replicas survives no more losses than one fewer, so it is only a step on the way.
    let count = kernel.replicas.len();
    let needed = (1 + count % 2).min(rules.replicas - count);
    (hosts.len() >= needed).then(|| hosts.swap_remove(0))
}
