//! JSON that is nested more deeply than the 127 levels that serde_json reads. An output lies four levels deeper in its notebook than in
//! its message, and the notebook must still open.

use serde::ser::Error as _;
use serde_json::{Deserializer, Error, Map, Value};

/// Values are copied, written and dropped by recursion, so their depth needs a bound.
const MOST_LEVELS: usize = 256;

/// Reads a text whose grammar has been checked. None if it is too deep, or has a string that is not UTF-8.
pub(crate) fn parse(mut text: &[u8]) -> Option<Value> {
    value(&mut text, MOST_LEVELS)
}

/// Refuses a value whose text [`parse`] would refuse.
pub(crate) fn check(value: &Value) -> Result<(), Error> {
    match fits(value, MOST_LEVELS) {
        true => Ok(()),
        false => Err(Error::custom(format!("nested in more than {MOST_LEVELS} levels"))),
    }
}

fn fits(value: &Value, levels: usize) -> bool {
    match value {
        Value::Array(items) => levels > 0 && items.iter().all(|item| fits(item, levels - 1)),
        Value::Object(fields) => levels > 0 && fields.values().all(|field| fits(field, levels - 1)),
        _ => true,
    }
}

fn value(rest: &mut &[u8], levels: usize) -> Option<Value> {
    if take(rest, b'[') {
        let (mut items, levels) = (Vec::new(), levels.checked_sub(1)?);
        while !take(rest, b']') {
            items.push(value(rest, levels)?);
            take(rest, b',');
        }
        Some(Value::Array(items))
    } else if take(rest, b'{') {
        let (mut fields, levels) = (Map::new(), levels.checked_sub(1)?);
        while !take(rest, b'}') {
            let key = value(rest, 0)?.as_str()?.to_owned();
            take(rest, b':');
            fields.insert(key, value(rest, levels)?);
            take(rest, b',');
        }
        Some(Value::Object(fields))
    } else {
        let mut plain = Deserializer::from_slice(rest).into_iter();
        let value = plain.next()?.ok();
        *rest = &rest[plain.byte_offset()..];
        value
    }
}

/// Skips blanks, and then this byte if it is the next.
fn take(rest: &mut &[u8], byte: u8) -> bool {
    *rest = rest.trim_ascii_start();
    rest.strip_prefix(&[byte]).map(|after| *rest = after).is_some()
}
