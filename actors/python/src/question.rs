//! What a process asks about its project, where hosts have disks of their own. It waits for the answer.

use bytes::Bytes;
use nbos_protocol::Package;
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

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// Paths or labels. A path may have any bytes.
    pub texts: Vec<Vec<u8>>,
    pub chunk: Bytes,
}
