//! YAML files, and with them JSON files, as Python's YAML library reads them.

use std::collections::HashMap;

use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, Span, StrInput, Tag};

use super::literal::Literal;

/// Deeper than any file that a person writes, and within the stack.
const DEPTH: usize = 100;
/// Aliases of aliases grow without bound; a notebook's cell does not.
const VALUES: usize = 1_000_000;

/// The names and values of a file that holds one mapping; nothing in an empty file.
pub(super) fn mapping(text: &str) -> Result<Vec<(String, Literal)>, String> {
    let text = with_whole_letters(text.strip_prefix('\u{feff}').unwrap_or(text));
    let mut reader = Reader {
        events: Parser::new_from_str(&text),
        anchors: HashMap::new(),
        left: VALUES,
    };
    let mut documents = Vec::new();
    loop {
        match reader.next()? {
            Event::StreamEnd => break,
            Event::DocumentStart(_) => {
                let first = reader.next()?;
                documents.push(reader.value(first, DEPTH)?);
            }
            _ => {}
        }
    }
    match documents.pop() {
        None | Some(Literal::None) if documents.is_empty() => Ok(Vec::new()),
        Some(Literal::Dict(entries)) if documents.is_empty() => Ok(entries),
        _ => Err("is not a mapping of names to values".into()),
    }
}

struct Reader<'a> {
    events: Parser<'a, StrInput<'a>>,
    /// Values by their anchors, for aliases.
    anchors: HashMap<usize, (Literal, usize)>,
    /// How many more values there may be.
    left: usize,
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<Event<'a>, String> {
        let event: Option<Result<(Event<'a>, Span), ScanError>> = self.events.next_event();
        match event {
            Some(Ok((event, _))) => Ok(event),
            Some(Err(error)) => Err(format!(
                "line {}, column {}: {}",
                error.marker().line(),
                error.marker().col() + 1,
                error.info()
            )),
            None => Ok(Event::StreamEnd),
        }
    }

    /// The value that begins with an event.
    fn value(&mut self, first: Event<'a>, depth: usize) -> Result<Literal, String> {
        let before = self.left;
        self.count(1)?;
        let depth = depth.checked_sub(1).ok_or("is nested too deeply")?;
        let (anchor, value) = match first {
            Event::Alias(anchor) => {
                let (value, size) = self
                    .anchors
                    .get(&anchor)
                    .ok_or("refers to a value within itself")?
                    .clone();
                self.count(size)?;
                return Ok(value);
            }
            Event::Scalar(text, style, anchor, tag) => (anchor, scalar(&text, style, tag.as_deref())?),
            Event::SequenceStart(anchor, tag) => {
                refuse_tag(tag.as_deref(), "seq")?;
                let mut values = Vec::new();
                loop {
                    match self.next()? {
                        Event::SequenceEnd => break,
                        event => values.push(self.value(event, depth)?),
                    }
                }
                (anchor, Literal::List(values))
            }
            Event::MappingStart(anchor, tag) => {
                refuse_tag(tag.as_deref(), "map")?;
                (anchor, Literal::Dict(self.entries(depth)?))
            }
            _ => return Err("ends early".into()),
        };
        if anchor > 0 {
            self.anchors.insert(anchor, (value.clone(), before - self.left));
        }
        Ok(value)
    }

    fn entries(&mut self, depth: usize) -> Result<Vec<(String, Literal)>, String> {
        let (mut entries, mut merged) = (Vec::new(), Vec::new());
        loop {
            let event = self.next()?;
            if matches!(event, Event::MappingEnd) {
                break;
            }
            let merges = matches!(&event, Event::Scalar(text, ScalarStyle::Plain, ..) if text == "<<");
            let key = self.value(event, depth)?;
            let event = self.next()?;
            let value = self.value(event, depth)?;
            match (merges, value) {
                (true, Literal::Dict(others)) => merged.extend(others),
                (true, Literal::List(others)) => merged.extend(others.into_iter().flat_map(|other| match other {
                    Literal::Dict(others) => others,
                    _ => Vec::new(),
                })),
                (_, value) => set(&mut entries, key.into_key(), value),
            }
        }
        // What a mapping says itself counts, then what comes first.
        for (key, value) in merged {
            if entries.iter().all(|(known, _)| *known != key) {
                entries.push((key, value));
            }
        }
        Ok(entries)
    }

    fn count(&mut self, values: usize) -> Result<(), String> {
        self.left = self.left.checked_sub(values).ok_or("has too many values")?;
        Ok(())
    }
}

