//! The host ends Python processes of idle sessions before it runs out of memory: their state is in the log, and the next request
//! for such a session starts a process that has it. Without this the kernel would kill a process of its own choice. The same is done
//! where their CUDA contexts take too much of a GPU.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use nbos_control::ControlHandle;
use nbos_gpu::Gpus;
use nbos_gpu::memory::Memory;
use nbos_kernel::ReplicaHandle;
use nbos_mesh::NodeName;
use nbos_protocol::internal::Pin;
use nbos_protocol::{KernelId, ReplicaInfo};
use nbos_supervision::SupervisorHandle;

use crate::contexts::{self, Idle};
use crate::plan::placed;

/// How often to look. A process that reads a large file takes some gigabytes in this time.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Of the memory that the host may use, this part is to stay free...
const FREE_PART: u64 = 20;

/// ...and this much is enough, however large the host is.
const FREE_ENOUGH: u64 = 16 << 30;

/// A session that ran a cell in this time is in use.
const USED_LATELY: Duration = Duration::from_secs(60);

/// A replica answers at once or is hung.
const INFO_WITHIN: Duration = Duration::from_millis(400);

fn is_short(memory: Memory) -> bool {
    memory.available < (memory.total / FREE_PART).min(FREE_ENOUGH)
}

/// The host chooses the session that has been idle longest, unless even that session was used a moment ago.
fn choose(now: Duration, idle: impl Iterator<Item = (Duration, KernelId)>) -> Option<KernelId> {
    idle.min()
        .filter(|(since, _)| *since + USED_LATELY <= now)
        .map(|(_, kernel)| kernel)
}

/// Looks at the host's memory and at its real GPUs now and then, and has processes end whenever there is too little.
pub(crate) async fn spare(host: NodeName, control: ControlHandle, replicas: SupervisorHandle, gpus: Gpus) {
    let has_real_gpus = gpus.real_uuids().next().is_some();
    loop {
        tokio::time::sleep(nbos_supervision::until_next(LOOK_EVERY)).await;
        let memory = Memory::of_host();
        let mut crowded = match has_real_gpus {
            true => gpus.inventory().await.unwrap_or_default(),
            false => Vec::new(),
        };
        crowded.retain(|gpu| contexts::is_crowded(gpu, gpus.context()));
        let available = memory.available / 2;
        let is_tight = is_short(Memory { available, ..memory });
        if !is_tight && crowded.is_empty() {
            continue;
        }
        let view = control.view();
        let here: BTreeMap<KernelId, ReplicaHandle> = placed(&view, &host)
            .filter_map(|kernel| Some((kernel.id, replicas.child(&kernel.id.to_string())?.into())))
            .collect();
        // Spare processes go before any session has to.
        if is_tight {
            here.values().for_each(ReplicaHandle::end_spare);
        }
        let asked = here.values().map(|replica| replica.info(INFO_WITHIN));
        let infos: Vec<ReplicaInfo> = join_all(asked).await.into_iter().flatten().collect();
        let idle: Vec<Idle> = infos.iter().filter_map(can_end).collect();
        let mut ending = Vec::new();
        let oldest = choose(
            nbos_protocol::time::now(),
            idle.iter().map(|idle| (idle.since, idle.kernel)),
        );
        if let Some(kernel) = oldest.filter(|_| is_short(memory)) {
            let available = memory.available >> 20;
            tracing::warn!(%kernel, available_mib = available, "memory is short, the python process of an idle session ends");
            ending.push(kernel);
        }
        for gpu in &crowded {
            let holder = gpu.lease.as_ref().map(|lease| &lease.holder).or(gpu.kept_by.as_ref());
            let holder = holder.and_then(|holder| KernelId::parse(holder));
            let holder = infos
                .iter()
                .find(|info| Some(info.kernel) == holder)
                .and_then(|info| info.pid);
            for kernel in contexts::surplus(gpu, gpus.context(), holder, &idle) {
                tracing::info!(%kernel, gpu = gpu.index, "a gpu has too many contexts, the python process of an idle session ends");
                ending.push(kernel);
            }
        }
        ending
            .iter()
            .filter_map(|kernel| here.get(kernel))
            .for_each(ReplicaHandle::unload);
    }
}

/// Since when the replica has a process that could end.
fn can_end(info: &ReplicaInfo) -> Option<Idle> {
    let has_pins = info
        .pinned
        .iter()
        .any(|pinned| Pin::from(pinned.clone()).keeps_process_on(info.host.as_str()));
    Some(Idle {
        since: Duration::from_micros(info.idle_since_us.filter(|_| !has_pins)?),
        kernel: info.kernel,
        pid: info.pid?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_session_that_was_used_least_lately_makes_room() {
        assert_eq!(
            [1, 50].map(|available| is_short(Memory { total: 100, available })),
            [true, false]
        );
        let at = Duration::from_secs;
        let (later, earlier) = ((at(50), KernelId::random()), (at(0), KernelId::random()));
        assert_eq!(choose(at(50), [later, earlier].into_iter()), None, "both ran lately");
        assert_eq!(choose(at(120), [later, earlier].into_iter()), Some(earlier.1));
        assert_eq!(choose(at(100), [later].into_iter()), None);
        assert_eq!(choose(at(120), [later].into_iter()), Some(later.1));
    }
}
