//! A node's part in the membership of its cluster.
//!
//! `copy` keeps the node's copy of the roster, and `peers` gives the mesh the nodes that it names. `join` is the way of a new machine into
//! the cluster, and `welcome` answers it.

mod copy;
mod join;
pub(crate) mod peers;
mod welcome;

pub(crate) use self::copy::{Belongings, RosterCopy, read_roster};
pub use self::join::{Joining, joined_config};
pub(crate) use self::welcome::Reception;
