//! The GPUs of one host, lent for one cell at a time.
//!
//! Sessions are many and GPUs are few, so a cell holds its GPUs by a lease that ends with the cell. This crate
//! decides who holds which device: the ledger is a pure state machine that grants all-or-nothing leases with an
//! epoch and a deadline, users taking turns; an actor performs its decisions, and one actor a device makes sure
//! that the memory of the last holder is gone before a device is lent again. Devices are simulated, found through
//! NVML, which is loaded at run time, or an embedder's own [`GpuDevice`]. [`Gpus`] is the handle everyone else uses.

pub mod checkpoint;

mod activity;
mod actor;
mod awaited;
mod claim;
mod demand;
mod device;
mod error;
mod fault;
mod handle;
mod hardware;
mod lease;
mod ledger;
mod lender;
mod line_info;
pub mod memory;
mod message;
mod nvml;
mod options;
mod process;
mod release;
mod released;
mod simulated;
mod turns;
mod xid;

pub use claim::{Claim, lent_twice};
pub use error::{Error, Refusal};
pub use fault::Fault;
pub use handle::Gpus;
pub use hardware::{Description, GpuDevice, Occupancy, Reading};
pub use lease::{Device, Lease, LeaseId, LeaseRequest, Terms};
pub use line_info::{Line, Place};
pub use nbos_protocol::{DeviceState, GpuInfo, GpuOptions, GpuProcess, Health, LeaseInfo, Vacated};
pub use nvml::models_of_machine;
pub use options::{Options, ReleaseOption};
pub use process::has_children;
pub use release::Release;
pub use released::model;

/// Items for the other crates of nbos. They are no part of a release.
#[doc(hidden)]
pub mod internal {
    pub use nbos_isolation::internal::{Family, Pace};

    pub use crate::ledger::{Loss, Prices, Standing};
    pub use crate::lender::{Answer, Lender, Wish};
    pub use crate::nvml::survey::{IdleGpu, Survey};
    pub use crate::turns::{Recall, RunLimit, TurnOptions, Urge};
}
