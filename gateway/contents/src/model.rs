//! What the API tells of a file or directory.

use std::fs::Metadata;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use nbos_protocol::time::iso8601;
use nix::unistd::{AccessFlags, access};
use serde::Serialize;
use serde_json::value::RawValue;

use crate::ApiPath;

/// Jupyter's model of a file or directory.
#[derive(Debug, Serialize)]
pub(crate) struct Model {
    pub(crate) name: String,
    pub(crate) path: ApiPath,
    #[serde(rename = "type")]
    pub(crate) kind: Kind,
    pub(crate) last_modified: String,
    pub(crate) created: String,
    pub(crate) writable: bool,
    pub(crate) size: Option<u64>,
    pub(crate) mimetype: Option<String>,
    pub(crate) format: Option<Format>,
    pub(crate) content: Content,
    pub(crate) hash: Option<String>,
    pub(crate) hash_algorithm: Option<&'static str>,
    /// What is wrong with a notebook that can be read all the same, and notices about the copies on other nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) message: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    File,
    Notebook,
    Directory,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Format {
    Json,
    Text,
    Base64,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum Content {
    None,
    Text(String),
    Notebook(Box<RawValue>),
    Directory(Vec<Model>),
}

impl Kind {
    /// The type that a client names; types that came later are files.
    pub(crate) fn named(text: &str) -> Self {
        match text {
            "directory" => Self::Directory,
            "notebook" => Self::Notebook,
            _ => Self::File,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Notebook => "notebook",
            Self::Directory => "directory",
        }
    }
}

impl Format {
    /// One of those that a file can have.
    pub(crate) fn named(text: &str) -> Option<Self> {
        match text {
            "text" => Some(Self::Text),
            "base64" => Some(Self::Base64),
            _ => None,
        }
    }
}

impl Model {
    /// Adds lines to the message.
    pub(crate) fn with_notices(self, notices: impl IntoIterator<Item = String>) -> Self {
        let lines = self.message.into_iter().chain(notices);
        Self {
            message: lines.reduce(|all, line| format!("{all}\n{line}")),
            ..self
        }
    }

    /// What is known without looking into it.
    pub(crate) fn new(path: &ApiPath, place: &Path, known: &Metadata, kind: Kind) -> Self {
        let modified = known.modified().unwrap_or(UNIX_EPOCH);
        Self {
            name: path.name().to_owned(),
            path: path.clone(),
            kind,
            last_modified: time(modified),
            // Some file systems do not note when a file was made.
            created: time(known.created().unwrap_or(modified)),
            writable: is_writable(place),
            size: (kind != Kind::Directory).then_some(known.len()),
            mimetype: None,
            format: None,
            content: Content::None,
            hash: None,
            hash_algorithm: None,
            message: None,
        }
    }
}

/// A time before 1970, which damaged disks have, is that moment.
pub(crate) fn time(at: SystemTime) -> String {
    let since = at.duration_since(UNIX_EPOCH).unwrap_or_default();
    iso8601(u64::try_from(since.as_micros()).unwrap_or_default())
}

pub(crate) fn is_writable(place: &Path) -> bool {
    access(place, AccessFlags::W_OK).is_ok()
}

/// Whether the account may list it.
pub(crate) fn is_open(directory: &Path) -> bool {
    access(directory, AccessFlags::R_OK | AccessFlags::X_OK).is_ok()
}
