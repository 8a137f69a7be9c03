//! How a chunk's bytes are stored and sent: as they are, or compressed where that pays.

use std::borrow::Cow;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use zstd::zstd_safe::{CParameter, ParamSwitch};

use crate::handle::MAX_CHUNK;

/// A chunk up to this size is compressed without a trial.
const SMALL: usize = 64 << 10;
/// Bytes of a larger chunk that are compressed as a trial.
const SAMPLE: usize = 16 << 10;
/// The trial must come out below this many percent. State that shrinks less is raw numbers: weights of 16 bits come out at 80. They are
/// compressed at 0.4 GB/s, which is slower than a disk or a network moves them.
const PAYS_BELOW_PERCENT: usize = 60;
/// A chunk that shrinks below this many percent has few and long repeats, which are found quickly.
const LONG_REPEATS_BELOW_PERCENT: usize = 4;
/// Short repeats are found at 0.2 GB/s, which pays only below this many percent.
const SHORT_REPEATS_BELOW_PERCENT: usize = 33;
/// zstd's fastest ordinary level.
const LEVEL: i32 = 1;

/// The encoding of stored or travelling bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Encoding {
    Raw,
    Zstd,
}

/// A chunk in the form in which it is stored and sent.
#[derive(Debug, Clone)]
pub(crate) struct Encoded {
    pub(crate) encoding: Encoding,
    pub(crate) bytes: Bytes,
}

/// Both methods give ordinary frames of zstd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Method {
    Repeats,
    /// Frequent bytes get short codes, and no repeats are searched. Columns of integers shrink in a third of the time.
    Frequencies,
}

/// The bytes cannot be decoded.
#[derive(Debug)]
pub(crate) struct Damaged;

impl Encoded {
    /// Compresses the chunk if a sample from its middle says that this pays.
    pub(crate) fn of(raw: Bytes) -> Self {
        match Method::of(&raw).and_then(|method| method.shrink(&raw)) {
            Some(packed) => Self {
                encoding: Encoding::Zstd,
                bytes: packed.into(),
            },
            None => Self {
                encoding: Encoding::Raw,
                bytes: raw,
            },
        }
    }

    /// Decodes the content. Stops with an error at [`MAX_CHUNK`] bytes, however much the chunk would unpack to.
    pub(crate) fn decode(&self) -> Result<Cow<'_, [u8]>, Damaged> {
        decode(self.encoding, &self.bytes)
    }
}

/// As [`Encoded::decode`].
pub(crate) fn decode(encoding: Encoding, bytes: &[u8]) -> Result<Cow<'_, [u8]>, Damaged> {
    match encoding {
        Encoding::Raw => Ok(Cow::Borrowed(bytes)),
        Encoding::Zstd => {
            let told = zstd::zstd_safe::get_frame_content_size(bytes).ok().flatten();
            let len = told.filter(|len| *len <= MAX_CHUNK).ok_or(Damaged)?;
            let len = usize::try_from(len).map_err(|_| Damaged)?;
            zstd::bulk::decompress(bytes, len).map(Cow::Owned).map_err(|_| Damaged)
        }
    }
}

impl Method {
    fn of(raw: &[u8]) -> Option<Self> {
        if raw.len() <= SMALL {
            return Some(Self::Repeats);
        }
        let sample = &raw[(raw.len() - SAMPLE) / 2..][..SAMPLE];
        let percent = Self::Repeats.shrink(sample)?.len() * 100 / SAMPLE;
        if percent >= LONG_REPEATS_BELOW_PERCENT && Self::Frequencies.shrink(sample).is_some() {
            return Some(Self::Frequencies);
        }
        (percent < SHORT_REPEATS_BELOW_PERCENT).then_some(Self::Repeats)
    }

    fn shrink(self, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut compressor = zstd::bulk::Compressor::new(LEVEL).ok()?;
        if self == Self::Frequencies {
            // The lowest level skips a whole block in its search.
            compressor.set_compression_level(zstd::zstd_safe::min_c_level()).ok()?;
            compressor
                .set_parameter(CParameter::LiteralCompressionMode(ParamSwitch::Enable))
                .ok()?;
        }
        let packed = compressor.compress(bytes).ok()?;
        (packed.len() * 100 < bytes.len() * PAYS_BELOW_PERCENT).then_some(packed)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn noise(len: usize) -> Vec<u8> {
        let mut state = 0x9e37_79b9_7f4a_7c15_u64;
        let next = |_| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state.to_le_bytes()[3]
        };
        (0..len).map(next).collect()
    }

    #[test]
    fn text_is_compressed_and_noise_is_not() {
        let text = Encoded::of(Bytes::from(b"the same words ".repeat(100_000)));
        assert!(text.encoding == Encoding::Zstd && text.bytes.len() < 100_000);
        assert_eq!(text.decode().expect("unpacks").len(), 1_500_000);
        assert_eq!(Encoded::of(noise(1 << 20).into()).encoding, Encoding::Raw);
    }

    #[test]
    fn weights_are_not_compressed_although_their_exponents_repeat() {
        let weights: Vec<u8> = noise(1 << 20)
            .chunks(2)
            .flat_map(|it| [it[0], 0x3c | it[1] & 0x83])
            .collect();
        let packed = zstd::bulk::compress(&weights, LEVEL).expect("packs");
        assert!(packed.len() * 100 < weights.len() * 90);
        assert_eq!(Encoded::of(weights.into()).encoding, Encoding::Raw);
    }

    #[test]
    fn a_column_of_integers_shrinks_without_a_search_for_repeats() {
        let column: Bytes = noise(1 << 17)
            .into_iter()
            .flat_map(|it| u64::from(it).to_le_bytes())
            .collect();
        assert_eq!(Method::of(&column), Some(Method::Frequencies));
        let encoded = Encoded::of(column.clone());
        assert!(encoded.bytes.len() < column.len() / 3);
        assert_eq!(*encoded.decode().expect("unpacks"), column[..]);
    }

    #[test]
    fn a_chunk_whose_sample_lies_is_kept_as_it_is() {
        let mut mixed = noise(MAX_CHUNK as usize);
        let middle = mixed.len() / 2;
        mixed[middle - SAMPLE / 2..middle + SAMPLE / 2].fill(7);
        assert_eq!(Encoded::of(mixed.into()).encoding, Encoding::Raw);
    }

    #[test]
    fn more_than_a_chunk_is_never_unpacked() {
        let bomb = zstd::bulk::compress(&vec![0; MAX_CHUNK as usize + 1], LEVEL).expect("packs");
        assert!(decode(Encoding::Zstd, &bomb).is_err());
    }

    proptest! {
        #[test]
        fn garbage_is_damaged_and_all_comes_back(bytes in prop::collection::vec(any::<u8>(), 0..300), repeat in 1..50usize) {
            let _ = decode(Encoding::Zstd, &bytes);
            let raw = Bytes::from(bytes.repeat(repeat));
            let encoded = Encoded::of(raw.clone());
            prop_assert_eq!(&*encoded.decode().expect("unpacks"), &raw[..]);
        }
    }
}
