//! Decisions that concern several parts of the core, one subject a file. They own no state.

mod child_events;
mod ending;
mod execution;
mod gpu_change;
mod gpu_work;
mod queries;
mod quorum_loss;
mod relay;
mod requests;
mod routing;
mod snapshot;
mod takeover;
mod turns;
