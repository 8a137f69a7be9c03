//! Frames of the side channel between the replica and its Python child: a plain JSON header and an opaque body.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use nbos_objects::{BlobId, Buffer, CHUNK_BYTES, Chunks, Group};
use nbos_protocol::LentDevice;
use nbos_protocol::internal::Pin;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::buffers::Buffers;
use crate::change::{Capture, Captured, ReportedPin, Update};
use crate::event::{GpuUse, LeftOnDevice, ProcessEvent, Released};
use crate::question::{Answer, Question};

/// The name of the side channel's socket.
pub(crate) const SIDE: &str = "side";

/// A header names variables and chunks, not their values: 67 bytes a chunk of 4 MiB.
const MAX_HEADER: u32 = 64 << 20;

/// What a change keeps outside chunks. The shim keeps to 512 KiB; the rest is room for its growth.
const MAX_BODY: u64 = 64 << 20;

/// What is quoted in the texts of an answer, besides all that is no ASCII.
const QUOTED: &AsciiSet = &CONTROLS.add(b'%');

/// Chunks read ahead of the child.
const READ_AHEAD: usize = 4;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("the connection to the Python process broke")]
    Io(#[from] std::io::Error),
    #[error("a side-channel frame of {header} + {body} bytes is too large")]
    TooLarge { header: u32, body: u64 },
    #[error("a side-channel header is not valid")]
    Header(#[from] serde_json::Error),
    #[error("a side-channel frame's groups do not add up to its body")]
    Sizes,
    #[error("the Python process sent an invalid chunk id {0:?}")]
    Chunk(String),
    #[error("a chunk for the Python process cannot be read")]
    Object(#[from] nbos_objects::Error),
}

/// From the child.
#[derive(Debug, Deserialize)]
#[serde(tag = "t", rename_all = "lowercase")]
enum Header {
    Hello {},
    Chunk {
        id: String,
        #[serde(default)]
        save: Option<u64>,
    },
    Delta {
        #[serde(default)]
        kind: Kind,
        msg_id: Option<String>,
        #[serde(default)]
        scrub: Option<u64>,
        #[serde(default)]
        save: Option<u64>,
        groups: Vec<GroupHeader>,
        deleted: Vec<String>,
        pinned: Vec<ReportedPin>,
        execution_count: u64,
    },
    Applied {
        id: u64,
        failed: Vec<Failed>,
    },
    Need {
        id: u64,
        keys: Vec<String>,
    },
    Touched {
        id: u64,
        names: Vec<String>,
        gpu: GpuUse,
    },
    Begun {},
    Ask {
        id: u64,
        question: Question,
    },
    Files {
        id: u64,
        /// Quoted as in an address, for a path may have any bytes.
        paths: Vec<String>,
    },
    Released {
        #[serde(flatten)]
        released: Released,
        #[serde(default)]
        waits: bool,
    },
    #[serde(rename = "gpu_work")]
    GpuWork {
        id: u64,
        what: String,
    },
    #[serde(rename = "gpu_rest")]
    GpuRest {
        #[serde(default)]
        left: Vec<LeftOnDevice>,
        #[serde(default)]
        waits: bool,
    },
    Cuda {
        shown: Vec<String>,
    },
    Vacated {
        indices: Vec<u32>,
    },
    Aside {
        against: Option<String>,
    },
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    #[default]
    Cell,
    Scrub,
}

#[derive(Debug, Serialize, Deserialize)]
struct GroupHeader {
    key: String,
    names: Vec<String>,
    rank: u8,
    /// Inline bytes.
    size: u64,
    #[serde(default)]
    buffers: Vec<BufferHeader>,
    #[serde(default, skip_serializing)]
    about: String,
}

#[derive(Debug, Serialize, Deserialize)]
struct BufferHeader {
    size: u64,
    chunks: Vec<String>,
}

#[derive(Debug, Serialize)]
struct DeferredHeader<'a> {
    key: &'a str,
    names: &'a [String],
    rank: u8,
    /// All bytes.
    size: u64,
}

#[derive(Debug, Serialize)]
struct MissingHeader<'a> {
    key: &'a str,
    names: &'a [String],
    why: &'a str,
}

#[derive(Debug, Deserialize)]
struct Failed {
    key: String,
    why: String,
}

