//! An image with many small variables is too large for one entry of a log. Their bytes then leave it as chunks, in the form that the shim
//! gives to a large variable (`nbos_kernel/wire/streams.py`). So every version can read the result.

use std::cmp::Reverse;

use bytes::Bytes;
use nbos_objects::{BlobId, Buffer, CHUNK_BYTES, Group, Image};
use nbos_python::about;

/// The bytes of variables that stay in an image: a quarter of an entry, which leaves room for the names of the others.
const MOST_INLINE: usize = 8 << 20;

/// The name and the size of a chunk take as much room as a stream of this length.
const LEAST_STREAM: usize = 64;

/// The first byte of a stream that follows, and the bytes that stand for a stream in the first buffer.
const INLINE: u8 = 0;
const IN_ONE_BUFFER: [u8; 5] = [1, 1, 0, 0, 0];

/// How the keys begin of the groups without variables that have a stream, and of which a session can have many.
const STREAMS: [&str; 3] = ["@class:", "@place:", "@in:"];

pub(crate) fn is_needed(image: &Image) -> bool {
    inline(image) > MOST_INLINE
}

/// Gives the new chunks. The largest variables go first, because they make the fewest.
pub(crate) fn pack(image: &mut Image) -> Vec<(BlobId, Bytes)> {
    let (mut left, mut chunks) = (inline(image), Vec::new());
    let mut groups: Vec<&mut Group> = image.groups.iter_mut().collect();
    groups.sort_by_key(|group| Reverse(group.inline.len()));
    for group in groups {
        if left <= MOST_INLINE {
            break;
        }
        if let Some(stream) = stream_of(group) {
            let (id, size) = (BlobId::of(&stream), stream.len() as u64);
            let description = &group.inline[..group.inline.len() - stream.len() - 1];
            group.inline = [description, &IN_ONE_BUFFER].concat().into();
            group.buffers.insert(0, Buffer { size, chunks: vec![id] });
            left -= stream.len();
            chunks.push((id, stream));
        }
    }
    chunks
}

fn inline(image: &Image) -> usize {
    image.groups.iter().map(|group| group.inline.len()).sum()
}

fn stream_of(group: &Group) -> Option<Bytes> {
    let mut bare = group.clone();
    about::detach(&mut bare);
    let has_stream = !group.names.is_empty() || STREAMS.iter().any(|it| group.key.starts_with(it));
    let fits = (LEAST_STREAM..=CHUNK_BYTES as usize).contains(&bare.inline.len());
    (has_stream && fits && bare.inline[0] == INLINE).then(|| bare.inline.slice(1..))
}
