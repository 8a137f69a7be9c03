//! The bodies of the routes that `nbos backup`, `nbos restore` and `nbos recover` use. They are no interface for programs. A backup stores
//! [`Overview`] and [`File`], so a new field needs a default.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The most bytes of a file that one request reads.
pub const PIECE: usize = 4 << 20;

/// A folder that has a file of this name is left out of backups. A backup's own directory has one.
pub const NO_BACKUP: &str = ".nobackup";

/// The table of contents of a cluster. It comes together with the control state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overview {
    /// The newest level of stored formats that the gateway's version has.
    pub level: u16,
    /// The notebook directory. Sessions and packages name it, so a restored cluster needs the same one.
    pub notebooks: String,
    /// The names of the gateway's directories that belong into a backup.
    pub folders: Vec<String>,
    /// Whether hosts copy files to each other, following an index.
    pub has_index: bool,
    pub kernels: Vec<KernelName>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KernelName {
    pub id: String,
    /// The kernel as people know it, with its owner and its notebook.
    pub name: String,
}

/// A file, folder or link on a gateway's disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct File {
    /// Begins with one of [`Overview::folders`]. Paths are percent-encoded, because they need not be text.
    pub path: String,
    pub kind: Kind,
    pub mode: u32,
    pub size: u64,
    /// Unix time of the last change, nanoseconds.
    pub changed: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    File,
    Folder,
    Link(String),
}

/// A part of a file that is restored. The bytes of all pieces of a request follow their list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    pub file: File,
    pub at: u64,
    pub size: usize,
}

/// The request of `nbos recover`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Recover {
    /// The nodes that are lost for good.
    pub lost: Vec<String>,
}

/// The answer to [`Recover`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Recovered {
    /// The groups of the control nodes that had lost their majority.
    pub groups: Vec<String>,
    /// The kernels that had lost theirs.
    pub kernels: Vec<RecoveredKernel>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RecoveredKernel {
    #[serde(flatten)]
    pub kernel: KernelName,
    pub fate: Fate,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fate {
    /// The session goes on after the cell with this execution count. The surviving hosts lack so many of its chunks.
    GoesOn { execution_count: u64, lacks: u64 },
    /// All its replicas were on the lost nodes, and it is deleted.
    Lost,
    /// The reason for which it could not be recovered this time.
    Failed(String),
}

/// A body that is one line of JSON, and then bytes.
pub fn join(head: &impl Serialize, bytes: &[u8]) -> Bytes {
    let mut body = serde_json::to_vec(head).expect("invariant: derived serialisation into memory does not fail");
    body.push(b'\n');
    body.extend_from_slice(bytes);
    body.into()
}

/// Reads a body that [`join`] has made.
pub fn split<T: DeserializeOwned>(body: &Bytes) -> Result<(T, Bytes), serde_json::Error> {
    let end = body.iter().position(|byte| *byte == b'\n').unwrap_or(body.len());
    let head = serde_json::from_slice(&body[..end])?;
    Ok((head, body.slice(body.len().min(end + 1)..)))
}
