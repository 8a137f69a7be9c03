//! A node's report of its version and its configuration. Reports travel as JSON, so that every version can read them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Level, NodeName};

/// The mesh path at which every node answers with its [`NodeReport`].
pub const REPORT_PATH: &str = "report";

/// The version and the configuration of one running node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeReport {
    /// The version of the program.
    pub version: String,
    /// The highest level at which the node can work.
    pub level: Level,
    /// The boot id of its process.
    pub incarnation: u64,
    /// A digest of each part of the configuration that must be the same on all nodes, by the part's name.
    pub digests: BTreeMap<String, String>,
}

/// The answer of `GET /api/cluster/versions`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Versions {
    /// The level of the cluster.
    pub level: Level,
    /// Every node. One that does not answer has no report.
    pub nodes: BTreeMap<NodeName, Option<NodeReport>>,
}

impl NodeReport {
    /// The version of this program.
    pub const VERSION: &str = env!("CARGO_PKG_VERSION");

    pub fn new(level: Level, incarnation: u64, digests: BTreeMap<String, String>) -> Self {
        Self {
            version: Self::VERSION.to_owned(),
            level,
            incarnation,
            digests,
        }
    }

    pub fn to_json(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// The parts in which the two configurations differ. Digests of different versions cannot be compared.
    pub fn differences<'a>(&'a self, other: &Self) -> Vec<&'a str> {
        let differs = |(part, digest): &(&String, &String)| {
            self.version == other.version && other.digests.get(*part).is_some_and(|theirs| theirs != *digest)
        };
        let parts = self.digests.iter().filter(differs);
        parts.map(|(part, _)| part.as_str()).collect()
    }
}

impl Versions {
    pub fn new(level: Level, nodes: BTreeMap<NodeName, Option<NodeReport>>) -> Self {
        Self { level, nodes }
    }

    /// The nodes that keep the cluster below a level: they cannot work at it, or do not answer.
    pub fn below(&self, level: Level) -> Vec<&str> {
        let nodes = self.nodes.iter();
        let below = nodes.filter(|(_, report)| report.as_ref().is_none_or(|report| report.level < level));
        below.map(|(node, _)| node.as_str()).collect()
    }

    /// The highest level at which all nodes can work. None while one of them does not answer.
    pub fn common_level(&self) -> Option<Level> {
        let levels = self.nodes.values().map(|report| Some(report.as_ref()?.level));
        levels.min().flatten()
    }
}
