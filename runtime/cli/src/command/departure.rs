//! Waits until the cells have left a host that is drained or paused.

use std::time::{Duration, Instant};

use crate::client::Kernel;

/// An idle session is handed over within this time, unless it is very large or cannot leave. A stop hands it over too.
const HAND_OVER_WITHIN: Duration = Duration::from_secs(30);

/// The wait for one host.
pub(super) struct Departure {
    host: String,
    /// When a cell was last seen on the host.
    busy_at: Instant,
}

impl Departure {
    pub(super) fn from(host: &str) -> Self {
        Self {
            host: host.to_owned(),
            busy_at: Instant::now(),
        }
    }

    /// The reason to wait longer, in words. None when the host's node can stop without cutting a cell.
    pub(super) fn obstacle(&mut self, kernels: &[Kernel]) -> Option<String> {
        let host = &self.host;
        let mut here = kernels.iter().filter(|kernel| kernel.executor.as_ref() == Some(host));
        if let Some(kernel) = here.clone().find(|kernel| kernel.state == "busy") {
            self.busy_at = Instant::now();
            return Some(format!("waiting for a cell of kernel {} on {host}", kernel.id));
        }
        let can_leave = |kernel: &Kernel| !kernel.asleep && kernel.replicas.len() > 1;
        let is_awaited = self.busy_at.elapsed() < HAND_OVER_WITHIN && here.any(can_leave);
        is_awaited.then(|| format!("idle sessions are leaving {host}"))
    }
}
