//! Gives more replicas to kernels that have fewer than the cluster's rules say.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use nbos_control::internal::ControlCommand;
use nbos_control::{KernelRecord, MAX_MOVES, Move, Why};
use nbos_protocol::rules::Rules;
use nbos_protocol::time::now_us;
use nbos_protocol::{KernelId, Level, NodeName};

use crate::actor::Arguments;
use crate::choice::{Cluster, newcomers};

/// The other moves are left to lost hosts and to cells that wait.
const AT_ONCE: usize = MAX_MOVES / 2;

/// A kernel whose last move came to nothing, for example on a full disk, is tried again after this time.
const AGAIN_AFTER: Duration = Duration::from_secs(30);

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
