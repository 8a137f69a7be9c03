//! The way between the clients of one kernel and its executor.
//!
//! One bridge per kernel with clients on this gateway. The core decides; the actor carries calls and timers.

mod actor;
mod bridges;
mod clients;
mod core;
mod endpoint;
mod event;
mod outbox;
pub(crate) mod own;
mod own_cell;
mod pending;
mod queue;
mod repeats;
mod route;
mod stream;

pub(crate) use actor::{BridgeContext, BridgeRef};
pub(crate) use bridges::{Attached, Bridges, Registry};
pub(crate) use endpoint::{Endpoint, EndpointArguments};
pub(crate) use event::{ClientId, Failure, SocketId};
pub(crate) use outbox::Importance;
pub(crate) use queue::{ClientQueue, End, Next};
