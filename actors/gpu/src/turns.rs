//! The `[turns]` table of `cluster.toml`, and what its rules ask of the holder of a lease.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;

/// `[turns]`: who gets GPUs when there are too few.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TurnOptions {
    /// The seconds after which a user's past GPU time counts half in the queue. Default: `3600`.
    pub half_life: u32,
    /// The weight of each group's members. A user's GPU time is divided by the highest weight among their groups, or by
    /// 1.
    pub weights: BTreeMap<String, u32>,
    /// The seconds for which users with less GPU time may overtake a waiting cell. At most half of `[kernel] gpu_wait`
    /// counts. Default: `300`.
    pub overtake: u32,
    /// The seconds for which a training keeps its GPUs before it yields them to a cell. It runs ten times as long before
    /// it yields to a training that has yielded itself. Default: `30`.
    pub least_run: u32,
    /// The seconds after which any cell is interrupted if another one waits for its GPUs. Default: no limit.
    pub longest_run: Option<u32>,
    /// The number of GPUs that each host keeps for short cells. Default: `0`.
    pub short_gpus: u32,
    /// The seconds after which a cell on one of `short_gpus` is interrupted if another one waits. Default: `120`.
    pub short_run: u32,
}

/// The ledger's news for the holder of a lease.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Recall {
    /// The admin's limit, once half of it has passed.
    pub limit: Option<RunLimit>,
    pub urge: Option<Urge>,
}

/// The seconds after which a lease has to end for a request that waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RunLimit {
    Longest(u32),
    /// Older leases have all devices but those that are kept for short cells.
    Short(u32),
}

/// The reason why a holder is to give its devices to a request that waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Urge {
    /// The holder has offered to yield, and has had its turn.
    Turn,
    /// The lease is older than its limit.
    Limit,
}

impl Default for TurnOptions {
    fn default() -> Self {
        Self {
            half_life: 3_600,
            weights: BTreeMap::new(),
            overtake: 300,
            least_run: 30,
            longest_run: None,
            short_gpus: 0,
            short_run: 120,
        }
    }
}

impl TurnOptions {
    /// The keys that are 0 and must not be.
    pub fn zeros(&self) -> impl Iterator<Item = &'static str> {
        let values = [
            ("half_life", Some(self.half_life)),
            ("weights", self.weights.values().copied().min()),
            ("overtake", Some(self.overtake)),
            ("least_run", Some(self.least_run)),
            ("longest_run", self.longest_run),
            ("short_run", Some(self.short_run)),
        ];
        values.into_iter().filter(|it| it.1 == Some(0)).map(|it| it.0)
    }

    /// The mean life of past GPU time. A GPU that is held for ever counts as much as this time.
    pub fn memory(&self) -> Duration {
        seconds(self.half_life.max(1)).div_f64(std::f64::consts::LN_2)
    }
}

impl RunLimit {
    pub fn time(self) -> Duration {
        let (Self::Longest(time) | Self::Short(time)) = self;
        seconds(time)
    }
}

pub(crate) fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}
