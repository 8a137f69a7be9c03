//! Why a kernel could not be placed.

use std::collections::BTreeMap;
use std::fmt;

use nbos_protocol::internal::{Coded, ErrorCode};
use serde::{Deserialize, Serialize};

use crate::event::Need;
use crate::ratio::Ratio;

/// Why one host cannot take a replica. If several reasons apply, the first counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Reason {
    Gpus,
    Vram,
    Memory,
    Draining,
    Away,
    Limit,
}

/// Why a kernel could not be placed, for users.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NotPlaced {
    pub(crate) need: Need,
    pub(crate) replicas: usize,
    pub(crate) limit: Ratio,
    /// Hosts that could take a replica.
    pub(crate) fitting: usize,
    pub(crate) reasons: BTreeMap<Reason, usize>,
}

impl Coded for NotPlaced {
    fn error_code(&self) -> ErrorCode {
        if self.by_limit_alone() {
            ErrorCode::HostsFull
        } else {
            ErrorCode::NoSuitableHosts
        }
    }
}

impl NotPlaced {
    /// The refusal of a kernel with so many replicas, of which `fitting` hosts could take one. `reasons` counts the other hosts.
    pub fn new(need: Need, replicas: usize, limit: Ratio, fitting: usize, reasons: BTreeMap<Reason, usize>) -> Self {
        Self {
            need,
            replicas,
            limit,
            fitting,
            reasons,
        }
    }

    pub fn need(&self) -> Need {
        self.need
    }

    /// Whether the kernel could be placed if the limit of subscription did not count.
    pub fn by_limit_alone(&self) -> bool {
        self.fitting + self.hosts_with(Reason::Limit) >= self.replicas
    }

    /// Hosts that this reason keeps from taking a replica.
    pub fn hosts_with(&self, reason: Reason) -> usize {
        self.reasons.get(&reason).copied().unwrap_or(0)
    }

    /// How many more hosts the kernel would need.
    pub fn lacking(&self) -> usize {
        self.replicas.saturating_sub(self.fitting)
    }
}

impl fmt::Display for NotPlaced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Need { gpus, vram, memory } = self.need;
        let replicas = self.replicas;
        write!(f, "a kernel needs {replicas} hosts with {gpus} GPUs")?;
        if vram > 0 {
            write!(f, " of {}", gib(vram))?;
        }
        if memory > 0 {
            write!(f, " and {} of memory", gib(memory))?;
        }
        let hosts = self.fitting + self.reasons.values().sum::<usize>();
        write!(f, " each; {} of {hosts} can take it now", self.fitting)?;
        for (number, (reason, count)) in self.reasons.iter().enumerate() {
            let between = if number == 0 { ": " } else { ", " };
            write!(f, "{between}{count} ")?;
            match reason {
                Reason::Gpus => write!(f, "with too few GPUs")?,
                Reason::Vram => write!(f, "with too little memory on a GPU")?,
                Reason::Memory => write!(f, "with too little memory left")?,
                Reason::Draining => write!(f, "draining")?,
                Reason::Away => write!(f, "down")?,
                Reason::Limit => write!(f, "subscribed up to the limit of {}", self.limit)?,
            }
        }
        Ok(())
    }
}

/// Rounds up to a tenth, so that a need never looks smaller than it is.
fn gib(bytes: u64) -> String {
    let tenths = u128::from(bytes).saturating_mul(10).div_ceil(1 << 30);
    format!("{}.{} GiB", tenths / 10, tenths % 10)
}
