//! From nbformat 3, which IPython 1 and 2 wrote, to 4, as nbformat's own converter does it.

use serde_json::{Map, Value, json};

use super::python_json::as_text;

/// Outputs of version 3 name their kinds in short.
const KINDS: [(&str, &str); 8] = [
    ("text", "text/plain"),
    ("html", "text/html"),
    ("svg", "image/svg+xml"),
    ("png", "image/png"),
    ("jpeg", "image/jpeg"),
    ("latex", "text/latex"),
    ("json", "application/json"),
    ("javascript", "application/javascript"),
];

/// `None` for what is no notebook of version 3.
pub(crate) fn from_3(notebook: &Value) -> Option<Value> {
    let worksheets = notebook.get("worksheets")?.as_array()?;
    let cells = worksheets
        .iter()
        .filter_map(|sheet| sheet["cells"].as_array())
        .flatten();
    let mut metadata = object(&notebook["metadata"]);
    metadata.remove("name");
    Some(json!({
        "nbformat": 4,
        "nbformat_minor": 5,
        "metadata": metadata,
        "cells": cells.map(|old| Value::Object(cell(object(old)))).collect::<Vec<_>>(),
    }))
}

fn cell(mut cell: Map<String, Value>) -> Map<String, Value> {
    let mut metadata = object(&cell.remove("metadata").unwrap_or_default());
    match cell.get("cell_type").and_then(Value::as_str) {
        Some("code") => {
            cell.remove("language");
            metadata.extend(cell.remove("collapsed").map(|value| ("collapsed".to_owned(), value)));
            let input = cell.remove("input").unwrap_or_default();
            cell.insert("source".into(), json!(text(&input)));
            let count = cell.remove("prompt_number").unwrap_or_default();
            cell.insert("execution_count".into(), count);
            let outputs = cell.remove("outputs").unwrap_or_default();
            let outputs = outputs.as_array().into_iter().flatten().map(|old| output(object(old)));
            cell.insert("outputs".into(), outputs.collect());
        }
        Some("heading") => {
            let level = cell.remove("level").and_then(|level| level.as_u64()).unwrap_or(1);
            let hashes = "#".repeat(level.clamp(1, 6) as usize);
            let title = text(&cell.remove("source").unwrap_or_default());
            let title = title.lines().collect::<Vec<_>>().join(" ");
            cell.insert("source".into(), json!(format!("{hashes} {title}")));
            cell.insert("cell_type".into(), json!("markdown"));
        }
        kind => {
            if kind == Some("html") {
                cell.insert("cell_type".into(), json!("markdown"));
            }
            let source = cell.remove("source").unwrap_or_default();
            cell.insert("source".into(), json!(text(&source)));
        }
    }
    cell.insert("metadata".into(), metadata.into());
    cell
}

fn output(mut output: Map<String, Value>) -> Value {
    let metadata = |output: &mut Map<String, Value>| named(object(&output.remove("metadata").unwrap_or_default()));
    match output.get("output_type").and_then(Value::as_str) {
        Some("pyout") => {
            let count = output.remove("prompt_number").unwrap_or_default();
            let metadata = metadata(&mut output);
            json!({"output_type": "execute_result", "execution_count": count, "metadata": metadata, "data": data(output)})
        }
        Some("display_data") => {
            let metadata = metadata(&mut output);
            json!({"output_type": "display_data", "metadata": metadata, "data": data(output)})
        }
        Some("pyerr") => {
            output.insert("output_type".into(), json!("error"));
            output.into()
        }
        Some("stream") => {
            let name = output.remove("stream").unwrap_or_else(|| json!("stdout"));
            output.insert("name".into(), name);
            let shown = output.remove("text").unwrap_or_default();
            output.insert("text".into(), json!(text(&shown)));
            output.into()
        }
        _ => output.into(),
    }
}

/// What an output showed, by its kinds.
fn data(mut output: Map<String, Value>) -> Map<String, Value> {
    output.remove("output_type");
    let mut data = named(output);
    for (kind, value) in &mut data {
        if value.is_array() {
            *value = json!(text(value));
        }
        if kind == "application/json"
            && let Some(inner) = value
                .as_str()
                .and_then(|inner| super::python_json::parse(inner.as_bytes()).ok())
        {
            *value = inner;
        }
    }
    data
}

fn named(short: Map<String, Value>) -> Map<String, Value> {
    let named = short.into_iter().map(|(key, value)| {
        let kind = KINDS.iter().find(|(short, _)| *short == key);
        (kind.map_or(key, |(_, kind)| (*kind).to_owned()), value)
    });
    named.collect()
}

/// A text, or the text of a list of lines: some versions left out their ends.
fn text(value: &Value) -> String {
    let lines: Vec<&str> = match value {
        Value::Array(lines) => lines.iter().filter_map(as_text).collect(),
        _ => return as_text(value).unwrap_or_default().to_owned(),
    };
    let have_ends = lines.first().is_some_and(|line| line.ends_with(['\n', '\r']));
    lines.join(if have_ends { "" } else { "\n" })
}

fn object(value: &Value) -> Map<String, Value> {
    value.as_object().cloned().unwrap_or_default()
}
