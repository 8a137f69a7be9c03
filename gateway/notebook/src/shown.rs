//! What a cell has shown, put into its notebook.

use std::ops::Range;

use serde_json::{Value, json};

use super::file_form::{joined, tidy_output};
use super::outputs::Outputs;

/// Puts outputs and their number into the code cell with this id, in a notebook that [`read`](super::read) gave. `false` when that changes
/// nothing, or when `is_its` finds that the cell's source is not the code that was run.
pub fn show(
    notebook: &mut Value,
    id: &str,
    is_its: impl Fn(&str) -> bool,
    execution_count: Option<u64>,
    outputs: &Outputs,
) -> bool {
    let mut cells = notebook["cells"].as_array_mut().into_iter().flatten();
    let Some(cell) = cells.find(|cell| cell["cell_type"] == "code" && cell["id"] == id) else {
        return false;
    };
    let source = joined(&cell["source"]).unwrap_or_default();
    is_its(&source) && fill(cell, execution_count, outputs)
}

/// As [`show`], for the cells of notebooks before nbformat 4.5, which have no ids.
///
/// Of several cells with the same code, the outputs go to the one that has their number, or else to the first one that has not run.
pub fn show_by_source(
    notebook: &mut Value,
    is_its: impl Fn(&str) -> bool,
    execution_count: Option<u64>,
    outputs: &Outputs,
) -> bool {
    let cells = notebook["cells"].as_array_mut().into_iter().flatten();
    let mut cells: Vec<&mut Value> = cells
        .filter(|cell| cell["cell_type"] == "code" && cell["id"].is_null())
        .filter(|cell| is_its(&joined(&cell["source"]).unwrap_or_default()))
        .collect();
    let numbered = |count: Value| cells.iter().position(|cell| cell["execution_count"] == count);
    let place = numbered(json!(execution_count)).or_else(|| numbered(Value::Null));
    let place = place.or_else(|| (cells.len() == 1).then_some(0));
    place.is_some_and(|place| fill(cells[place], execution_count, outputs))
}

fn fill(cell: &mut Value, execution_count: Option<u64>, outputs: &Outputs) -> bool {
    let (gap, mut outputs) = (outputs.gap.clone(), outputs.list().to_vec());
    outputs.iter_mut().for_each(tidy_output);
    if execution_count.is_some_and(|count| cell["execution_count"] == count)
        && gap.is_some_and(|gap| is_part(&outputs, gap, &cell["outputs"]))
    {
        return false;
    }
    let (outputs, execution_count) = (Value::Array(outputs), json!(execution_count));
    let is_new = cell["outputs"] != outputs || cell["execution_count"] != execution_count;
    if is_new {
        cell["outputs"] = outputs;
        cell["execution_count"] = execution_count;
    }
    is_new
}

/// Whether outputs with a gap begin and end as those in the file do. The file got them when the kernel still had the middle.
fn is_part(outputs: &[Value], (index, notice): (usize, Range<usize>), saved: &Value) -> bool {
    let text = |output: &Value| joined(&output["text"]).unwrap_or_else(|| output.to_string());
    let part: String = outputs.iter().map(text).collect();
    let before: usize = outputs[..index].iter().map(|output| text(output).len()).sum();
    let Some((head, tail)) = part.get(..before + notice.start).zip(part.get(before + notice.end..)) else {
        return false;
    };
    let saved: String = saved.as_array().into_iter().flatten().map(text).collect();
    // The gap may cut a line that a progress bar writes again and again.
    let head = head.rsplit_once('\n').map_or("", |(lines, _)| lines);
    saved.len() > part.len() && saved.starts_with(head) && saved.ends_with(tail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::in_file_form;

    #[test]
    fn outputs_with_a_gap_leave_whole_ones_alone_whatever_a_cell_prints() {
        let notice = "\n[NB0515] output lost\n";
        let replaces = |middle: &dyn Fn(&mut Outputs), end: &str| {
            let whole = format!("first\n{}last\n", "middle\n".repeat(9));
            let mut outputs = Outputs::default();
            outputs.apply("stream", &json!({"name": "stdout", "text": "first\nmid"}));
            middle(&mut outputs);
            outputs.apply("stream", &json!({"name": "stderr", "text": end}));
            fill(
                &mut json!({"execution_count": 3, "outputs": [{"text": [whole]}]}),
                Some(3),
                &outputs,
            )
        };
        assert!(!replaces(&|outputs| outputs.apply_gap(notice), "last\n"));
        assert!(replaces(&|outputs| outputs.apply_gap(notice), "other\n"));
        let printed = json!({"name": "stderr", "text": notice});
        assert!(replaces(&|outputs| outputs.apply("stream", &printed), "last\n"));
    }

    #[test]
    fn outputs_find_their_cell_and_no_other() {
        let mut notebook = in_file_form(json!({"nbformat": 4, "nbformat_minor": 5, "metadata": {}, "cells": [
            {"cell_type": "markdown", "id": "a", "metadata": {}, "source": "x"},
            {"cell_type": "code", "id": "b", "metadata": {}, "source": "print(1)\n2"},
        ]}))
        .unwrap();
        let before = notebook.clone();
        let mut outputs = Outputs::default();
        outputs.apply("stream", &json!({"name": "stdout", "text": "1\n2"}));
        let ran = |source: &str| source == "print(1)\n2";
        assert!(!show(&mut notebook, "a", |_| true, Some(3), &outputs), "no code cell");
        assert!(!show(&mut notebook, "c", |_| true, Some(3), &outputs), "no such cell");
        assert!(!show(
            &mut notebook,
            "b",
            |source| source == "print(2)",
            Some(3),
            &outputs
        ));
        assert_eq!(notebook, before);
        assert!(show(&mut notebook, "b", ran, Some(3), &outputs));
        let cell = &notebook["cells"][1];
        assert_eq!(cell["execution_count"], 3);
        assert_eq!(cell["outputs"][0]["text"], json!(["1\n", "2"]));
        assert!(!show(&mut notebook, "b", ran, Some(3), &outputs), "it has them already");
    }
}
