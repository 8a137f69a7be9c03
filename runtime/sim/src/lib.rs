//! Runs workloads through scheduling policies without a cluster: the live policy, the original system's, and others to compare with.

mod baseline;
mod bounds;
mod calendar;
mod containers;
mod costs;
mod curves;
mod first_fit;
mod fleet;
mod gpus;
mod jitter;
mod live;
mod packing;
mod policies;
mod price;
mod rates;
mod replay;
mod report;
mod run;
mod sweep;
mod workload;
mod world;

pub use costs::{Costs, Error as CostError, MAX_HOST_GPUS, Preset};
pub use curves::Curves;
pub use jitter::jitter;
pub use policies::{POLICIES, Policy, Simulate, UnknownPolicy, find};
pub use price::{Bill, PriceError, Prices};
pub use replay::{Count, Replay};
pub use report::{GpuHours, Report, Scale, Setting};
pub use run::{Ended, Provisioned, Run, gpu_hours};
pub use sweep::{Outcome, Sweep, Times};
pub use workload::{Task, Workload};
pub use world::{Declares, Election, Faults, Rules, SessionView, View, World, simulate};

/// Items for the other crates of nbos. They are no part of a release.
#[doc(hidden)]
pub mod internal {
    pub use crate::rates::{Rates, UNCONFIRMED};
    pub use crate::run::Traffic;
    pub use crate::workload::Habits;
}
