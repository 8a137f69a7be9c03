//! One client's WebSocket.

mod address;
mod connection;
mod frame_limit;
mod guest;
mod reader;

pub(crate) use address::reorder;
pub(crate) use connection::channels;
