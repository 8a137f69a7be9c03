//! Values as Python's source has them.

use std::fmt;

use serde_json::Value;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Literal {
    None,
    Bool(bool),
    /// Digits, for whole numbers of any size.
    Int(String),
    Float(f64),
    Text(String),
    List(Vec<Self>),
    /// In the order of the file: notebooks see it when they go through the dictionary.
    Dict(Vec<(String, Self)>),
}

impl Literal {
    /// What a word of the command line means to papermill: Python's constants and numbers, or a text.
    pub(super) fn from_word(word: &str) -> Self {
        match word {
            "None" => Self::None,
            "True" => Self::Bool(true),
            "False" => Self::Bool(false),
            _ => number(word.trim()).unwrap_or_else(|| Self::Text(word.to_owned())),
        }
    }

    /// What a plain word of a YAML file means to Python's YAML library (YAML 1.1) or, for a JSON file, to its JSON reader. Unlike the
    /// former it takes `1e-3` for a number and `12:30` for a text.
    pub(super) fn from_yaml(word: &str) -> Self {
        let found = match word {
            "" | "~" | "null" | "Null" | "NULL" => Some(Self::None),
            "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => Some(Self::Bool(true)),
            "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => Some(Self::Bool(false)),
            ".nan" | ".NaN" | ".NAN" | "NaN" => Some(Self::Float(f64::NAN)),
            ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" | "Infinity" => Some(Self::Float(f64::INFINITY)),
            "-.inf" | "-.Inf" | "-.INF" | "-Infinity" => Some(Self::Float(f64::NEG_INFINITY)),
            _ => {
                let digits = word.strip_prefix(['+', '-']).unwrap_or(word);
                match digits.as_bytes() {
                    [b'0', b'x', ..] => whole(word, &digits[2..], 16),
                    [b'0', b'b', ..] => whole(word, &digits[2..], 2),
                    [b'0', b'o', ..] => whole(word, &digits[2..], 8),
                    [b'0', _, ..] if digits.bytes().all(|byte| byte.is_ascii_digit()) => whole(word, digits, 8),
                    [b'.' | b'0'..=b'9', ..] => number(word),
                    _ => None,
                }
            }
        };
        found.unwrap_or_else(|| Self::Text(word.to_owned()))
    }

    /// The value as a notebook's file keeps it, with every digit.
    pub(super) fn to_json(&self) -> Value {
        let number = |text: &str| nbos_notebook::parse(text.as_bytes()).unwrap_or_default();
        match self {
            Self::None => Value::Null,
            Self::Bool(value) => Value::Bool(*value),
            Self::Int(digits) => number(digits),
            Self::Float(value) => number(
                &nbos_notebook::float_repr(*value)
                    .replace("nan", "NaN")
                    .replace("inf", "Infinity"),
            ),
            Self::Text(text) => Value::String(text.clone()),
            Self::List(values) => values.iter().map(Self::to_json).collect(),
            Self::Dict(entries) => entries
                .iter()
                .map(|(key, value)| (key.clone(), value.to_json()))
                .collect(),
        }
    }

    /// What Python's `str` makes of it; the keys of dictionaries are texts.
    pub(super) fn into_key(self) -> String {
        match self {
            Self::Text(text) => text,
            other => other.to_string(),
        }
    }
}

/// A whole number with the sign of `word`.
fn whole(word: &str, digits: &str, base: u32) -> Option<Literal> {
    let value = u128::from_str_radix(&digits.replace('_', ""), base).ok()?;
    let sign = if word.starts_with('-') { "-" } else { "" };
    Some(Literal::Int(format!("{sign}{value}")))
}

