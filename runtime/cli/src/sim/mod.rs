//! What `nbos sim` asks of the simulator, and what it keeps of its answers.

mod error;
mod files;
mod plan;
mod replay;

pub use self::error::Error;
pub use self::files::write;
pub(crate) use self::files::{Record, write_records};
pub use self::plan::{Plan, Seeds, Wanted};
pub use self::replay::{Difference, Replayed, replay};
