//! Links between nodes: how an actor on one node reaches an actor on another.
//!
//! One process is one node, with one remotable actor, the *Router*; everything else is a local actor registered
//! under a path and reached through [`Mesh::call`] and [`Mesh::cast`]. `ractor_cluster` carries the bytes; what it
//! lacks is here: an authenticated handshake with a deadline before it sees a socket, one dialing side with
//! jittered redial, heartbeats and a failure detector, correlation ids with deadlines, a byte budget for each peer,
//! chunks for large bodies, and fencing by incarnation and session.
//!
//! `ractor_cluster` logs whole payloads at debug level: run with `ractor_cluster=info` or quieter, always.

mod accept;
mod actors;
mod address;
mod admission;
mod budget;
mod channel;
mod clock;
pub mod codec;
mod delivery;
mod error;
mod farewell;
mod gate;
mod guest;
mod handshake;
mod hold;
mod keyless;
mod link;
mod manager;
mod membership;
mod mesh;
mod name;
mod options;
mod peer;
mod presence;
mod probe;
mod reassembly;
mod released;
mod replica_calls;
mod router;
mod send;
mod shared;
mod socket;
mod timing;
mod tls;
mod tunnel;
mod wire;

pub use address::Address;
pub use channel::{Channel, ChannelError};
pub use delivery::{Delivery, Post, Responder};
pub use error::{Error, StartError};
pub use farewell::Farewell;
pub use guest::Guest;
pub use hold::Hold;
pub use membership::Membership;
pub use mesh::{Mesh, MeshOptions, PeerStatus};
pub use name::{Incarnation, Peer, Secret};
pub use nbos_protocol::NodeName;
pub use options::{Options, Tls};
pub use peer::PeerState;
pub use probe::Readiness;
pub use socket::Duplex;
pub use timing::{Permit, Timing};
pub use wire::MAX_MESSAGE;

/// Items for the other crates of nbos. They are no part of a release.
#[doc(hidden)]
pub mod internal {
    pub mod fuzz;
    pub mod ports;

    pub use crate::codec::extensible::Extensible;
    pub use crate::replica_calls::{Caller, Leveled};
}