/// To the child.
pub enum ShimOrder {
    Apply(Box<Update>),
    Scrub {
        id: u64,
    },
    Touches {
        id: u64,
        code: String,
        of: Vec<String>,
        /// The names in `of` that are files.
        files: Vec<String>,
    },
    /// Others need these devices of the host: copies of the session's memory go from there.
    Vacate {
        indices: Vec<u32>,
    },
    /// The answer to a `GpuWork`: its GPUs, which may be none, or why they are refused.
    GpuLent {
        need: u64,
        devices: Result<Vec<LentDevice>, String>,
    },
    /// The process is to be taken off its GPUs as it is: it says whether it can be, and then calls CUDA no more.
    Aside,
    /// It may call CUDA, which shows it these GPUs.
    Back {
        shown: Vec<String>,
    },
    /// What became of the files that the process told of: what the user is to know, and whether it has to tell of them again.
    Filed {
        need: u64,
        news: Vec<String>,
        again: bool,
    },
    /// To a question of the process; or why there is none.
    Answer {
        need: u64,
        answer: Result<Answer, String>,
    },
    /// Another process runs the session's cells. What passes found in these groups is to be reported again when this one does.
    StandBy {
        again: Vec<String>,
    },
}

#[derive(Debug, Serialize)]
#[serde(tag = "t", rename_all = "lowercase")]
enum OrderHeader<'a> {
    Begin {
        env: &'a BTreeMap<String, String>,
        cwd: Option<&'a Path>,
    },
    Apply {
        id: u64,
        need: Option<u64>,
        groups: Vec<GroupHeader>,
        deferred: Vec<DeferredHeader<'a>>,
        failed: Vec<MissingHeader<'a>>,
        deleted: &'a [String],
        pinned: &'a [Pin],
        execution_count: u64,
    },
    Scrub {
        id: u64,
    },
    Touches {
        id: u64,
        code: &'a str,
        of: &'a [String],
        files: &'a [String],
    },
    Vacate {
        indices: &'a [u32],
    },
    #[serde(rename = "gpu_lent")]
    GpuLent {
        need: u64,
        devices: &'a [LentDevice],
        why: Option<&'a String>,
    },
    Aside {},
    Answer {
        need: u64,
        why: Option<&'a String>,
        texts: Vec<String>,
    },
    Back {
        shown: &'a [String],
    },
    StandBy {
        again: &'a [String],
    },
    Filed {
        need: u64,
        news: &'a [String],
        again: bool,
    },
}

#[derive(Debug)]
pub(crate) enum Frame {
    Hello,
    /// `save` is the number of the save point that it belongs to.
    Chunk {
        id: BlobId,
        bytes: Bytes,
        save: Option<u64>,
    },
    Delta {
        delta: Capture,
        save: Option<u64>,
    },
    Begun,
    /// Goes to the replica as it is.
    Event(ProcessEvent),
}

pub(crate) async fn read<R: AsyncRead + Unpin>(from: &mut R, buffers: &Buffers) -> Result<Frame, Error> {
    let header_len = from.read_u32_le().await?;
    let body_len = from.read_u64_le().await?;
    if header_len > MAX_HEADER || body_len > MAX_BODY {
        return Err(Error::TooLarge {
            header: header_len,
            body: body_len,
        });
    }
    let header = read_exactly(from, u64::from(header_len)).await?;
    let header: Header = serde_json::from_slice(&header)?;
    let is_chunk = matches!(header, Header::Chunk { .. });
    if is_chunk && body_len > CHUNK_BYTES {
        return Err(Error::Sizes);
    }
    let mut body = if is_chunk && body_len == CHUNK_BYTES {
        let mut memory = buffers.take();
        fill(from, body_len, &mut memory).await?;
        buffers.lend(memory)
    } else {
        read_exactly(from, body_len).await?
    };
    match header {
        Header::Hello {} => Ok(Frame::Hello),
        Header::Chunk { id, save } => Ok(Frame::Chunk {
            save,
            id: blob_id(&id)?,
            bytes: body,
        }),
        Header::Delta {
            kind,
            msg_id,
            scrub,
            save,
            groups,
            deleted,
            pinned,
            execution_count,
        } => {
            let groups = groups
                .into_iter()
                .map(|group| group.with_bytes(&mut body))
                .collect::<Result<Vec<_>, Error>>()?;
            if !body.is_empty() {
                return Err(Error::Sizes);
            }
            let of = match kind {
                Kind::Cell => Captured::Cell {
                    msg_id: msg_id.unwrap_or_default(),
                },
                Kind::Scrub => Captured::Scrub { order: scrub },
            };
            let delta = Capture {
                of,
                groups,
                deleted,
                pinned,
                execution_count,
            };
            Ok(Frame::Delta { delta, save })
        }
        Header::Applied { id, failed } => {
            let failed = failed
                .into_iter()
                .map(|failed| format!("{}: {}", failed.key, failed.why))
                .collect();
            Ok(Frame::Event(ProcessEvent::Applied { id, failed }))
        }
        Header::Need { id, keys } => Ok(Frame::Event(ProcessEvent::Need { id, keys })),
        Header::Touched { id, names, gpu } => Ok(Frame::Event(ProcessEvent::Touched { id, names, gpu })),
        Header::Files { id, paths } => {
            let path = |quoted: &String| OsString::from_vec(percent_decode_str(quoted).collect());
            let paths = paths.iter().map(|quoted| path(quoted).into()).collect();
            Ok(Frame::Event(ProcessEvent::Files { id, paths }))
        }
        Header::Released { released, waits: false } => Ok(Frame::Event(ProcessEvent::Released(released))),
        Header::Released { released, waits: true } => Ok(Frame::Event(ProcessEvent::ReleasedAtPrompt(released))),
        Header::GpuWork { id, what } => Ok(Frame::Event(ProcessEvent::GpuWork { id, what })),
        Header::GpuRest { left, waits } => Ok(Frame::Event(ProcessEvent::GpuRest { left, waits })),
        Header::Cuda { shown } => Ok(Frame::Event(ProcessEvent::Cuda { shown })),
        Header::Vacated { indices } => Ok(Frame::Event(ProcessEvent::Vacated { indices })),
        Header::Aside { against } => Ok(Frame::Event(ProcessEvent::Aside { against })),
        Header::Ask { id, question } => Ok(Frame::Event(ProcessEvent::Ask { id, question })),
        Header::Begun {} => Ok(Frame::Begun),
    }
}

