//! The index of an export: all of a session but the bytes of its chunks, as JSON.

use std::collections::BTreeSet;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{KernelId, KernelSpec, Pinned, Refusal};
use serde::{Deserialize, Serialize};

use super::damaged;
use crate::{BlobId, Buffer, Group, Image, MAX_CHUNK};

/// A change that an older version would misread needs a new number.
const FORMAT: u32 = 1;

/// A session and the kernel that it was read from.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Index {
    pub format: u32,
    /// The version of the program that has written it.
    pub nbos: String,
    pub kernel: KernelId,
    pub spec: KernelSpec,
    /// The packages that the session had installed.
    pub packages: Vec<String>,
    pub image: Image,
}

/// The fields that every format has.
#[derive(Deserialize)]
struct Version {
    format: u32,
    #[serde(default)]
    nbos: String,
}

#[derive(Serialize, Deserialize)]
struct JsonIndex {
    format: u32,
    nbos: String,
    kernel: String,
    spec: KernelSpec,
    packages: Vec<String>,
    execution_count: u64,
    pinned: Vec<Pinned>,
    groups: Vec<JsonGroup>,
}

#[derive(Serialize, Deserialize)]
struct JsonGroup {
    key: String,
    names: Vec<String>,
    rank: u8,
    /// The bytes in base64.
    inline: String,
    buffers: Vec<JsonBuffer>,
}

#[derive(Serialize, Deserialize)]
struct JsonBuffer {
    size: u64,
    chunks: Vec<String>,
}

impl Index {
    pub fn new(kernel: KernelId, spec: KernelSpec, image: Image) -> Self {
        Self {
            format: FORMAT,
            nbos: env!("CARGO_PKG_VERSION").to_owned(),
            kernel,
            spec,
            packages: image.packages(),
            image,
        }
    }

    /// The same session gives the same bytes.
    pub fn to_json(&self) -> Bytes {
        let json = JsonIndex {
            format: self.format,
            nbos: self.nbos.clone(),
            kernel: self.kernel.to_string(),
            spec: self.spec.clone(),
            packages: self.packages.clone(),
            execution_count: self.image.execution_count,
            pinned: self.image.pinned.clone(),
            groups: self.image.groups.iter().map(JsonGroup::of).collect(),
        };
        serde_json::to_vec(&json).expect("invariant: numbers and texts").into()
    }

    /// # Errors
    /// `NB0469` for a newer format, and `NB0468` for anything else that is no index.
    pub fn from_json(bytes: &[u8]) -> Result<Self, Refusal> {
        let Version { format, nbos } = serde_json::from_slice(bytes).map_err(damaged)?;
        if format > FORMAT {
            return Err(ErrorCode::ExportNewer.refusal(format!(
                "nbos {nbos:.40} has written this session in format {format}, and this version reads up to format {FORMAT}"
            )));
        }
        let json: JsonIndex = serde_json::from_slice(bytes).map_err(damaged)?;
        let groups: Option<Vec<Group>> = json.groups.into_iter().map(JsonGroup::read).collect();
        let groups = groups.ok_or_else(|| damaged("a group of its index cannot be read"))?;
        let keys: BTreeSet<&String> = groups.iter().map(|group| &group.key).collect();
        if keys.len() < groups.len() {
            return Err(damaged("its index has a group twice"));
        }
        Ok(Self {
            format,
            nbos,
            kernel: KernelId::parse(&json.kernel).ok_or_else(|| damaged("its index names no kernel"))?,
            spec: json.spec,
            packages: json.packages,
            image: Image::new(groups, json.pinned, json.execution_count),
        })
    }
}

impl JsonGroup {
    fn of(group: &Group) -> Self {
        let buffer = |buffer: &Buffer| JsonBuffer {
            size: buffer.size,
            chunks: buffer.chunks.iter().map(BlobId::to_string).collect(),
        };
        Self {
            key: group.key.clone(),
            names: group.names.clone(),
            rank: group.rank,
            inline: BASE64_STANDARD.encode(&group.inline),
            buffers: group.buffers.iter().map(buffer).collect(),
        }
    }

    fn read(self) -> Option<Group> {
        let buffer = |JsonBuffer { size, chunks }| {
            let chunks: Vec<BlobId> = chunks.iter().map(|hex| BlobId::from_hex(hex)).collect::<Option<_>>()?;
            (size <= chunks.len() as u64 * MAX_CHUNK).then_some(Buffer { size, chunks })
        };
        Some(Group {
            key: self.key,
            names: self.names,
            rank: self.rank,
            inline: BASE64_STANDARD.decode(self.inline).ok()?.into(),
            buffers: self.buffers.into_iter().map(buffer).collect::<Option<_>>()?,
        })
    }
}
