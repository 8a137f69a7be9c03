//! What notebook services do today: a reservation that ends when nobody uses it.

use crate::containers::{Life, Rules, simulate, whole};
use crate::costs::Costs;
use crate::run::Run;
use crate::workload::Workload;

/// Half an hour, as the original's preset `adobe-sensei` has it.
const IDLE_US: u64 = 30 * 60 * 1_000_000;

/// A reservation that is taken back after 30 minutes without a cell: `delay = 0` while the session has it, else
/// `queue + host start + cold start + load`.
///
/// A session holds the GPUs of its largest cell. Its first cell waits for a host if none has room, as under every other policy. What the
/// user has to run again by hand after a reclaim is not counted: the state is taken to be saved and loaded.
pub(crate) fn reservation_reclaim(workload: &Workload, costs: &Costs, hosts_max: u32, seed: u64) -> Run {
    let rules = Rules {
        life: Life::Idle { after_us: IDLE_US },
        warm_per_host: 0,
        parts: whole,
    };
    simulate(workload, costs, hosts_max, seed, rules)
}
