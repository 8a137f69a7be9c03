//! Chunks named by their content: a cell's change that is too large for the log.
//!
//! State comes in chunks of at most 4 MiB under their BLAKE3 name. [`Objects::ingest`] keeps one here, compressed where
//! that pays, and starts bringing it to peers at once; [`Objects::settle`] waits until enough of them have it.
//! [`Objects::fetch`] brings here what is missing, from all that have it at once, and [`Objects::read`] gives it,
//! verified. Bytes travel on connections of their own beside the mesh, authenticated and encrypted like it, and never to
//! a peer that has them: each is asked first, and a broken transfer goes on with the next chunk. Small settlements
//! overtake large ones. [`Objects::retain`] deletes what nothing refers to any more.
//!
//! What is decided is pure: `push_queue` (what to send next) and `fetch_plan` (what to fetch where).

mod acceptor;
mod actor;
mod background_pool;
#[cfg_attr(not(feature = "s3"), path = "cold_none.rs")]
mod cold;
mod dial;
mod encoding;
mod error;
mod fetch;
mod fetch_plan;
mod handle;
mod holds;
mod id;
mod node;
mod options;
mod push;
mod push_connection;
mod push_queue;
mod receive;
mod serve;
mod settle;
mod stats;
mod store;
mod wire;
mod write_buffer;

pub use error::Error;
pub use handle::{MAX_CHUNK, Objects, Sweep};
pub use holds::{Hold, SWEEP_GRACE};
pub use id::BlobId;
pub use options::{Durability, Options, S3};
pub use stats::Stats;
