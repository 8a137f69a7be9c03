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
    [
        header.as_bytes().to_vec().into(),
        content,
        Bytes::from_static(&ZEROS[..padding]),
    ]
}

fn padding(size: usize) -> usize {
    size.next_multiple_of(BLOCK) - size
}

/// The ustar header of a file that only its owner can read. Name and size decide all of it, so a reader checks it by making it again.
fn header(name: &str, size: usize) -> tar::Header {
    let mut header = tar::Header::new_ustar();
    // `set_path` would refuse or tidy some names that a damaged file has.
    header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(size as u64);
    header.set_cksum();
    // Released readers take a checksum only as six digits, a zero byte and a space. The library writes seven digits.
    let checksum = &mut header.as_old_mut().cksum;
    checksum[0] = b' ';
    checksum.rotate_left(1);
    header
}

fn damaged(why: impl std::fmt::Display) -> Refusal {
    ErrorCode::ExportDamaged.refusal(format!("the file is damaged, or is no export of a session: {why}"))
}
