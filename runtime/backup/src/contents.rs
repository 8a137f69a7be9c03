//! The list of all that a backup has, and the head that names this list. Pure.

use std::collections::BTreeSet;

use nbos_objects::BlobId;
use nbos_protocol::backup::{File, KernelName, Overview};
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{Level, Refusal};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A change that an older version would misread needs a new number.
const FORMAT: u32 = 1;

/// The name of a chunk, which is text in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id(pub(crate) BlobId);

/// The only file of a backup that is no chunk. Every later format keeps its first two fields.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Head {
    format: u32,
    level: u16,
    contents: Option<Id>,
}

/// One backup of a cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Backup {
    /// The time of its start in UTC, so that names sort by age.
    pub name: String,
    /// The parts of the cluster that could not be copied, each with the reason.
    pub gaps: Vec<String>,
    /// Other things that the admin should know.
    pub notes: Vec<String>,
    pub(crate) overview: Overview,
    pub(crate) control: Id,
    pub(crate) usage: Id,
    pub(crate) sessions: Vec<Session>,
    /// The index of files, where hosts have disks of their own.
    pub(crate) index: Option<Part>,
    /// The gateway's directories. A folder comes before its content.
    pub(crate) files: Vec<Copied>,
}

/// A list in the cluster's own format, and the chunks that it names.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) list: Id,
    pub(crate) chunks: Vec<Id>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Session {
    pub(crate) kernel: KernelName,
    pub(crate) state: Part,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Copied {
    pub(crate) file: File,
    pub(crate) pieces: Vec<Id>,
}

impl Head {
    pub(crate) fn write(contents: Id, level: u16) -> Vec<u8> {
        let head = Self {
            format: FORMAT,
            level,
            contents: Some(contents),
        };
        serde_json::to_vec(&head).expect("invariant: derived serialisation into memory does not fail")
    }

    /// The chunk that has the [`Backup`].
    pub(crate) fn read(name: &str, bytes: &[u8]) -> Result<Id, Refusal> {
        let unreadable = |error| damaged(name, format!("its head cannot be read: {error}"));
        let value: serde_json::Value = serde_json::from_slice(bytes).map_err(unreadable)?;
        let is_above = |field: &str, known: u64| value[field].as_u64().is_some_and(|found| found > known);
        if is_above("format", FORMAT.into()) || is_above("level", Level::NEWEST.0.into()) {
            let why = format!("backup {name} was made by a newer version of nbos; use that version, or a later one");
            return Err(ErrorCode::BackupNewer.refusal(why));
        }
        let head: Self = serde_json::from_value(value).map_err(unreadable)?;
        head.contents.ok_or_else(|| damaged(name, "its head names no contents"))
    }
}

impl Backup {
    pub fn sessions(&self) -> usize {
        self.sessions.len()
    }

    /// The files, folders and links of the gateway's directories.
    pub fn files(&self) -> usize {
        self.files.len()
    }

    /// Every chunk that a restore reads.
    pub(crate) fn chunks(&self) -> BTreeSet<Id> {
        let parts = self.sessions.iter().map(|session| &session.state).chain(&self.index);
        let of_parts = parts.flat_map(|part| part.chunks.iter().chain([&part.list]));
        let of_files = self.files.iter().flat_map(|copied| &copied.pieces);
        let all = of_parts.chain(of_files).copied();
        all.chain([self.control, self.usage]).collect()
    }
}

pub(crate) fn damaged(name: &str, why: impl std::fmt::Display) -> Refusal {
    ErrorCode::BackupDamaged.refusal(format!("backup {name} is damaged: {why}"))
}

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let id = BlobId::from_hex(&String::deserialize(deserializer)?);
        id.map(Self)
            .ok_or_else(|| serde::de::Error::custom("this is no chunk's name"))
    }
}

#[cfg(test)]
mod tests {
    use nbos_protocol::Subcode;

    use super::*;

    #[test]
    fn a_head_is_read_or_is_damaged_or_is_newer() {
        let id = Id(BlobId::of(b"contents"));
        let head = Head::write(id, Level::NEWEST.0);
        assert_eq!(Head::read("b", &head), Ok(id));
        let code = |bytes: &[u8]| Head::read("b", bytes).unwrap_err().subcode();
        for cut in 0..head.len() {
            assert_eq!(code(&head[..cut]), Some(Subcode::BackupDamaged));
        }
        assert_eq!(code(br#"{"format":2,"contents":[]}"#), Some(Subcode::BackupNewer));
        assert_eq!(code(&Head::write(id, Level::NEWEST.0 + 1)), Some(Subcode::BackupNewer));
    }
}
