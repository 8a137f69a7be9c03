//! An input of the fuzzer: some damage, and then parts, with a separator before each part.
//!
//! A target puts true lengths and checksums around the parts, so a changed part reaches the parser behind them. The damage is done
//! afterwards, so the readers of lengths and checksums get wrong ones too.

use nbos_objects::BlobId;

const SEPARATOR: &[u8] = b"<|>\n";

pub(crate) struct Input<'a> {
    /// Each three bytes are a position and the bits to flip there. Without such bits, the file is cut there.
    pub(crate) damage: &'a [u8],
    /// An input has at least one part.
    pub(crate) parts: Vec<&'a [u8]>,
}

impl<'a> Input<'a> {
    pub(crate) fn split(bytes: &'a [u8]) -> Option<Self> {
        let (mut parts, mut start) = (Vec::new(), 0);
        for at in memchr::memmem::find_iter(bytes, SEPARATOR).chain([bytes.len()]) {
            parts.push(&bytes[start..at]);
            start = at + SEPARATOR.len();
        }
        let damage = parts.remove(0);
        (!parts.is_empty()).then_some(Self { damage, parts })
    }

    pub(crate) fn damaged(&self, mut file: Vec<u8>) -> Vec<u8> {
        for &[low, high, bits] in self.damage.as_chunks().0 {
            match usize::from(u16::from_le_bytes([low, high])).checked_rem(file.len()) {
                Some(at) if bits == 0 => file.truncate(at),
                Some(at) => file[at] ^= bits,
                None => {}
            }
        }
        file
    }

    /// The first part, in which `"#1"` and so on are replaced by the hashes of the other parts.
    pub(crate) fn with_hashes(&self) -> Vec<u8> {
        let mut text = String::from_utf8_lossy(self.parts[0]).into_owned();
        for (number, part) in self.parts.iter().enumerate().skip(1) {
            text = text.replace(&format!("\"#{number}\""), &format!("\"{}\"", BlobId::of(part)));
        }
        text.into()
    }
}

/// An input without damage.
pub(crate) fn join(parts: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let pieces: Vec<&[u8]> = parts.iter().flat_map(|part| [SEPARATOR, part.as_ref()]).collect();
    pieces.concat()
}
