//! A change of a session's state between a replica and its Python process.

use nbos_objects::Group;
use nbos_protocol::internal::{Pin, PinKind};
use serde::Deserialize;

/// A change of state as the child reports it.
#[derive(Clone, Debug)]
pub struct Capture {
    pub of: Captured,
    pub groups: Vec<Group>,
    pub deleted: Vec<String>,
    pub pinned: Vec<ReportedPin>,
    pub execution_count: u64,
}

/// What a capture followed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Captured {
    Cell {
        msg_id: String,
    },
    /// A full pass between cells; `order` when the replica asked for it.
    Scrub {
        order: Option<u64>,
    },
}

#[derive(Clone, Debug, Deserialize)]
pub struct ReportedPin {
    pub name: String,
    #[serde(rename = "type")]
    pub type_name: String,
    pub why: String,
    pub home: Option<String>,
    pub cell: Option<u64>,
    #[serde(default)]
    pub kind: PinKind,
}

/// A change of state for the child to apply.
#[derive(Clone, Debug, Default)]
pub struct Update {
    pub id: u64,
    /// The child's request that it answers.
    pub need: Option<u64>,
    pub groups: Vec<Group>,
    /// Groups that exist and are not sent now.
    pub deferred: Vec<Group>,
    /// Groups whose bytes exist nowhere, and why.
    pub failed: Vec<(Group, String)>,
    pub deleted: Vec<String>,
    pub pinned: Vec<Pin>,
    pub execution_count: u64,
    /// Chunks that are not on this host are waited for this long, in microseconds; groups that still lack some are deferred.
    pub patience: u64,
}