impl GroupHeader {
    fn of(group: &Group) -> Self {
        let buffers = group.buffers.iter().map(|buffer| BufferHeader {
            size: buffer.size,
            chunks: buffer.chunks.iter().map(BlobId::to_string).collect(),
        });
        Self {
            key: group.key.clone(),
            names: group.names.clone(),
            rank: group.rank,
            size: group.inline.len() as u64,
            buffers: buffers.collect(),
            about: String::new(),
        }
    }

    /// Cuts its inline bytes off the body.
    fn with_bytes(self, body: &mut Bytes) -> Result<Group, Error> {
        let size = usize::try_from(self.size)
            .ok()
            .filter(|size| *size <= body.len())
            .ok_or(Error::Sizes)?;
        let buffers = self
            .buffers
            .into_iter()
            .map(|buffer| {
                if buffer.size.div_ceil(CHUNK_BYTES) != buffer.chunks.len() as u64 {
                    return Err(Error::Sizes);
                }
                let chunks = buffer.chunks.iter().map(|id| blob_id(id)).collect::<Result<_, _>>()?;
                Ok(Buffer {
                    size: buffer.size,
                    chunks,
                })
            })
            .collect::<Result<_, _>>()?;
        let group = Group {
            key: self.key,
            names: self.names,
            rank: self.rank,
            inline: body.split_to(size),
            buffers,
        };
        Ok(crate::about::attach(group, &self.about))
    }
}

pub(crate) fn tell_release(released: &Released) {
    tracing::debug!(
        msg_id = released.msg_id,
        took_us = released.took_us,
        "gpu memory given back"
    );
    for left in &released.left {
        tracing::warn!(
            device = left.index,
            bytes = left.bytes,
            why = left.why,
            "gpu memory stays occupied after a cell"
        );
    }
}

fn blob_id(hex: &str) -> Result<BlobId, Error> {
    BlobId::from_hex(hex).ok_or_else(|| Error::Chunk(hex.to_owned()))
}

/// Tells a process that was started ahead its kernel's variables and directory.
pub(crate) async fn begin<W: AsyncWrite + Unpin>(
    to: &mut W,
    env: &BTreeMap<String, String>,
    cwd: Option<&Path>,
) -> Result<(), Error> {
    write_header(to, &OrderHeader::Begin { env, cwd }, 0).await?;
    Ok(to.flush().await?)
}

