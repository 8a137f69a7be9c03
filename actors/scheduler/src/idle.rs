//! The `[idle]` table, and its rule that deletes kernels. Replicas fall asleep by themselves.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use nbos_control::KernelRecord;
use nbos_control::internal::ControlCommand;
use nbos_protocol::time::now_us;
use nbos_protocol::{HOST_PATH, HostReply, HostRequest, ReplicaInfo};
use serde::Deserialize;

use crate::actor::Arguments;

/// Longest time between two looks.
const LOOK_EVERY: Duration = Duration::from_secs(600);

/// Hosts answer from memory.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// What hosts have said counts this long: a user may have come back since.
const FRESH_US: u64 = 3_000_000;

/// Seconds without use; 0 means never.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Idle {
    /// After this many seconds without a cell or background work, a session's Python processes are stopped. Its
    /// variables are kept, and the next cell wakes it. 0 means never.
    pub sleep_after: u64,
    /// After this many seconds without use, a kernel is deleted with its variables. 0 means never.
    pub delete_after: u64,
}

impl Default for Idle {
    fn default() -> Self {
        Self {
            sleep_after: 7_200,
            delete_after: 0,
        }
    }
}

/// Runs on every control node until it is aborted; the leader alone deletes.
pub(crate) async fn keep_deleting(scheduler: Arguments) {
    let after = scheduler.idle.delete_after;
    loop {
        tokio::time::sleep((Duration::from_secs(after) / 4).min(LOOK_EVERY)).await;
        if !scheduler.leads() {
            continue;
        }
        let (state, asked_us) = (scheduler.state(), now_us());
        let ask = |host| scheduler.mesh.ask(host, HOST_PATH, &HostRequest::Infos, ANSWER_WITHIN);
        let mut idle = BTreeMap::new();
        for answer in join_all(state.hosts.keys().map(ask)).await {
            if let Ok(HostReply::Infos(infos)) = answer {
                idle.extend(
                    infos
                        .iter()
                        .filter_map(|info: &ReplicaInfo| Some((info.replica, info.idle_since_us?))),
                );
            }
        }
        let before_us = asked_us.saturating_sub(after.saturating_mul(1_000_000));
        for kernel in state.kernels.values() {
            if is_unused(kernel, &idle, before_us) && now_us() < asked_us + FRESH_US {
                tracing::warn!(kernel = %kernel.id, owner = kernel.spec.owner(), after, "idle kernel is deleted");
                // The next look tries again.
                let _ = scheduler.propose(ControlCommand::DeleteKernel { id: kernel.id }).await;
            }
        }
    }
}

/// Every replica has to say so, by its id in `idle`: a silent one may be running a cell.
fn is_unused(kernel: &KernelRecord, idle: &BTreeMap<u64, u64>, before_us: u64) -> bool {
    let mut replicas = kernel.placements().map(|placement| idle.get(&placement.replica));
    kernel.created_us < before_us && replicas.all(|since| since.is_some_and(|since| *since < before_us))
}
