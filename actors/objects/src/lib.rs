//! Chunks named by their content: a cell's change that is too large for the log.
//!
//! State comes in chunks of at most 4 MiB under their BLAKE3 name. [`Objects::ingest`] keeps one here, compressed where
//! that pays, and starts bringing it to peers at once; [`Objects::settle`] waits until enough of them have it.
//! [`Objects::fetch`] brings here what is missing, from all that have it at once, and [`Objects::read`] gives it,
//! verified. Bytes travel on connections of their own beside the mesh, authenticated and encrypted like it, and never to
//! a peer that has them: each is asked first, and a broken transfer goes on with the next chunk. Small settlements
//! overtake large ones. [`Objects::retain`] deletes what nothing refers to any more.
//!
//! The deciding parts are pure: `push_queue` (what to send next), `outcomes` (which acknowledgements count), `fetch_plan` (what to fetch
//! where), `holds` and `collection` (what is garbage).

mod acceptor;
mod actor;
mod background_pool;
mod chunks;
#[cfg_attr(not(feature = "s3"), path = "cold_none.rs")]
mod cold;
mod collection;
mod depot;
mod dial;
mod encoding;
mod error;
pub mod export;
mod fetch;
mod fetch_plan;
mod group;
mod handle;
mod holds;
mod id;
mod image;
mod node;
mod options;
mod outcomes;
mod push;
mod push_connection;
mod push_queue;
mod receive;
mod released;
mod serve;
mod settle;
mod stats;
mod store;
mod user;
mod wire;
mod write_buffer;

pub use chunks::{Chunks, FetchFailure, FetchPriority, Peers};
pub use collection::{Census, Sweep};
pub use depot::{DEPOT_PATH, Depot, DepotRequest};
pub use error::Error;
pub use group::{Buffer, CHUNK_BYTES, FIRST_DEFERRABLE_RANK, Group};
pub use handle::{MAX_CHUNK, Objects};
pub use holds::{Hold, SWEEP_GRACE};
pub use id::BlobId;
pub use image::Image;
pub use options::{Durability, Options, S3};
pub use stats::Stats;

/// The pure parts, for the simulator of the kernel. They are no interface for programs, and change without notice.
#[doc(hidden)]
pub mod decisions {
    pub use crate::collection::{Age, Dependents, Retention};
    pub use crate::fetch_plan::{FetchPlan, Source};
    pub use crate::holds::{Held, Holder, Holds};
    pub use crate::outcomes::Outcomes;
    pub use crate::push_queue::{Followers, Nonsense, Outcome, PushQueue, Rank, Step};
    pub use crate::store::Level;
    pub use crate::wire::{Has, Refusal};
}

/// Items for the other crates of nbos. They are no part of a release.
#[doc(hidden)]
pub mod internal {
    pub mod fuzz;
}
