//! The record of a run in its notebook. The names are those of papermill and nbclient, because other programs read them.

use nbos_protocol::time::{iso8601, now_us};
use serde_json::{Value, json};

use super::{Notebook, Parameters, has_tag};
use crate::client::ExecuteOutcome;

const KEY: &str = "papermill";
/// The tag of the two cells that lead a reader to the error.
const ERROR_MARKER: &str = "papermill-error-cell-tag";
const ERROR_STYLE: &str =
    r#"style="color:red; font-family:Helvetica Neue, Helvetica, Arial, sans-serif; font-size:2em;""#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    Completed,
    Failed,
}

impl Notebook {
    /// Notes what the run is given, and removes the error markers of an earlier run.
    pub(crate) fn note_inputs(&mut self, parameters: &Parameters, input: &str, output: &str) {
        if !self.root["metadata"][KEY].is_object() {
            let version = concat!("nbos ", env!("CARGO_PKG_VERSION"));
            let empty =
                json!({"default_parameters": {}, "environment_variables": {}, "parameters": {}, "version": version});
            self.set_metadata(KEY, empty);
        }
        let record = &mut self.root["metadata"][KEY];
        // Without new parameters, the cell of an earlier run sets the old ones again.
        if !parameters.is_empty() {
            record["parameters"] = parameters.to_json();
        }
        (record["input_path"], record["output_path"]) = (json!(input), json!(output));
        if let Value::Array(cells) = &mut self.root["cells"] {
            cells.retain(|cell| !has_tag(cell, ERROR_MARKER));
        }
        for metadata in self.cell_metadata() {
            metadata.entry("tags").or_insert(json!([]));
            metadata.entry(KEY).or_insert(json!({}));
        }
    }

    pub(crate) fn begin_run(&mut self) {
        let record = &mut self.root["metadata"][KEY];
        begin(record);
        record["exception"] = Value::Null;
        for metadata in self.cell_metadata() {
            let pending =
                json!({"duration": null, "end_time": null, "exception": null, "start_time": null, "status": "pending"});
            metadata.insert(KEY.to_owned(), pending);
        }
    }

    pub(crate) fn begin_cell(&mut self, index: usize) {
        self.pass_over(index);
        if let Some(record) = self.cell_record(index) {
            begin(record);
            record["status"] = json!("running");
        }
    }

    /// The times that JupyterLab's extensions show below a cell. The cell's wait for GPUs is no part of them.
    pub(crate) fn note_times(&mut self, index: usize, outcome: &ExecuteOutcome) {
        let micros = |time: std::time::Duration| u64::try_from(time.as_micros()).unwrap_or_default();
        let idle = now_us();
        let sent = idle.saturating_sub(micros(outcome.ended_after));
        let replied = sent + micros(outcome.replied_after);
        let waited = outcome.metadata["nbos"]["waited_us"].as_u64().unwrap_or_default();
        let times = json!({
            "iopub.status.busy": iso8601(sent),
            "iopub.execute_input": iso8601(sent.saturating_add(waited).min(replied)),
            "shell.execute_reply": iso8601(replied),
            "iopub.status.idle": iso8601(idle),
        });
        self.cells_mut()[index]["metadata"]["execution"] = times;
    }

    pub(crate) fn end_cell(&mut self, index: usize, status: Status) {
        if let Some(record) = self.cell_record(index) {
            end(record);
            record["exception"] = json!(status == Status::Failed);
            record["status"] = json!(match status {
                Status::Completed => "completed",
                Status::Failed => "failed",
            });
        }
    }

    /// A cell that still runs has failed, and the cells behind the end of a failed run stay `pending`.
    pub(crate) fn end_run(&mut self, status: Status) {
        let running = self.cells().iter().position(|cell| status_of(cell) == "running");
        if let Some(index) = running {
            self.end_cell(index, Status::Failed);
        }
        match status {
            Status::Completed => self.pass_over(self.cells().len()),
            Status::Failed => self.root["metadata"][KEY]["exception"] = json!(true),
        }
        end(&mut self.root["metadata"][KEY]);
    }

    /// Adds a link at the top that leads to the cell that has failed. The cells' positions change, so no cell is stored afterwards.
    pub(crate) fn mark_error(&mut self) {
        let Some(index) = self.cells().iter().position(|cell| status_of(cell) == "failed") else {
            return;
        };
        let count = self.cells()[index]["execution_count"].as_u64();
        let count = count.map_or_else(|| " ".to_owned(), |count| count.to_string());
        let link = format!(
            "<span {ERROR_STYLE}>An Exception was encountered at '<a href=\"#papermill-error-cell\">In [{count}]</a>'.</span>"
        );
        let anchor = format!(
            "<span id=\"papermill-error-cell\" {ERROR_STYLE}>Execution using nbos encountered an exception here and stopped:</span>"
        );
        if let Value::Array(cells) = &mut self.root["cells"] {
            for (at, source) in [(index, anchor), (0, link)] {
                cells.insert(
                    at,
                    json!({"cell_type": "markdown", "metadata": {"tags": [ERROR_MARKER]}, "source": source}),
                );
            }
        }
        self.outputs.clear();
        nbos_notebook::tidy(&mut self.root);
    }

    /// Completes the cells before this position that had nothing to run.
    fn pass_over(&mut self, before: usize) {
        for index in (0..before).rev() {
            let Some(record) = self.cell_record(index).filter(|record| record["status"] == "pending") else {
                return;
            };
            begin(record);
            self.end_cell(index, Status::Completed);
        }
    }

    fn cell_record(&mut self, index: usize) -> Option<&mut Value> {
        self.cells_mut()[index].get_mut("metadata")?.get_mut(KEY)
    }

    fn cell_metadata(&mut self) -> impl Iterator<Item = &mut serde_json::Map<String, Value>> {
        let cells = self.cells_mut().iter_mut();
        cells.filter_map(|cell| cell.get_mut("metadata")?.as_object_mut())
    }
}

fn status_of(cell: &Value) -> &Value {
    &cell["metadata"][KEY]["status"]
}

fn begin(record: &mut Value) {
    record["start_time"] = json!(python_time(now_us()));
    (record["end_time"], record["duration"], record["exception"]) = (Value::Null, Value::Null, json!(false));
}

fn end(record: &mut Value) {
    let now = now_us();
    let began = record["start_time"].as_str().map(|time| time.replace("+00:00", "Z"));
    let began = began.and_then(|time| humantime::parse_rfc3339(&time).ok());
    let ended = std::time::UNIX_EPOCH + std::time::Duration::from_micros(now);
    let duration = began.map(|began| ended.duration_since(began).unwrap_or_default().as_secs_f64());
    (record["end_time"], record["duration"]) = (json!(python_time(now)), json!(duration));
}

/// Python 3.10 cannot read a `Z`.
fn python_time(unix_micros: u64) -> String {
    iso8601(unix_micros).replace('Z', "+00:00")
}
