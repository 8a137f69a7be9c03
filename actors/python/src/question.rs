//! What a process asks about its project, where hosts have disks of their own. It waits for the answer.

use bytes::Bytes;
use serde::Deserialize;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "for", rename_all = "lowercase")]
pub enum Question {
    /// The folders at the top of its directory that all hosts have.
    Folders,
    /// The labels of the project's packages.
    Labels,
    /// A chunk of such a package, by its name.
    Chunk { name: String },
    /// The project is to have this package in place of an earlier one of its name.
    Shelving(Package),
}

/// A package that was installed or uninstalled.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Package {
    pub name: String,
    /// Unix time in nanoseconds: the later of two counts.
    pub when: i64,
    /// What another process needs to unpack it. The node does not read it.
    pub label: String,
    /// Name and size of each chunk; the process has sent them before.
    pub chunks: Vec<(String, u32)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// Paths or labels. A path may have any bytes.
    pub texts: Vec<Vec<u8>>,
    pub chunk: Bytes,
}
