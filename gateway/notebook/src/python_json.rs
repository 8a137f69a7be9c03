//! JSON as Python reads and writes it: with `NaN`, `Infinity` and `-Infinity`, which the standard and serde_json refuse, with whole
//! numbers of any size, and with every digit of the others.
//!
//! What serde_json would refuse or change passes through it as a marked text.

use std::io;

use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use serde_json::ser::{Formatter, PrettyFormatter, Serializer};

use super::{deep, python_float};

/// What Python writes for numbers that are none, and numbers as long, which stand in for them where only the grammar counts.
const WORDS: [(&str, &str); 3] = [("-Infinity", "-10000000"), ("Infinity", "10000000"), ("NaN", "100")];
/// Stands before a number that passes as a text: a private-use character, which real texts do not begin with.
const MARK: &str = "\u{f8ff}number:";
/// Windows editors put it at the beginning of a file.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// A file's JSON. Numbers that serde_json would refuse or change are marked texts in it, which [`write`] and [`to_text`] know.
///
/// # Errors
/// Names the line and column in the file.
pub fn parse(text: &[u8]) -> serde_json::Result<Value> {
    let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
    let standard = with_numbers(text, marked);
    serde_json::from_slice(&standard).or_else(|error| {
        // The error to show is the one whose line and column are the file's.
        let same_length = |number: &str| Some(WORDS.iter().find(|(word, _)| *word == number)?.1.to_owned());
        serde_json::from_slice::<IgnoredAny>(&with_numbers(text, same_length))?;
        deep::parse(&standard).ok_or(error)
    })
}

/// One blank of indentation, sorted keys and a line's end, as Jupyter writes it, so that differences stay small.
///
/// # Errors
/// When the value is nested too deeply for [`parse`].
pub fn write(value: &Value) -> serde_json::Result<Vec<u8>> {
    deep::check(value)?;
    let mut text = Vec::new();
    value.serialize(&mut Serializer::with_formatter(
        &mut text,
        Python(PrettyFormatter::with_indent(b" ")),
    ))?;
    text.push(b'\n');
    Ok(unmarked(text, |number| is_word(number) || is_huge(number)))
}

/// The same without indentation, for browsers. They know no `NaN` and no `Infinity`: these stay marked texts, and are numbers again in the file
/// that is written when they come back.
pub(crate) fn to_text(value: &Value) -> serde_json::Result<String> {
    let text = unmarked(serde_json::to_vec(value)?, is_huge);
    Ok(String::from_utf8(text).expect("invariant: serde_json writes UTF-8"))
}

/// The text of a string that stands for no number.
pub(crate) fn as_text(value: &Value) -> Option<&str> {
    let is_number = |text: &str| text.strip_prefix(MARK).is_some_and(|it| is_word(it) || is_huge(it));
    value.as_str().filter(|text| !is_number(text))
}

fn is_word(text: &str) -> bool {
    WORDS.iter().any(|(word, _)| *word == text)
}

/// Whether a text is a whole number of more than 64 bits.
fn is_huge(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text).as_bytes();
    let is_whole = matches!(digits, [b'1'..=b'9', rest @ ..] if rest.iter().all(u8::is_ascii_digit));
    is_whole && text.parse::<i64>().is_err() && text.parse::<u64>().is_err()
}

/// The same text, in which `replace` may put something else for each number and word outside strings.
fn with_numbers(text: &[u8], replace: impl Fn(&str) -> Option<String>) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len() + 64);
    let mut rest = text;
    while let Some(first) = rest.first() {
        let (taken, is_number) = match first {
            b'"' => (string_length(rest), false),
            b'-' | b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' => (length(rest, is_of_number), true),
            _ => (length(rest, |byte| byte != b'"' && !is_of_number(byte)).max(1), false),
        };
        let (token, after) = rest.split_at(taken);
        // A number in the place of a key stays a mistake.
        let is_number = is_number && !after.trim_ascii_start().starts_with(b":");
        let replaced = std::str::from_utf8(token).ok().filter(|_| is_number).and_then(&replace);
        match replaced {
            Some(other) => out.extend_from_slice(other.as_bytes()),
            None => {
                let begin = out.len();
                out.extend_from_slice(token);
                mend_halves(&mut out[begin..]);
            }
        }
        rest = after;
    }
    out
}

