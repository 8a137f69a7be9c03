//! The Python processes of a host: started, fed and ended.
//!
//! A kernel's process runs the package in `shim/` inside an ipykernel. `child` starts one for a replica and brings its events; [`WarmPool`]
//! keeps some started ahead, forked by the zygote; the [`Guard`] ends them when the node cannot. Sockets are made new for every process: a
//! ZMQ client that outlives its peer loses messages silently. Kernels in other languages use the same [`Driver`].

pub mod about;
mod boot;
mod buffers;
mod change;
mod child;
mod connection;
mod driver;
mod enclosure;
mod environment;
mod event;
mod flood;
mod frameworks;
mod guard_handle;
mod idle_class;
mod known;
mod largest;
mod launch;
mod leftovers;
mod options;
mod pool_refill;
mod process;
mod process_dir;
mod project;
mod pythons;
mod question;
mod released;
mod secrets;
mod side;
mod sizing;
mod sockets;
mod start_stage;
mod sys;
mod tenants;
mod warm;
mod watchdog;
mod watchdog_entry;
mod watched;
mod wire;
mod zygote;

pub use change::Captured;
pub use child::Start;
pub use connection::{ConnectionFile, Transport};
pub use driver::{ChildId, Driver};
pub use enclosure::{Enclosure, Owner};
pub use environment::Environments;
pub use event::{GpuUse, LeftOnDevice, Released};
pub use guard_handle::Guard;
pub use launch::KernelEnv;
pub use leftovers::{Leftovers, note_use};
pub use nbos_objects::{Buffer, CHUNK_BYTES, Chunks, FIRST_DEFERRABLE_RANK, FetchFailure, FetchPriority, Group, Peers};
pub use nbos_protocol::Package;
pub use options::{Options, PoolPolicy, PythonOptions};
pub use pool_refill::PoolRefill;
pub use process::{Process, Program, Remote, interrupt_group, kill_group};
pub use process_dir::ProcessDir;
pub use pythons::{MakePython, Pythons, Recipe, Recipes};
pub use question::{Answer, Question};
pub use released::*;
pub use secrets::withhold;
pub use sockets::Sockets;
pub use warm::WarmPool;
pub use watchdog::run_guard;
pub use watchdog_entry::guard_standard_input;
pub use wire::{Error as WireError, Signer};

/// Items for the other crates of nbos. They are no part of a release.
#[doc(hidden)]
pub mod internal {
    pub mod fuzz;

    pub use nbos_isolation::internal::{Right, SharedFolder, SharedFolders};

    pub use crate::change::{Capture, ReportedPin, Update};
    pub use crate::child::start_python;
    pub use crate::driver::{EXIT_WITHIN, Envelope, EventSink, Exit, ProcessHandle};
    pub use crate::event::ProcessEvent;
    pub use crate::idle_class::IdleClass;
    pub use crate::largest::end_largest_kernel;
    pub use crate::project::{Project, Task};
    pub use crate::side::ShimOrder;
}