/// A number as Python's `int` and `float` read it from a text.
fn number(word: &str) -> Option<Literal> {
    let mut neighbours = word.as_bytes().windows(3).filter(|window| window[1] == b'_');
    let is_grouped = neighbours.all(|window| window[0].is_ascii_digit() && window[2].is_ascii_digit());
    if !is_grouped || word.starts_with('_') || word.ends_with('_') {
        return None;
    }
    let word = word.replace('_', "");
    let digits = word.strip_prefix(['+', '-']).unwrap_or(&word);
    if !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit()) {
        let digits = digits.trim_start_matches('0');
        return Some(Literal::Int(match digits {
            "" => "0".to_owned(),
            _ if word.starts_with('-') => format!("-{digits}"),
            _ => digits.to_owned(),
        }));
    }
    word.parse().ok().map(Literal::Float)
}

/// The very source that papermill writes, so that its users see no difference.
impl fmt::Display for Literal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("None"),
            Self::Bool(true) => f.write_str("True"),
            Self::Bool(false) => f.write_str("False"),
            Self::Int(digits) => f.write_str(digits),
            Self::Float(value) if value.is_finite() => f.write_str(&nbos_notebook::float_repr(*value)),
            Self::Float(value) => write!(f, "float('{}')", nbos_notebook::float_repr(*value)),
            Self::Text(text) => quoted(f, text),
            Self::List(values) => {
                f.write_str("[")?;
                for (index, value) in values.iter().enumerate() {
                    write!(f, "{}{value}", if index == 0 { "" } else { ", " })?;
                }
                f.write_str("]")
            }
            Self::Dict(entries) => {
                f.write_str("{")?;
                for (index, (key, value)) in entries.iter().enumerate() {
                    f.write_str(if index == 0 { "" } else { ", " })?;
                    quoted(f, key)?;
                    write!(f, ": {value}")?;
                }
                f.write_str("}")
            }
        }
    }
}

/// A text between quotes, in ASCII.
fn quoted(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    f.write_str("\"")?;
    for letter in text.chars() {
        match letter {
            '\\' => f.write_str("\\\\")?,
            '"' => f.write_str("\\\"")?,
            '\n' => f.write_str("\\n")?,
            '\r' => f.write_str("\\r")?,
            '\t' => f.write_str("\\t")?,
            ' '..='~' => write!(f, "{letter}")?,
            ..='\u{ff}' => write!(f, "\\x{:02x}", u32::from(letter))?,
            ..='\u{ffff}' => write!(f, "\\u{:04x}", u32::from(letter))?,
            _ => write!(f, "\\U{:08x}", u32::from(letter))?,
        }
    }
    f.write_str("\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_of_the_command_line_are_typed_as_papermill_does() {
        for (word, source) in [
            ("True", "True"),
            ("true", "\"true\""),
            ("None", "None"),
            ("5", "5"),
            ("-05", "-5"),
            ("+1_000", "1000"),
            ("123456789012345678901234567890", "123456789012345678901234567890"),
            ("1__0", "\"1__0\""),
            ("0.10", "0.1"),
            ("1e-5", "1e-05"),
            ("-inf", "float('-inf')"),
            ("nan", "float('nan')"),
            ("", "\"\""),
            ("12:30", "\"12:30\""),
            ("a \"b\" \\ 'c'\n\t\u{7f}", "\"a \\\"b\\\" \\\\ 'c'\\n\\t\\x7f\""),
            ("Zürich €😀", "\"Z\\xfcrich \\u20ac\\U0001f600\""),
        ] {
            assert_eq!(Literal::from_word(word).to_string(), source, "{word}");
        }
    }

    #[test]
    fn words_of_a_file_are_typed_as_yaml_does() {
        for (word, source) in [
            ("yes", "True"),
            ("Off", "False"),
            ("~", "None"),
            ("None", "\"None\""),
            ("0x1F", "31"),
            ("-010", "-8"),
            ("08", "\"08\""),
            ("0", "0"),
            ("1_000.5", "1000.5"),
            ("1e-3", "0.001"),
            ("-.inf", "float('-inf')"),
            ("NaN", "float('nan')"),
            ("inf", "\"inf\""),
            ("2026-12-23", "\"2026-12-23\""),
            ("1.2.3", "\"1.2.3\""),
            ("-", "\"-\""),
        ] {
            assert_eq!(Literal::from_yaml(word).to_string(), source, "{word}");
        }
    }
}
