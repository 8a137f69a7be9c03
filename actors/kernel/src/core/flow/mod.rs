//! Decisions that concern several parts of the core, one subject a file. They own no state.

mod aftermath;
mod background;
mod child_events;
mod copying;
mod ending;
mod execution;
mod patience;
mod relay;
mod requests;
mod returning;
mod routing;
mod snapshot;
mod takeover;