/// Writes an order; the bytes of buffers come from the store chunk by chunk, never all at once.
pub(crate) async fn write<W: AsyncWrite + Unpin>(to: &mut W, order: &ShimOrder, chunks: &Chunks) -> Result<(), Error> {
    match order {
        ShimOrder::Scrub { id } => write_header(to, &OrderHeader::Scrub { id: *id }, 0).await?,
        ShimOrder::Vacate { indices } => write_header(to, &OrderHeader::Vacate { indices }, 0).await?,
        ShimOrder::GpuLent { need, devices } => {
            let (need, why, devices) = (*need, devices.as_ref().err(), devices.as_deref().unwrap_or_default());
            write_header(to, &OrderHeader::GpuLent { need, devices, why }, 0).await?;
        }
        ShimOrder::Aside => write_header(to, &OrderHeader::Aside {}, 0).await?,
        ShimOrder::Back { shown } => write_header(to, &OrderHeader::Back { shown }, 0).await?,
        ShimOrder::StandBy { again } => write_header(to, &OrderHeader::StandBy { again }, 0).await?,
        ShimOrder::Filed { need, news, again } => {
            let (need, again) = (*need, *again);
            write_header(to, &OrderHeader::Filed { need, news, again }, 0).await?;
        }
        ShimOrder::Answer { need, answer } => {
            let texts = answer.iter().flat_map(|answer| &answer.texts);
            let texts = texts.map(|text| percent_encode(text, QUOTED).to_string()).collect();
            let (need, why) = (*need, answer.as_ref().err());
            let body = answer.as_ref().map(|answer| &answer.chunk[..]).unwrap_or_default();
            write_header(to, &OrderHeader::Answer { need, why, texts }, body.len() as u64).await?;
            to.write_all(body).await?;
        }
        ShimOrder::Touches { id, code, of, files } => {
            write_header(
                to,
                &OrderHeader::Touches {
                    id: *id,
                    code,
                    of,
                    files,
                },
                0,
            )
            .await?
        }
        ShimOrder::Apply(apply) => {
            let header = apply_header(apply);
            let body = apply.groups.iter().map(Group::bytes).sum();
            write_header(to, &header, body).await?;
            for group in &apply.groups {
                to.write_all(&group.inline).await?;
                for buffer in &group.buffers {
                    write_buffer(to, buffer, chunks).await?;
                }
            }
        }
    }
    Ok(to.flush().await?)
}

fn apply_header(apply: &Update) -> OrderHeader<'_> {
    let deferred = apply.deferred.iter().map(|group| DeferredHeader {
        key: &group.key,
        names: &group.names,
        rank: group.rank,
        size: group.bytes(),
    });
    let failed = apply.failed.iter().map(|(group, why)| MissingHeader {
        key: &group.key,
        names: &group.names,
        why,
    });
    OrderHeader::Apply {
        id: apply.id,
        need: apply.need,
        groups: apply.groups.iter().map(GroupHeader::of).collect(),
        deferred: deferred.collect(),
        failed: failed.collect(),
        deleted: &apply.deleted,
        pinned: &apply.pinned,
        execution_count: apply.execution_count,
    }
}

async fn write_header<W: AsyncWrite + Unpin>(to: &mut W, order: &OrderHeader<'_>, body: u64) -> Result<(), Error> {
    let header = serde_json::to_vec(order)?;
    let header_len = u32::try_from(header.len()).unwrap_or(u32::MAX);
    if header_len > MAX_HEADER {
        return Err(Error::TooLarge {
            header: header_len,
            body,
        });
    }
    to.write_u32_le(header_len).await?;
    to.write_u64_le(body).await?;
    Ok(to.write_all(&header).await?)
}

async fn write_buffer<W: AsyncWrite + Unpin>(to: &mut W, buffer: &Buffer, chunks: &Chunks) -> Result<(), Error> {
    let mut left = buffer.size;
    let reads = buffer.chunks.clone().into_iter().map(|id| {
        let chunks = chunks.clone();
        async move { chunks.read(id).await }
    });
    let mut ahead = stream::iter(reads).buffered(READ_AHEAD);
    while let Some(chunk) = ahead.next().await {
        let chunk = chunk?;
        if chunk.len() as u64 != left.min(CHUNK_BYTES) {
            return Err(Error::Sizes);
        }
        left -= chunk.len() as u64;
        to.write_all(&chunk).await?;
    }
    Ok(())
}

/// Grows with what arrives, not with what a broken peer announces.
async fn read_exactly<R: AsyncRead + Unpin>(from: &mut R, len: u64) -> Result<Bytes, Error> {
    let mut buffer = Vec::with_capacity(usize::try_from(len.min(4 << 20)).unwrap_or(0));
    fill(from, len, &mut buffer).await?;
    Ok(buffer.into())
}

async fn fill<R: AsyncRead + Unpin>(from: &mut R, len: u64, buffer: &mut Vec<u8>) -> Result<(), Error> {
    let mut limited = from.take(len);
    while (buffer.len() as u64) < len {
        if limited.read_buf(buffer).await? == 0 {
            return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into());
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "side_tests.rs"]
mod tests;
