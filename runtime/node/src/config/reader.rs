//! Reads a TOML document into the configuration's structs. The errors of the toml crate are texts, whereas ours have a code.

use std::fmt;
use std::ops::Range;

use nbos_protocol::internal::ErrorCode;
use serde::Deserializer;
use serde::de::value::SeqDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, IntoDeserializer, Visitor};
use toml::Spanned;
use toml::de::{DeTable, DeValue, ValueDeserializer};

/// A field with this name gets the keys that its struct has no field for. serde's `flatten` would hide unknown keys, and lose the lines.
const OTHER_KEYS: &str = "*";

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct ReadError {
    pub(super) code: ErrorCode,
    pub(super) message: String,
    /// The bytes of the innermost key or value that has the mistake.
    pub(super) span: Option<Range<usize>>,
}

/// The parser of a string whose mistakes have a code of their own.
pub(super) struct StringParser<T>(pub(super) fn(&str) -> Result<T, String>);

struct Reader<'de>(Spanned<DeValue<'de>>);

struct Entries<'de> {
    entries: <DeTable<'de> as IntoIterator>::IntoIter,
    value: Option<Spanned<DeValue<'de>>>,
}

pub(super) fn read<T: DeserializeOwned>(text: &str) -> Result<T, ReadError> {
    let document = DeTable::parse(text).map_err(|error| ReadError {
        code: ErrorCode::ConfigUnreadable,
        message: format!("not valid TOML: {}", error.message()),
        span: error.span(),
    })?;
    let document = Spanned::new(document.span(), DeValue::Table(document.into_inner()));
    T::deserialize(Reader(document))
}

impl ReadError {
    fn within(mut self, span: Range<usize>) -> Self {
        self.span.get_or_insert(span);
        self
    }
}

impl de::Error for ReadError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self {
            code: ErrorCode::ConfigBadValue,
            message: message.to_string(),
            span: None,
        }
    }

    fn unknown_field(key: &str, expected: &'static [&'static str]) -> Self {
        let in_serdes_words = de::value::Error::unknown_field(key, expected).to_string();
        Self {
            code: ErrorCode::ConfigUnknownKey,
            ..Self::custom(in_serdes_words.replacen("field", "key", 1))
        }
    }
}

impl From<toml::de::Error> for ReadError {
    fn from(error: toml::de::Error) -> Self {
        de::Error::custom(error.message())
    }
}

impl<T> StringParser<T> {
    pub(super) fn read<'de, D: Deserializer<'de>>(self, code: ErrorCode, deserializer: D) -> Result<T, D::Error> {
        // A type's name is all that serde lets a value tell its reader.
        deserializer.deserialize_newtype_struct(code.as_str(), self)
    }
}

impl<T> Visitor<'_> for StringParser<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        self.0(text).map_err(E::custom)
    }
}

type Names = &'static [&'static str];

impl<'de> Deserializer<'de> for Reader<'de> {
    type Error = ReadError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        let span = self.0.span();
        let value = match self.0.into_inner() {
            DeValue::Table(table) => visitor.visit_map(Entries {
                entries: table.into_iter(),
                value: None,
            }),
            DeValue::Array(items) => visitor.visit_seq(SeqDeserializer::new(items.into_iter().map(Reader))),
            scalar => {
                let scalar = ValueDeserializer::from(Spanned::new(span.clone(), scalar));
                scalar.deserialize_any(visitor).map_err(ReadError::from)
            }
        };
        value.map_err(|error| error.within(span))
    }

    fn deserialize_struct<V: Visitor<'de>>(mut self, _: &str, keys: Names, visitor: V) -> Result<V::Value, ReadError> {
        let span = self.0.span();
        if let DeValue::Table(table) = self.0.get_mut()
            && keys.contains(&OTHER_KEYS)
        {
            let own = keys.iter().filter(|key| **key != OTHER_KEYS);
            let own = own.filter_map(|key| table.remove_entry(*key)).collect();
            let others = Spanned::new(span.clone(), DeValue::Table(std::mem::replace(table, own)));
            table.insert(Spanned::new(span, OTHER_KEYS.into()), others);
        }
        self.deserialize_any(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &str, visitor: V) -> Result<V::Value, ReadError> {
        match (ErrorCode::parse(name), self.0.get_ref().as_str()) {
            (Some(code), Some(text)) => visitor.visit_str(text).map_err(|error| ReadError { code, ..error }),
            (Some(_), None) => self.deserialize_any(visitor),
            (None, _) => visitor.visit_newtype_struct(self),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, variants: Names, visitor: V) -> Result<V::Value, ReadError> {
        Ok(ValueDeserializer::from(self.0).deserialize_enum("", variants, visitor)?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        visitor.visit_some(self)
    }

    serde::forward_to_deserialize_any! {
        bool u8 u16 u32 u64 i8 i16 i32 i64 f32 f64 char str string bytes byte_buf
        seq map unit unit_struct tuple tuple_struct identifier ignored_any
    }
}

impl<'de> IntoDeserializer<'de, ReadError> for Reader<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> de::MapAccess<'de> for Entries<'de> {
    type Error = ReadError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, ReadError> {
        let Some((key, value)) = self.entries.next() else {
            return Ok(None);
        };
        self.value = Some(value);
        let read = seed.deserialize(de::value::StrDeserializer::<ReadError>::new(key.get_ref()));
        read.map(Some).map_err(|error| error.within(key.span()))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, ReadError> {
        let value = self.value.take().expect("invariant: serde asks for a key first");
        let span = value.span();
        seed.deserialize(Reader(value)).map_err(|error| error.within(span))
    }
}
