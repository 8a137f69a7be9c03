//! What came of a simulation.

use serde::Serialize;

/// A cell whose code runs later than this did not start at once, even if its GPUs were free.
pub(crate) const AT_ONCE_US: u64 = 1_000_000;

/// The work of a cluster with replicas, beside its cells.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Traffic {
    /// The sessions of all replicas that moved.
    pub moved_bytes: f64,
    /// The changes of cells, once for each standby.
    pub replicated_bytes: f64,
    /// Processes that were replaced because a cell got other devices.
    pub new_processes: u64,
}

/// What one policy made of a workload. Times are microseconds from the start of the window.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Run {
    /// Of each cell that ended, from the moment at which it was ready until its code ran on its GPUs.
    pub delays_us: Vec<u64>,
    /// The same until its reply.
    pub completions_us: Vec<u64>,
    /// Cells that got their GPUs at once: nothing had to be started, moved or waited for, and their code ran within a second.
    pub at_once: u64,
    /// Cells that ran where the cell of their session before them did, and all that had one before them.
    pub reused: u64,
    pub followers: u64,
    /// Replicas (or containers) that moved for a cell that waited, and ahead of need.
    pub migrations: u64,
    pub background_migrations: u64,
    /// Time that cells spent waiting for a process or a container to start cold, all together.
    pub cold_us: u64,
    /// Executors that changed ahead of need.
    pub handovers: u64,
    /// Cells that were cut short by the loss of their host, and run again.
    pub cut: u64,
    /// GPU-microseconds in which cells computed.
    pub active: u128,
    /// GPU-microseconds in which GPUs were lent to cells, with what it took to begin and end them, or reserved for sessions.
    pub held: u128,
    /// Replica-microseconds of replicas that stood by.
    pub standby_us: u128,
    /// Provisioned hosts (or single GPUs, for those who rent them so).
    pub provisioned: Vec<Provisioned>,
    /// When the last cell ended.
    pub ended_us: u64,
}

/// GPUs that were paid for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Provisioned {
    pub from_us: u64,
    pub to_us: u64,
    pub gpus: u32,
}

impl Run {
    /// An empty one with room for so many cells.
    pub fn for_cells(count: usize) -> Self {
        Self {
            delays_us: Vec::with_capacity(count),
            completions_us: Vec::with_capacity(count),
            ..Self::default()
        }
    }

    /// Notes a cell that has ended.
    pub fn ended(&mut self, cell: Ended) {
        self.delays_us.push(cell.began_us - cell.ready_us);
        self.completions_us.push(cell.replied_us - cell.ready_us);
        self.active += u128::from(cell.computed_us) * u128::from(cell.gpus);
        self.ended_us = self.ended_us.max(cell.replied_us);
    }

    /// GPU-hours that were paid for until the last cell ended.
    pub fn provisioned_gpu_hours(&self) -> f64 {
        let until = |time: u64| u128::from(time.min(self.ended_us));
        let spans = self.provisioned.iter();
        let total: u128 = spans
            .map(|span| (until(span.to_us) - until(span.from_us)) * u128::from(span.gpus))
            .sum();
        gpu_hours(total)
    }

    pub fn active_gpu_hours(&self) -> f64 {
        gpu_hours(self.active)
    }
}

/// A cell's way through a policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ended {
    pub ready_us: u64,
    pub began_us: u64,
    pub replied_us: u64,
    /// How long it would compute if it had its GPUs for itself.
    pub computed_us: u64,
    pub gpus: u16,
}

/// Of GPU-microseconds.
pub fn gpu_hours(gpu_us: u128) -> f64 {
    gpu_us as f64 / 3_600e6
}
