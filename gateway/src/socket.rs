//! One client's WebSocket.

mod address;
mod connection;
mod guard;
mod guest;
mod outbox;
mod queue;
mod reader;

pub(crate) use address::reorder;
pub(crate) use connection::channels;
pub(crate) use outbox::{Importance, Pushed};
pub(crate) use queue::{ClientQueue, End};
