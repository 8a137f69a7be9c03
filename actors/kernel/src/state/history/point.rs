//! One version of the session that is kept, and why.

use std::fmt;

use nbos_protocol::Version;
use nbos_protocol::internal::Pin;
use serde::{Deserialize, Serialize};

use super::{Entry, Size};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Point {
    pub cause: Cause,
    /// Unix time in microseconds.
    pub at: u64,
    /// The point that this state comes from.
    pub parent: Option<Version>,
    pub pinned: Vec<Pin>,
    /// The session's size then.
    pub size: Size,
    pub(super) era: u64,
    /// The replaced entries that this point has and no later one.
    pub(super) old: Vec<Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Cause {
    Cell(CellNote),
    Restart,
    /// A checkout has left this state.
    Checkout,
    Mark,
}

/// The cell that followed a point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CellNote {
    /// The execution count, if the cell has one.
    pub number: Option<u64>,
    /// The id of the notebook's cell.
    pub cell_id: Option<String>,
    /// The beginning of its first line of code.
    pub line: String,
    /// The line is all the code, and is one name.
    pub only_shows: bool,
}

/// The part of a command that keeps the present state as a point.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NewPoint {
    pub cause: Cause,
    pub at: u64,
    /// Older points without a mark make room for it.
    pub keep_from: Version,
}

impl Point {
    /// The point of this version as people write it.
    pub(crate) fn name(version: Version) -> String {
        format!("v{}", version.0)
    }

    pub(crate) fn version_in(name: &str) -> Option<Version> {
        name.strip_prefix('v')?.parse().ok().map(Version)
    }

    /// The bytes of its list of pinned variables. All else of a point is short.
    pub(super) fn weight(&self) -> u64 {
        let weight = |pinned: &Pin| (pinned.name.len() + pinned.type_name.len() + pinned.why.len()) as u64;
        self.pinned.iter().map(weight).sum()
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cell(cell) => match cell.number {
                Some(number) => write!(f, "before cell [{number}]"),
                None => f.write_str("before a cell"),
            },
            Self::Restart => f.write_str("before a restart"),
            Self::Checkout => f.write_str("before a checkout"),
            Self::Mark => f.write_str("at a mark"),
        }
    }
}
