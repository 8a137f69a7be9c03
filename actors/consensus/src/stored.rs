//! Values that a group's log and snapshots keep: the number of their format, then the value.
//!
//! The number tells a later version how to read what this one wrote. Released versions wrote format 1 without a number. A value in bincode
//! that begins with the variant of an enum, a length or an integer of more than one byte never begins with [`NUMBERED`], so both are told
//! apart; a structure whose first field is a byte must not be stored.

use bytes::Bytes;
use nbos_mesh::codec;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Announces a format's number.
const NUMBERED: u8 = 0xff;

/// The format of values that have no number.
const FIRST: u8 = 1;

/// Why a stored value cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    #[error("it is stored in format {found}, and this version reads format {known}")]
    Format { found: u8, known: u8 },
    #[error("{0}")]
    Bytes(#[from] codec::Error),
}

/// Writes a value whose serialisation is derived.
pub fn encode<T: Serialize>(format: u8, value: &T) -> Bytes {
    let mut bytes = vec![NUMBERED, format];
    codec::encode_into(value, &mut bytes).expect("invariant: derived serialisation into memory does not fail");
    debug_assert!(bytes.get(2) != Some(&NUMBERED), "a stored structure begins with a byte");
    bytes.into()
}

/// The number of the format, and the value's bytes: what a version that has a new format reads an old one with.
pub fn split(bytes: &[u8]) -> (u8, &[u8]) {
    match bytes {
        [NUMBERED, format, value @ ..] => (*format, value),
        value => (FIRST, value),
    }
}

/// Reads a value of this format, whatever its size: limits apply where data comes in.
///
/// # Errors
/// When the value has another format, or its bytes are not such a value.
pub fn decode<T: DeserializeOwned>(format: u8, bytes: &[u8]) -> Result<T, Unreadable> {
    match split(bytes) {
        (found, value) if found == format => Ok(codec::decode_any_size(value)?),
        (found, _) => Err(Unreadable::Format { found, known: format }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_read_with_and_without_the_number_of_the_first_format() {
        let value = ("text".to_owned(), 7_u64);
        assert_eq!(decode(1, &encode(1, &value)), Ok(value.clone()));
        assert_eq!(decode(1, &codec::to_bytes(&value)), Ok(value));
    }

    #[test]
    fn values_above_the_limit_of_a_message_are_read() {
        let variables = vec![Bytes::from(vec![7; 60 << 10]); 1_200];
        assert!(decode::<Vec<Bytes>>(1, &encode(1, &variables)).unwrap() == variables);
        // The limit counts each of these as sixteen bytes, so a command that is small enough to be written reached it.
        let numbers = vec![1_u128; codec::ALWAYS_READABLE + 1];
        assert!(decode::<Vec<u128>>(1, &encode(1, &numbers)).unwrap() == numbers);
    }

    #[test]
    fn a_length_that_a_short_value_only_claims_is_not_allocated() {
        assert!(decode::<String>(1, &[NUMBERED, 1, 253, 0, 0, 0, 0, 0, 0, 0, 0x10]).is_err());
    }

    #[test]
    fn a_value_of_another_format_is_refused_and_not_misread() {
        let stored = encode(2, &u64::MAX);
        assert_eq!(
            decode::<u64>(1, &stored),
            Err(Unreadable::Format { found: 2, known: 1 })
        );
        assert_eq!(split(&stored), (2, &codec::to_bytes(&u64::MAX)[..]));
    }
}
