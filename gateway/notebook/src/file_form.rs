//! The form in which nbformat's writer leaves a notebook's file, so that the next save in Jupyter changes nothing.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::python_json::as_text;

/// The first minor version of nbformat 4 whose cells have ids.
const WITH_IDS: u64 = 5;
/// What Jupyter keeps in the metadata of open notebooks only.
const PASSING: [&str; 3] = ["orig_nbformat", "orig_nbformat_minor", "signature"];

/// Brings a notebook of nbformat 4 into this form, and adds what the format demands and some programs leave out.
pub fn tidy(notebook: &mut Value) {
    // Without its minor version it is what this program makes of it: the newest.
    let minor = fill(notebook, "nbformat_minor", json!(WITH_IDS)).as_u64();
    if let Value::Object(metadata) = fill(notebook, "metadata", json!({})) {
        metadata.retain(|key, _| !PASSING.contains(&key.as_str()));
    }
    let cells = notebook["cells"].as_array_mut().map_or(&mut [][..], Vec::as_mut_slice);
    cells.iter_mut().for_each(tidy_cell);
    if minor >= Some(WITH_IDS) {
        identify(cells);
    }
}

/// An output, with its texts as lists of lines.
pub fn tidy_output(output: &mut Value) {
    match output["output_type"].as_str() {
        Some("execute_result" | "display_data") => output.get_mut("data").into_iter().for_each(split_bundle),
        Some("stream") => output.get_mut("text").into_iter().for_each(split),
        _ => {}
    }
}

/// Several lines of text, each with its end.
fn lines(text: &str) -> Value {
    let mut lines = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        let end = rest
            .find(ends_line)
            .map_or(rest.len(), |at| match rest[at..].starts_with("\r\n") {
                true => at + 2,
                false => at + rest[at..].chars().next().map_or(0, char::len_utf8),
            });
        let (line, after) = rest.split_at(end);
        lines.push(line);
        rest = after;
    }
    json!(lines)
}

/// What ends a line for Python's `splitlines`, by which nbformat divides texts.
fn ends_line(found: char) -> bool {
    matches!(found, '\n'..='\r' | '\x1c'..='\x1e' | '\u{85}' | '\u{2028}' | '\u{2029}')
}

fn tidy_cell(cell: &mut Value) {
    if !cell.is_object() {
        return;
    }
    if let Value::Object(metadata) = fill(cell, "metadata", json!({})) {
        metadata.remove("trusted");
    }
    split(fill(cell, "source", json!("")));
    if let Some(Value::Object(attachments)) = cell.get_mut("attachments") {
        attachments.values_mut().for_each(split_bundle);
    }
    if cell["cell_type"] == "code" {
        fill(cell, "execution_count", Value::Null);
        let outputs = fill(cell, "outputs", json!([]));
        outputs.as_array_mut().into_iter().flatten().for_each(tidy_output);
    }
}

/// Gives every cell an id of its own. A new one comes from the cell's place and text: the same notebook gets the same ids.
fn identify(cells: &mut [Value]) {
    let mut taken = BTreeSet::new();
    for (index, cell) in cells.iter_mut().enumerate().filter(|(_, cell)| cell.is_object()) {
        let known = cell["id"].as_str().map(str::to_owned);
        let made = (0..).map(|attempt| {
            let seed = format!("{attempt} {index} {}", cell["source"]);
            blake3::hash(seed.as_bytes()).to_hex()[..8].to_owned()
        });
        let id = known.into_iter().chain(made).find(|id| !taken.contains(id));
        cell["id"] = json!(id);
        taken.extend(id);
    }
}

/// The value under `key`; `value` where there was none.
fn fill<'a>(object: &'a mut Value, key: &str, value: Value) -> &'a mut Value {
    let found = &mut object[key];
    if found.is_null() {
        *found = value;
    }
    found
}

/// Whether a kind of output is JSON itself, and has no lines.
pub(crate) fn is_json(kind: &str) -> bool {
    kind == "application/json" || kind.starts_with("application/") && kind.ends_with("+json")
}

fn split_bundle(data: &mut Value) {
    for (kind, value) in data.as_object_mut().into_iter().flatten() {
        if is_json(kind) {
            continue;
        }
        if let Some(text) = joined(value) {
            *value = Value::String(text);
        }
        if kind.starts_with("text/") || kind == "application/javascript" || kind == "image/svg+xml" {
            split(value);
        }
    }
}

