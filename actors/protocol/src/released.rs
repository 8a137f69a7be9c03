//! Released items that working code no longer uses. They keep their paths and their behaviour.

mod code;
mod refusal;
mod subcode;

pub use code::Code;
pub use refusal::Refusal;
pub use subcode::Subcode;
