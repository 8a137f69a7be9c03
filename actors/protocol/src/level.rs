//! Levels let neighbouring versions work together. A level names a set of messages and stored formats.
//!
//! A cluster is at one level, and its nodes send and store nothing of a higher one. The level rises when every node can work at the next
//! one, and never falls. `docs/internals/versions.md` says how to add one.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A set of messages and stored formats. Each includes those of the levels below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
#[non_exhaustive]
pub struct Level(pub u16);

impl Level {
    /// The level of a cluster that has never raised its level.
    pub const FIRST: Self = Self(1);
    /// Commands set the cluster's [`Rules`](crate::rules::Rules), and sessions gain replicas.
    pub const RULES: Self = Self(2);
    /// A session's state records what it lacks, and stored and sent values can gain fields.
    pub const GAPS: Self = Self(3);

    /// The lowest level at which this program can work with others.
    pub const OLDEST: Self = Self::FIRST;
    /// The highest level that this program knows.
    pub const NEWEST: Self = Self::GAPS;

    pub const fn new(number: u16) -> Self {
        Self(number)
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The levels at which a node can work, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Levels {
    /// A node raises this to the level of its cluster.
    pub oldest: Level,
    /// An admin can hold this below [`Level::NEWEST`].
    pub newest: Level,
}

impl Levels {
    /// The levels of this program.
    pub const ALL: Self = Self::new(Level::OLDEST, Level::NEWEST);

    pub const fn new(oldest: Level, newest: Level) -> Self {
        Self { oldest, newest }
    }

    /// Whether two nodes have a level in common.
    pub fn overlap(self, other: Self) -> bool {
        self.oldest.max(other.oldest) <= self.newest.min(other.newest)
    }
}

impl fmt::Display for Levels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.oldest == self.newest {
            true => write!(f, "level {}", self.oldest),
            false => write!(f, "levels {} to {}", self.oldest, self.newest),
        }
    }
}
