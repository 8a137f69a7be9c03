use super::*;

fn notebook() -> Notebook {
    let text = json!({
        "nbformat": 4,
        "nbformat_minor": 5,
        "metadata": {"kernelspec": {"name": "python3"}, "mine": [1]},
        "cells": [
            {"cell_type": "markdown", "metadata": {}, "source": "# title"},
            {"cell_type": "code", "id": "a", "metadata": {}, "source": ["x = 1\n", "x"], "outputs": [{"old": 1}], "execution_count": 7},
            {"cell_type": "code", "id": "b", "metadata": {}, "source": "  \n", "outputs": [], "execution_count": null},
            {"cell_type": "code", "id": "c", "metadata": {"tags": ["raises-exception"]}, "source": "1/0", "outputs": [], "execution_count": null},
        ],
    });
    Notebook::parse(text.to_string().as_bytes()).unwrap()
}

fn outputs(messages: &[(&str, Value)]) -> Outputs {
    let mut outputs = Outputs::default();
    for (msg_type, content) in messages {
        outputs.apply(msg_type, content);
    }
    outputs
}

#[test]
fn code_cells_in_order_without_empty_ones() {
    let cells = notebook().code_cells();
    let seen: Vec<_> = cells
        .iter()
        .map(|cell| (cell.index, cell.source.as_str(), cell.may_fail))
        .collect();
    assert_eq!(seen, [(1, "x = 1\nx", MayFail::No), (3, "1/0", MayFail::Yes)]);
}

#[test]
fn a_cell_that_is_switched_off_neither_runs_nor_loses_its_outputs() {
    let mut notebook = notebook();
    notebook.root["cells"][1]["metadata"]["tags"] = json!(["mine", "skip-execution"]);
    let before = notebook.root["cells"][1].clone();
    let indexes: Vec<_> = notebook.code_cells().iter().map(|cell| cell.index).collect();
    assert_eq!(indexes, [3]);
    notebook.clear();
    assert_eq!(notebook.root["cells"][1], before);
}

#[test]
fn a_notebook_saved_on_windows_runs_like_any_other() {
    let text = "\u{feff}{\"nbformat\": 4, \"metadata\": {\"threshold\": NaN},\r\n\"cells\": [{\"cell_type\": \"code\", \"source\": \"%%time\\r\\nx = 1\"}]}\r\n";
    let notebook = Notebook::parse(text.as_bytes()).unwrap();
    assert_eq!(notebook.code_cells()[0].source, "%%time\nx = 1");
}

#[test]
fn metadata_is_noted_even_where_there_is_no_metadata() {
    let mut notebook = Notebook::parse(br#"{"nbformat": 4, "cells": [], "metadata": null}"#).unwrap();
    notebook.set_metadata("language_info", json!({"name": "python"}));
    assert_eq!(notebook.root["metadata"]["language_info"]["name"], "python");
}

#[test]
fn outputs_are_stored_and_the_rest_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("out.ipynb");
    let mut notebook = notebook();
    notebook.clear();
    notebook.store(
        1,
        Some(1),
        outputs(&[("stream", json!({"name": "stdout", "text": "hi"}))]),
    );
    notebook.write(&path).unwrap();
    let root: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    assert_eq!(root["metadata"]["mine"], json!([1]));
    assert_eq!(root["cells"][1]["source"], json!(["x = 1\n", "x"]));
    assert_eq!(
        root["cells"][1]["outputs"],
        json!([{"output_type": "stream", "name": "stdout", "text": ["hi"]}])
    );
    assert_eq!(root["cells"][1]["execution_count"], 1);
    assert_eq!(Notebook::read(&path).unwrap().root, notebook.root);
    assert_eq!(
        std::fs::read_dir(dir.path()).unwrap().count(),
        1,
        "temporary files are left"
    );
}

#[test]
fn a_later_cell_updates_an_earlier_display() {
    let display = |text: &str| json!({"data": {"text/plain": text}, "metadata": {}, "transient": {"display_id": "d"}});
    let mut notebook = notebook();
    notebook.clear();
    notebook.store(1, Some(1), outputs(&[("display_data", display("old"))]));
    notebook.store(3, Some(2), outputs(&[("update_display_data", display("new"))]));
    assert_eq!(
        notebook.root["cells"][1]["outputs"][0]["data"]["text/plain"],
        json!(["new"])
    );
    assert_eq!(notebook.root["cells"][3]["outputs"], json!([]));
}

#[test]
fn what_is_not_a_notebook_is_one_clear_error() {
    for (text, part) in [
        ("{", "not JSON"),
        ("[]", "`nbformat`"),
        (r#"{"nbformat": 2, "worksheets": []}"#, "nbformat 2"),
        (r#"{"nbformat": 3}"#, "`worksheets`"),
        (r#"{"nbformat": 5, "cells": []}"#, "nbformat 5"),
        (r#"{"nbformat": 4}"#, "`cells`"),
    ] {
        let why = Notebook::parse(text.as_bytes()).unwrap_err();
        assert!(why.contains(part), "{why}");
    }
    let error = Notebook::read(Path::new("/nonexistent/a.ipynb")).unwrap_err();
    assert_eq!(error.code(), "NB0140");
    assert!(error.to_string().contains("/nonexistent/a.ipynb"), "{error}");
}

#[test]
fn parameters_come_after_their_defaults_or_in_the_place_of_earlier_ones() {
    let mut parameters = Parameters::default();
    parameters.set("x", "2").unwrap();
    parameters.set("rate", "0.5").unwrap();
    let sources = |notebook: &Notebook| -> Vec<_> { notebook.cells().iter().map(source).collect() };
    let injected = "# Parameters\nx = 2\nrate = 0.5\n";

    let mut untagged = notebook();
    assert_eq!(untagged.inject(&parameters), ["x", "rate"]);
    assert_eq!(sources(&untagged)[..2], [injected, "# title"]);

    let mut tagged = notebook();
    tagged.root["cells"][1]["metadata"]["tags"] = json!(["parameters"]);
    assert_eq!(tagged.inject(&parameters), ["rate"]);
    let expected = ["# title", "x = 1\nx", injected, "  \n", "1/0"];
    assert_eq!(sources(&tagged), expected);
    assert_eq!(
        tagged.root["cells"][2]["metadata"],
        json!({"tags": ["injected-parameters"]})
    );
    assert!(tagged.root["cells"][2]["id"].is_string());
    tagged.inject(&parameters);
    assert_eq!(sources(&tagged), expected);
}

#[test]
fn a_kernel_is_named_where_the_author_named_none() {
    let mut named = notebook();
    let before = named.clone();
    named.name_kernel("python3");
    assert_eq!(named, before);
    let mut unnamed = Notebook::parse(br#"{"nbformat": 4, "cells": []}"#).unwrap();
    unnamed.name_kernel("python3");
    assert_eq!(unnamed.root["metadata"]["kernelspec"]["name"], "python3");
}

#[test]
fn a_cell_whose_metadata_is_no_object_can_be_run() {
    let text = br#"{"nbformat": 4, "cells": [5, {"cell_type": "code", "metadata": [], "source": "1"}]}"#;
    let mut notebook = Notebook::parse(text).unwrap();
    notebook.hide_code();
    assert_eq!(
        notebook.root["cells"][1]["metadata"],
        json!({"jupyter": {"source_hidden": true}})
    );
}