/// A text or a list of lines becomes the list of lines that nbformat would write.
fn split(value: &mut Value) {
    if let Some(text) = joined(value) {
        *value = lines(&text);
    } else if let Some(text) = as_text(value) {
        *value = lines(text);
    }
}

/// The text of a list of lines; `None` for anything else.
pub(crate) fn joined(value: &Value) -> Option<String> {
    value.as_array()?.iter().map(as_text).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_end_where_python_ends_them() {
        assert_eq!(lines(""), json!([]));
        assert_eq!(lines("a"), json!(["a"]));
        assert_eq!(lines("a\n\nb\r\nc\rd\n"), json!(["a\n", "\n", "b\r\n", "c\r", "d\n"]));
        assert_eq!(
            lines("\u{b}\u{c}x\u{1c}\u{1d}\u{1e}\u{85}\u{2028}é\u{2029}\u{1f}"),
            json!([
                "\u{b}",
                "\u{c}",
                "x\u{1c}",
                "\u{1d}",
                "\u{1e}",
                "\u{85}",
                "\u{2028}",
                "é\u{2029}",
                "\u{1f}"
            ])
        );
    }

    #[test]
    fn every_text_is_a_list_of_lines_and_nothing_else_is() {
        let bundle = json!({"text/plain": "a\nb", "image/svg+xml": ["<svg>\n", "</svg>"], "image/png": ["AA\n", "BB"],
            "application/json": ["a", "b"], "application/x+json": "a\nb", "application/javascript": "x"});
        let split = json!({"text/plain": ["a\n", "b"], "image/svg+xml": ["<svg>\n", "</svg>"], "image/png": "AA\nBB",
            "application/json": ["a", "b"], "application/x+json": "a\nb", "application/javascript": ["x"]});
        let mut notebook = json!({"nbformat": 4, "nbformat_minor": 4, "metadata": {"signature": "x", "mine": 1}, "cells": [
            {"cell_type": "markdown", "source": "a\nb", "attachments": {"a.png": bundle}},
            {"cell_type": "code", "source": ["x = 1\ny = 2\n", "z"], "metadata": {"trusted": true, "tags": []}, "outputs": [
                {"output_type": "stream", "name": "stdout", "text": "a\nb\n"},
                {"output_type": "display_data", "metadata": {}, "data": bundle},
                {"output_type": "error", "ename": "E", "evalue": "a\nb", "traceback": ["a\nb"]},
            ]},
        ]});
        tidy(&mut notebook);
        let expected = json!({"nbformat": 4, "nbformat_minor": 4, "metadata": {"mine": 1}, "cells": [
            {"cell_type": "markdown", "metadata": {}, "source": ["a\n", "b"], "attachments": {"a.png": split}},
            {"cell_type": "code", "execution_count": null, "source": ["x = 1\n", "y = 2\n", "z"], "metadata": {"tags": []}, "outputs": [
                {"output_type": "stream", "name": "stdout", "text": ["a\n", "b\n"]},
                {"output_type": "display_data", "metadata": {}, "data": split},
                {"output_type": "error", "ename": "E", "evalue": "a\nb", "traceback": ["a\nb"]},
            ]},
        ]});
        assert_eq!(notebook, expected);
    }

    #[test]
    fn ids_are_kept_and_made_where_the_format_wants_them() {
        let cell = |id: Value| json!({"cell_type": "raw", "id": id, "metadata": {}, "source": []});
        let mut notebook = json!({"nbformat": 4, "cells": [cell(json!("a")), cell(json!("a")), cell(Value::Null)]});
        let mut again = notebook.clone();
        tidy(&mut notebook);
        let ids: Vec<_> = (0..3)
            .map(|cell| notebook["cells"][cell]["id"].as_str().unwrap())
            .collect();
        assert!(
            ids[0] == "a" && ids[1].len() == 8 && ids[2].len() == 8 && ids[1] != ids[2],
            "{ids:?}"
        );
        tidy(&mut again);
        assert_eq!(again, notebook);
        assert_eq!(notebook["nbformat_minor"], 5);

        let mut older = json!({"nbformat": 4, "nbformat_minor": 2, "cells": [{"cell_type": "raw"}]});
        tidy(&mut older);
        assert_eq!(
            older["cells"][0],
            json!({"cell_type": "raw", "metadata": {}, "source": []})
        );
    }
}