fn is_of_number(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'+' | b'.')
}

fn length(text: &[u8], fits: impl Fn(u8) -> bool) -> usize {
    text.iter().position(|byte| !fits(*byte)).unwrap_or(text.len())
}

/// Of the string that the text begins with, quotes included.
fn string_length(text: &[u8]) -> usize {
    let mut at = 1;
    while let Some(found) = text
        .get(at..)
        .and_then(|rest| rest.iter().position(|byte| matches!(byte, b'"' | b'\\')))
    {
        at += found;
        if text[at] == b'"' {
            return at + 1;
        }
        at += 2;
    }
    text.len()
}

/// Half an emoji, which JavaScript cuts and writes and Python reads, becomes the letter for what is unreadable.
fn mend_halves(text: &mut [u8]) {
    let unit = |text: &[u8], at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix(b"\\u")?;
        u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
    };
    let mut at = 0;
    while let Some(found) = text
        .get(at..)
        .and_then(|rest| rest.iter().position(|byte| *byte == b'\\'))
    {
        at += found;
        at += match (unit(text, at), unit(text, at + 6)) {
            (Some(0xd800..0xdc00), Some(0xdc00..0xe000)) => 12,
            (Some(0xd800..0xe000), _) => {
                text[at..at + 6].copy_from_slice(b"\\ufffd");
                6
            }
            _ => 2,
        };
    }
}

/// The marked form of a number that serde_json would refuse or change; `None` for all others, and for what is no number.
fn marked(number: &str) -> Option<String> {
    match number {
        "-0" => Some("0".to_owned()),
        _ if is_word(number) || is_huge(number) => Some(quoted(number)),
        _ => {
            let infinite = number.parse::<f64>().ok().filter(|it| it.is_infinite())?;
            serde_json::from_str::<IgnoredAny>(number).ok()?;
            Some(quoted(&as_json(infinite)))
        }
    }
}

fn as_json(number: f64) -> String {
    match number {
        f64::INFINITY => "Infinity".to_owned(),
        f64::NEG_INFINITY => "-Infinity".to_owned(),
        _ => python_float::repr(number),
    }
}

fn quoted(number: &str) -> String {
    format!("\"{MARK}{number}\"")
}

/// The text with its marked numbers in place of their texts, where `is_meant` says so. Anybody can write a mark into a text.
fn unmarked(text: Vec<u8>, is_meant: impl Fn(&str) -> bool) -> Vec<u8> {
    let begin = format!("\"{MARK}");
    // Nearly every notebook: UTF-8 text without a mark.
    match String::from_utf8(text) {
        Ok(text) if text.contains(&begin) => {
            let mut parts = text.split(&begin);
            let mut out = parts.next().unwrap_or_default().to_owned();
            for part in parts {
                match part.split_once('"') {
                    // After a backslash the quotation mark belongs to a text, and before a colon the text is a key.
                    Some((number, rest)) if !out.ends_with('\\') && !rest.starts_with(':') && is_meant(number) => {
                        out.push_str(number);
                        out.push_str(rest);
                    }
                    _ => {
                        out.push_str(&begin);
                        out.push_str(part);
                    }
                }
            }
            out.into_bytes()
        }
        Ok(text) => text.into_bytes(),
        Err(error) => error.into_bytes(),
    }
}

