//! Values that can gain a field. bincode writes neither names nor lengths, so a plain value with another field is another format.

use std::io::{self, Read};

use bytes::Bytes;
use serde::de::{DeserializeOwned, Error as _};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{ALWAYS_READABLE, MAX_MESSAGE, encode};

/// A missing field takes about one byte. The bound ends a recursive type whose first variant has no end.
const MOST_MISSING: u64 = 64;

/// A struct, or any variant of an enum, that can gain fields at its end. It is written with its length.
///
/// An older reader skips the new fields. A newer reader takes missing fields as zero bytes, which are `None`, `false`, 0, an empty text
/// or collection, and the first variant of an enum. A struct inside the value needs its own `Extensible` in order to grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extensible<T>(pub T);

impl<T: Serialize> Serialize for Extensible<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&encode(&self.0).map_err(S::Error::custom)?)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Extensible<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = Bytes::deserialize(deserializer)?;
        let mut padded = Read::chain(&bytes[..], io::repeat(0).take(MOST_MISSING));
        let config = bincode::config::standard();
        // The limit counts a small integer as up to sixteen bytes. Only a snapshot is larger than a message, and it has a checksum.
        let value = match bytes.len() {
            ..=ALWAYS_READABLE => bincode::serde::decode_from_std_read(&mut padded, config.with_limit::<MAX_MESSAGE>()),
            size if size <= MAX_MESSAGE => {
                bincode::serde::decode_from_std_read(&mut padded, config.with_limit::<{ 16 * MAX_MESSAGE }>())
            }
            _ => bincode::serde::decode_from_std_read(&mut padded, config),
        };
        value.map(Self).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::codec::{decode, to_bytes};

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Older {
        Stop,
        Start { name: String },
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Newer {
        Stop {
            is_forced: bool,
        },
        Start {
            name: String,
            zone: Option<String>,
            gpus: Vec<u32>,
        },
        Pause,
    }

    #[derive(Debug, Deserialize)]
    enum Endless {
        More(#[expect(dead_code, reason = "the type is only decoded")] Box<Endless>),
    }

    fn older() -> [Extensible<Older>; 2] {
        [Older::Start { name: "a".into() }, Older::Stop].map(Extensible)
    }

    #[test]
    fn a_newer_reader_takes_missing_fields_as_empty() {
        let start = Newer::Start {
            name: "a".into(),
            zone: None,
            gpus: Vec::new(),
        };
        assert_eq!(
            decode(&to_bytes(&older())),
            Ok([start, Newer::Stop { is_forced: false }].map(Extensible))
        );
    }

    #[test]
    fn an_older_reader_skips_new_fields_and_refuses_a_new_variant() {
        let start = Newer::Start {
            name: "a".into(),
            zone: Some("west".into()),
            gpus: vec![1, 2],
        };
        assert_eq!(
            decode(&to_bytes(&[start, Newer::Stop { is_forced: true }].map(Extensible))),
            Ok(older())
        );
        assert!(decode::<Extensible<Older>>(&to_bytes(&Extensible(Newer::Pause))).is_err());
    }

    #[test]
    fn a_cut_value_is_not_taken_for_an_older_one() {
        let bytes = to_bytes(&older()[0]);
        assert!((0..bytes.len()).all(|cut| decode::<Extensible<Newer>>(&bytes[..cut]).is_err()));
    }

    proptest! {
        #[test]
        fn garbage_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = decode::<Extensible<Newer>>(&to_bytes(&bytes));
            prop_assert!(decode::<Extensible<Endless>>(&to_bytes(&bytes)).is_err());
        }
    }
}
