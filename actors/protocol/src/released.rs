//! Released items that working code no longer uses. They keep their paths and their behaviour.

mod code;
mod pinned;
mod refusal;
mod replica;
pub(crate) mod role;
mod spec;
mod subcode;

pub use code::Code;
pub use pinned::Pinned;
pub use refusal::Refusal;
pub use replica::{ElectionId, GpuReservation, Relocate, ReplicaReply, ReplicaRequest, SessionReply, SessionRequest};
pub use spec::KernelSpec;
pub use subcode::Subcode;
