//! Released items that working code no longer uses. They keep their paths and their behaviour.

mod code;
mod refusal;
pub(crate) mod role;
mod spec;
mod subcode;

pub use code::Code;
pub use refusal::Refusal;
pub use spec::KernelSpec;
pub use subcode::Subcode;
