//! A host: its GPUs and the replicas that the control state places on it.
//!
//! The host actor compares the control state with what runs and starts or stops replicas accordingly; it is told what to have,
//! not what to do, so that a lost order does not exist. The node actor, on every node, answers for the supervision tree.

mod actor;
mod contexts;
mod extensions;
mod garbage;
mod holders;
mod lender;
mod limits;
mod load;
mod memory;
mod memory_guard;
mod node;
mod plan;
mod ports;
mod reporter;
mod stand_in;
mod stopping;
mod trespass;

pub use actor::{Arguments, Host};
pub use holders::holders;
pub use lender::Lender;
pub use limits::{kernel_limits, live_kernel_limits};
pub use node::NodeActor;
pub use reporter::reporter;
pub use stopping::PlannedStops;
