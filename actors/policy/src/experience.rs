//! What a policy has learned over time and cannot read off the cluster, for the policy that takes over.

use serde::{Deserialize, Serialize};

use crate::caution::Caution;
use crate::demand::Demand;
use crate::event::{KernelNo, Micros};

/// A few hundred bytes, and some twenty for each kernel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Experience {
    pub manner: Manner,
    pub demands: Vec<(KernelNo, Demand)>,
}

/// What was learned about the cluster as a whole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manner {
    /// For each span of rest: the seconds that kernels rested in it, and the cells that ended such a rest.
    pub(crate) rests: Vec<(u64, u64)>,
    pub(crate) caution: Caution,
    /// How long hosts take to start.
    pub(crate) host_start: Micros,
}

impl Manner {
    /// Whether only the seconds of rest can differ, which grow for hours after the last cell.
    pub fn has_seen_as_much(&self, other: &Self) -> bool {
        let cells = |manner: &Self| manner.rests.iter().map(|(_, cells)| *cells).collect::<Vec<_>>();
        cells(self) == cells(other) && self.caution == other.caution && self.host_start == other.host_start
    }
}
