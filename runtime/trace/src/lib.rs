//! Workloads: what sessions of notebooks asked for and when, read from files or made up.
//!
//! Nothing here knows a cluster. `nbos load` replays what this crate reads against a live one; a simulator can do the same.
//!
//! [`read`] takes traces of several forms; [`synth`] makes one that resembles a recorded one, from a seed. Both give [`Session`]s, of which
//! [`excerpt`] and [`spread`] take a part.

mod busy;
mod distribution;
mod error;
mod event;
mod group;
mod habits;
mod normal;
mod quantiles;
mod random;
mod read;
mod session;
mod summary;
mod synth;
mod usage;
mod window;

pub use distribution::Distribution;
pub use error::Error;
pub use event::{Event, What};
pub use random::Random;
pub use read::{read, read_tasks};
pub use session::{Cell, Session};
pub use summary::Summary;
pub use synth::{Check, Finding, Options, Profile, Synth, check, synth};
pub use usage::Usage;
pub use window::{Idle, Window, excerpt, spread};

/// Items for the other crates of nbos. They are no part of a release.
#[doc(hidden)]
pub mod internal {
    pub use crate::group::Group;
}