/// serde_json's layout with Python's numbers.
struct Python(PrettyFormatter<'static>);

impl Formatter for Python {
    fn write_f64<W: ?Sized + io::Write>(&mut self, writer: &mut W, value: f64) -> io::Result<()> {
        writer.write_all(as_json(value).as_bytes())
    }

    fn begin_array<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.begin_array(writer)
    }

    fn end_array<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.end_array(writer)
    }

    fn begin_array_value<W: ?Sized + io::Write>(&mut self, writer: &mut W, first: bool) -> io::Result<()> {
        self.0.begin_array_value(writer, first)
    }

    fn end_array_value<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.end_array_value(writer)
    }

    fn begin_object<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.begin_object(writer)
    }

    fn end_object<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.end_object(writer)
    }

    fn begin_object_key<W: ?Sized + io::Write>(&mut self, writer: &mut W, first: bool) -> io::Result<()> {
        self.0.begin_object_key(writer, first)
    }

    fn begin_object_value<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.begin_object_value(writer)
    }

    fn end_object_value<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.end_object_value(writer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_python_writes_comes_back_as_it_was() {
        let text = "{\n \"NaN\": \"a \\\" NaN\",\n \"a\": [\n  NaN,\n  -Infinity,\n  Infinity,\n  1.5,\n  0.30000000000000004,\n  1e-05,\n  1e+16,\n  123456789012345678901234567890,\n  18446744073709551615,\n  -7,\n  0,\n  true\n ],\n \"b\": {},\n \"c\": []\n}\n";
        let value = parse(text.as_bytes()).unwrap();
        assert_eq!(value["NaN"], "a \" NaN");
        assert_eq!(String::from_utf8(write(&value).unwrap()).unwrap(), text);
    }

    #[test]
    fn numbers_are_written_as_python_would_write_what_it_read() {
        let value = parse(b"[-0, 1E5, 1.10, 1e999, 3.14159265358979323846]").unwrap();
        let text = String::from_utf8(write(&value).unwrap()).unwrap();
        assert_eq!(text, "[\n 0,\n 100000.0,\n 1.1,\n Infinity,\n 3.141592653589793\n]\n");
    }

    #[test]
    fn browsers_get_numbers_where_json_has_them_and_give_back_the_others() {
        let file = "{\n \"a\": [\n  NaN,\n  0.30000000000000004,\n  123456789012345678901234567890\n ]\n}\n";
        let text = to_text(&parse(file.as_bytes()).unwrap()).unwrap();
        let expected = format!("{{\"a\":[\"{MARK}NaN\",0.30000000000000004,123456789012345678901234567890]}}");
        assert_eq!(text, expected);
        assert_eq!(write(&parse(text.as_bytes()).unwrap()).unwrap(), file.as_bytes());
    }

    #[test]
    fn a_mark_that_somebody_wrote_breaks_no_file() {
        for text in ["x], ", "", "true", "say \""] {
            let value = serde_json::json!([format!("{MARK}{text}"), format!("a \"{MARK}5\"")]);
            assert_eq!(parse(&write(&value).unwrap()).unwrap(), value);
        }
    }

    #[test]
    fn half_letters_are_mended_and_whole_ones_kept() {
        let value =
            parse(br#"["\ud83d\ude00", "a\ud83d", "\ude00\ud83d\ud83d\ude00", "\\ud83d", "\u00e9\n"]"#).unwrap();
        let expected = [
            "\u{1f600}",
            "a\u{fffd}",
            "\u{fffd}\u{fffd}\u{1f600}",
            "\\ud83d",
            "\u{e9}\n",
        ];
        assert_eq!(value, serde_json::json!(expected));
    }

    #[test]
    fn a_byte_order_mark_and_windows_line_ends_are_read() {
        assert_eq!(parse("\u{feff}{\r\n \"a\": 1\r\n}\r\n".as_bytes()).unwrap()["a"], 1);
    }

    #[test]
    fn mistakes_are_told_where_they_are_in_the_file() {
        for (text, line, column) in [
            ("{\"a\": NaN,\n oops}", 2, 2),
            ("{\"a\": [-Infinity, 1e-300, x]}", 1, 27),
            ("{\"a\": nan}", 1, 8),
            ("[NaNs]", 1, 2),
            ("{\"a\": \"\\", 1, 8),
            ("[01]", 1, 3),
            ("[1.000000000000000000.]", 1, 22),
            ("[12345678901234567890123-]", 1, 25),
        ] {
            let error = parse(text.as_bytes()).unwrap_err();
            assert_eq!((error.line(), error.column()), (line, column), "{text}: {error}");
        }
    }
}