fn set(entries: &mut Vec<(String, Literal)>, key: String, value: Literal) {
    match entries.iter_mut().find(|(known, _)| *known == key) {
        Some((_, known)) => *known = value,
        None => entries.push((key, value)),
    }
}

fn scalar(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<Literal, String> {
    let is_text = tag.is_some_and(|tag| tag.is_yaml_core_schema() && tag.suffix == "str");
    if !is_text {
        refuse_tag(tag, "")?;
    }
    Ok(match style {
        ScalarStyle::Plain if !is_text => Literal::from_yaml(text),
        _ => Literal::Text(text.to_owned()),
    })
}

/// Tags other than a kind's own stand for what only some programs know.
fn refuse_tag(tag: Option<&Tag>, own: &str) -> Result<(), String> {
    match tag {
        Some(tag) if !(tag.is_yaml_core_schema() && tag.suffix == own) => Err(format!("the tag {tag} is not known")),
        _ => Ok(()),
    }
}

/// JSON writes letters beyond the first 65 536 as pairs (`\ud83d\ude00`), YAML as one (`\U0001f600`).
fn with_whole_letters(text: &str) -> String {
    let half = |at: usize, halves: std::ops::Range<u32>| {
        let digits = text.get(at..at + 6)?.strip_prefix("\\u")?;
        u32::from_str_radix(digits, 16)
            .ok()
            .filter(|half| halves.contains(half))
    };
    let (mut whole, mut done) = (String::with_capacity(text.len()), 0);
    for (at, _) in text.match_indices("\\u") {
        if let (Some(high), Some(low)) = (half(at, 0xd800..0xdc00), half(at + 6, 0xdc00..0xe000)) {
            whole.push_str(&text[done..at]);
            whole.push_str(&format!(
                "\\U{:08x}",
                0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00)
            ));
            done = at + 12;
        }
    }
    whole.push_str(&text[done..]);
    whole
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(text: &str) -> Result<String, String> {
        mapping(text).map(|entries| Literal::Dict(entries).to_string())
    }

    #[test]
    fn yaml_and_json_files_are_read() {
        for (text, expected) in [
            ("", "{}"),
            ("# nothing\n", "{}"),
            (
                "---\na: 1\nb: '1'\nc: |\n  x\n  y\n",
                r#"{"a": 1, "b": "1", "c": "x\ny\n"}"#,
            ),
            (
                "a: &d {x: 1, y: 2}\nb:\n  <<: *d\n  y: 3\n",
                r#"{"a": {"x": 1, "y": 2}, "b": {"y": 3, "x": 1}}"#,
            ),
            ("a: !!str 5\n1: [yes]\n", r#"{"a": "5", "1": [True]}"#),
            (
                "{\n\t\"b\": \"\\ud83d\\ude00\\/\\u00e9\",\n\t\"a\": [1e-3, NaN, 340282366920938463463374607431768211456, null, true]}",
                r#"{"b": "\U0001f600/\xe9", "a": [0.001, float('nan'), 340282366920938463463374607431768211456, None, True]}"#,
            ),
            ("{\"a\":1,\"b\":{},\"c\":[]}", r#"{"a": 1, "b": {}, "c": []}"#),
        ] {
            assert_eq!(source(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn what_cannot_be_meant_is_refused() {
        let deep = format!("a: {}", "[".repeat(200));
        let bomb = "a: &a [1, 1, 1, 1, 1, 1, 1, 1, 1, 1]\n".to_owned()
            + &"bcdefgh"
                .chars()
                .zip("abcdefg".chars())
                .map(|(name, last)| format!("{name}: &{name} [{}]\n", vec![format!("*{last}"); 10].join(", ")))
                .collect::<String>();
        for text in [
            "- a\n",
            "a",
            "a: 1\n---\nb: 2\n",
            "a: !!python/none x\n",
            "a: &a [*a]\n",
            &deep,
            &bomb,
        ] {
            assert!(source(text).is_err(), "{text:.40}");
        }
    }
}
