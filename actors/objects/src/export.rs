//! One session as a file: a tar archive with `index.json`, its hash in `index.blake3`, and `chunks/NAME` for each chunk. Pure.
//!
//! Every later format has to begin with the same entry `index.json` and its field `format`, so that this version can say why it does not
//! read the file.

mod index;
mod reader;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use nbos_protocol::Refusal;
use nbos_protocol::internal::ErrorCode;

use crate::BlobId;

pub use index::Index;
pub use reader::{Part, Reader};

/// A tar archive consists of blocks of this size.
const BLOCK: usize = 512;

/// The place of an entry's size in its header, in octal digits.
const SIZE: std::ops::Range<usize> = 124..135;

const INDEX: &str = "index.json";
const INDEX_HASH: &str = "index.blake3";
const CHUNKS: &str = "chunks/";

static ZEROS: [u8; 2 * BLOCK] = [0; 2 * BLOCK];

/// The last bytes of an export.
pub const END: Bytes = Bytes::from_static(&ZEROS);

/// The first bytes of an export, from those of [`Index::to_json`].
pub fn head(index_json: &Bytes) -> Bytes {
    let hash = BlobId::of(index_json).to_string().into();
    let entries = [named(INDEX, index_json.clone()), named(INDEX_HASH, hash)];
    entries.as_flattened().concat().into()
}

/// The bytes of an export for one chunk. Each chunk of the index follows the head once, in any order.
pub fn entry(id: BlobId, chunk: Bytes) -> [Bytes; 3] {
    named(&format!("{CHUNKS}{id}"), chunk)
}

fn named(name: &str, content: Bytes) -> [Bytes; 3] {
    let (header, padding) = (header(name, content.len()), padding(content.len()));
    [header.to_vec().into(), content, Bytes::from_static(&ZEROS[..padding])]
}

fn padding(size: usize) -> usize {
    size.next_multiple_of(BLOCK) - size
}

/// The ustar header of a file that only its owner can read. Name and size decide all of it, so a reader checks it by making it again.
fn header(name: &str, size: usize) -> [u8; BLOCK] {
    const CHECKSUM: usize = 148;
    let size = format!("{size:011o}");
    let mut block = [0; BLOCK];
    let fields = [
        (0, name),
        (100, "0000600"),
        (108, "0000000"),
        (116, "0000000"),
        (SIZE.start, &size),
        (136, "00000000000"),
        (CHECKSUM, "        0"),
        (257, "ustar"),
        (263, "00"),
    ];
    for (at, text) in fields {
        block[at..at + text.len()].copy_from_slice(text.as_bytes());
    }
    let sum: u32 = block.iter().copied().map(u32::from).sum();
    block[CHECKSUM..CHECKSUM + 7].copy_from_slice(format!("{sum:06o}\0").as_bytes());
    block
}

fn damaged(why: impl std::fmt::Display) -> Refusal {
    ErrorCode::ExportDamaged.refusal(format!("the file is damaged, or is no export of a session: {why}"))
}
