//! What a host has to give at the moment, as it tells the control nodes every second or two. Not part of the control log: it is old when it
//! is read, and decisions that need certainty are made by the host's own ledger.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nbos_control::{GpuModel, HostLoad};
use nbos_mesh::NodeName;
use parking_lot::Mutex;

/// The newest load of every host, as a control node has heard it. A cheap clone.
#[derive(Clone, Default)]
pub struct Loads(Arc<Mutex<BTreeMap<NodeName, Report>>>);

struct Report {
    heard: Instant,
    load: HostLoad,
    models: Vec<GpuModel>,
}

/// A host that has not told its load for this long is not counted on.
const STALE: Duration = Duration::from_secs(5);

impl Loads {
    pub(crate) fn hear(&self, host: NodeName, load: HostLoad, models: Vec<GpuModel>) {
        let heard = Instant::now();
        self.0.lock().insert(host, Report { heard, load, models });
    }

    /// Those that are not stale.
    pub fn newest(&self) -> BTreeMap<NodeName, HostLoad> {
        self.fresh(|report| report.load.clone())
    }

    /// The GPUs of the same hosts.
    pub(crate) fn models(&self) -> BTreeMap<NodeName, Vec<GpuModel>> {
        self.fresh(|report| report.models.clone())
    }

    fn fresh<T>(&self, part: impl Fn(&Report) -> T) -> BTreeMap<NodeName, T> {
        let reports = self.0.lock();
        let fresh = reports.iter().filter(|(_, report)| report.heard.elapsed() < STALE);
        fresh.map(|(host, report)| (host.clone(), part(report))).collect()
    }
}
