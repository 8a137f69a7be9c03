//! Bounds the CUDA contexts that idle sessions keep on a GPU. Each takes some hundred megabytes for as long as its process lives. Pure.

use std::time::Duration;

use nbos_gpu::{GpuInfo, GpuProcess};
use nbos_protocol::KernelId;

/// Idle contexts may take this part of a GPU's memory. Libraries such as vLLM refuse to start with less than nine tenths free.
const PART: u64 = 10;

/// An idle session whose process can end without a loss.
pub(crate) struct Idle {
    /// Unix time.
    pub(crate) since: Duration,
    pub(crate) kernel: KernelId,
    pub(crate) pid: u32,
}

/// Whether the contexts on a GPU may be too many. `context` is the most that one takes.
pub(crate) fn is_crowded(gpu: &GpuInfo, context: u64) -> bool {
    gpu.processes.len() > 1 && sum(gpu.processes.iter(), context) > gpu.memory_total / PART
}

/// The sessions whose processes have to end, those that have been idle longest first. `holder` is the process of the session that has the GPU
/// or had it last: it stays, and counts only while its cell does not run.
pub(crate) fn surplus(gpu: &GpuInfo, context: u64, holder: Option<u32>, idle: &[Idle]) -> Vec<KernelId> {
    let is_at_work = |process: &&GpuProcess| gpu.lease.is_some() && Some(process.pid) == holder;
    let mut taken = sum(gpu.processes.iter().filter(|process| !is_at_work(process)), context);
    let mut candidates: Vec<&Idle> = idle.iter().filter(|idle| Some(idle.pid) != holder).collect();
    candidates.sort_by_key(|idle| (idle.since, idle.kernel));
    let mut ending = Vec::new();
    for idle in candidates {
        let own = sum(gpu.processes.iter().filter(|process| process.pid == idle.pid), context);
        if own > 0 && taken > gpu.memory_total / PART {
            taken -= own;
            ending.push(idle.kernel);
        }
    }
    ending
}

/// Memory beyond a context is a copy of tensors, which goes when another session needs the GPU.
fn sum<'a>(processes: impl Iterator<Item = &'a GpuProcess>, context: u64) -> u64 {
    processes
        .map(|process| process.memory.unwrap_or(context).min(context))
        .sum()
}

#[cfg(test)]
mod tests {
    use nbos_gpu::DeviceState;

    use super::*;

    #[test]
    fn the_oldest_contexts_go_until_a_tenth_is_left() {
        let processes = [(1, 500), (2, 500), (3, 500), (4, 500), (5, 9_000)].map(|(pid, memory)| GpuProcess {
            pid,
            memory: Some(memory),
        });
        let gpu = |memory_total| GpuInfo {
            processes: processes.to_vec(),
            ..crate::load::tests::device(DeviceState::Free, memory_total)
        };
        // Process 1 has pinned variables, and process 6 is on another GPU.
        let idle = [(5, 0), (6, 1), (4, 2), (2, 3), (3, 4)].map(|(pid, since)| Idle {
            since: Duration::from_secs(since),
            kernel: KernelId::random(),
            pid,
        });
        let ending = |memory_total| {
            let ending = surplus(&gpu(memory_total), 500, Some(5), &idle);
            let pid_of = |kernel| idle.iter().find(|idle| idle.kernel == kernel).map(|idle| idle.pid);
            ending.into_iter().filter_map(pid_of).collect::<Vec<_>>()
        };
        assert_eq!([25_000, 15_360, 1_000].map(ending), [vec![], vec![4, 2], vec![4, 2, 3]]);
        assert_eq!(
            [25_000, 15_360].map(|total| is_crowded(&gpu(total), 500)),
            [false, true]
        );
    }
}
