//! A notebook's file: read as nbclient reads it, written as nbformat writes it. Everything that is not an output stays as it was.

mod defaults;
mod echo;
mod language;
mod literal;
mod observer;
mod parameters;
mod record;
mod template;
mod widgets;
mod yaml;

use std::path::{Path, PathBuf};

use nbos_protocol::internal::{Coded, ErrorCode};
use serde_json::{Value, json};

use crate::client::{DisplayUpdate, Outputs};

pub(crate) use self::defaults::Declared;
pub use self::echo::Echo;
pub(crate) use self::language::{Language, is_shell_name};
pub use self::observer::{Observed, Observer, Shown};
pub use self::parameters::Parameters;
pub(crate) use self::record::Status;
pub(crate) use self::template::Template;
pub use self::widgets::Widgets;

/// Tags that Jupyter's own runner, nbclient, obeys.
const SWITCHED_OFF: &str = "skip-execution";
const EXPECTED_TO_FAIL: &str = "raises-exception";
/// Tags of papermill: the cell with the values that a run may replace, and the cell with those that it got.
const DEFAULTS: &str = "parameters";
const INJECTED: &str = "injected-parameters";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the notebook {path}: {why}")]
    Unreadable { path: PathBuf, why: String },
    #[error("cannot write the notebook {path}: {why}")]
    Unwritable { path: PathBuf, why: String },
    #[error("the parameters cannot be used: {0}")]
    Parameters(String),
    #[error("{option} {path} cannot be used: {why}")]
    Place {
        option: &'static str,
        path: PathBuf,
        why: String,
    },
    #[error("the kernel has not started within {0} s")]
    NotStarted(f64),
}

impl Coded for Error {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::Unreadable { .. } => ErrorCode::NotebookUnreadable,
            Self::Unwritable { .. } => ErrorCode::NotebookUnwritable,
            Self::Parameters(_) => ErrorCode::ParametersUnusable,
            Self::Place { .. } => ErrorCode::RunPlaceUnusable,
            Self::NotStarted(_) => ErrorCode::KernelNotInTime,
        }
    }
}

impl Error {
    fn unwritable(path: &Path, error: &std::io::Error) -> Self {
        Self::Unwritable {
            path: path.to_path_buf(),
            why: error.to_string(),
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Notebook {
    root: Value,
    /// Outputs by position among all cells.
    outputs: Vec<(usize, Outputs)>,
}

/// A code cell that has something to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CodeCell {
    /// Its position among all cells.
    pub index: usize,
    /// With `\n` at the end of each line, whatever editor saved it: IPython would take a `\r` for a part of a magic's arguments.
    pub source: String,
    /// Jupyter's tag `raises-exception`: an error in it is what its author expects.
    pub may_fail: MayFail,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MayFail {
    Yes,
    No,
}

impl Notebook {
    pub fn read(path: &Path) -> Result<Self, Error> {
        let refuse = |why: String| Error::Unreadable {
            path: path.to_path_buf(),
            why,
        };
        let text = std::fs::read(path).map_err(|error| refuse(error.to_string()))?;
        Self::parse(&text).map_err(refuse)
    }

    /// Writes the notebook in one step: readers see it whole or not at all.
    pub fn write(&self, path: &Path) -> Result<(), Error> {
        let text = nbos_notebook::write(&self.root).map_err(std::io::Error::from);
        text.and_then(|text| nbos_notebook::replace(path, &text))
            .map_err(|error| Error::unwritable(path, &error))
    }

    /// Whether a notebook can be written there, told before hours of work.
    pub fn check_output(path: &Path) -> Result<(), Error> {
        nbos_notebook::check(path).map_err(|error| Error::unwritable(path, &error))
    }

    fn parse(text: &[u8]) -> Result<Self, String> {
        let mut notebook = Self {
            root: nbos_notebook::read(text)?,
            outputs: Vec::new(),
        };
        // A run adds keys to the metadata of code cells. Some programs write empty metadata as `[]`.
        for cell in notebook.cells_mut() {
            if cell["cell_type"] == "code" && !cell["metadata"].is_object() {
                cell["metadata"] = json!({});
            }
        }
        Ok(notebook)
    }

    /// Adds a cell that sets the parameters after the one with their defaults, at the top where there is none, or in the place of such a
    /// cell of an earlier run. Returns the names that have no default.
    pub(crate) fn inject_in(&mut self, language: Language, parameters: &Parameters) -> Result<Vec<String>, Error> {
        Ok(self.inject_source(parameters, &parameters.source_in(language)?))
    }

    pub(crate) fn inject_source(&mut self, parameters: &Parameters, code: &str) -> Vec<String> {
        let tagged = |tag| self.cells().iter().position(|cell| has_tag(cell, tag));
        let (defaults, injected) = (tagged(DEFAULTS), tagged(INJECTED));
        let cell = json!({
            "cell_type": "code",
            "execution_count": null,
            "metadata": {"tags": [INJECTED]},
            "outputs": [],
            "source": code,
        });
        if let Value::Array(cells) = &mut self.root["cells"] {
            match (injected, defaults) {
                (Some(index), _) => cells[index] = cell,
                (None, Some(index)) => cells.insert(index + 1, cell),
                (None, None) => cells.insert(0, cell),
            }
        }
        nbos_notebook::tidy(&mut self.root);
        let known = self.declared().unwrap_or_default();
        let missing = parameters
            .names()
            .filter(|name| known.iter().all(|it| it.name != *name));
        missing.map(str::to_owned).collect()
    }

    /// The variables of the cell tagged `parameters`; None without such a cell.
    pub(crate) fn declared(&self) -> Option<Vec<Declared>> {
        let cell = self.cells().iter().find(|cell| has_tag(cell, DEFAULTS))?;
        Some(defaults::declared(&source(cell)))
    }

    /// The number of GPUs that its author has chosen in JupyterLab.
    pub(crate) fn gpus(&self) -> Option<u32> {
        self.root["metadata"]["nbos"]["gpus"].as_u64()?.try_into().ok()
    }

    /// The language that it was last saved with.
    pub(crate) fn language(&self) -> Option<&str> {
        let metadata = &self.root["metadata"];
        let names = [&metadata["language_info"]["name"], &metadata["kernelspec"]["language"]];
        names
            .into_iter()
            .filter_map(Value::as_str)
            .find(|name| !name.is_empty())
    }

    /// Code cells that have something to run, in order: neither empty nor switched off by their author.
    pub fn code_cells(&self) -> Vec<CodeCell> {
        let cells = self.cells().iter().enumerate().filter(|(_, cell)| runs(cell));
        let cells = cells.map(|(index, cell)| CodeCell {
            index,
            source: source(cell).replace("\r\n", "\n"),
            may_fail: match has_tag(cell, EXPECTED_TO_FAIL) {
                true => MayFail::Yes,
                false => MayFail::No,
            },
        });
        cells.filter(|cell| !cell.source.trim().is_empty()).collect()
    }

    /// Notes what Jupyter keeps about a run: `language_info`, by which pages colour the code, and `widgets`.
    pub fn set_metadata(&mut self, key: &str, value: Value) {
        if !self.root["metadata"].is_object() {
            self.root["metadata"] = json!({});
        }
        self.root["metadata"][key] = value;
    }

    /// Hides the code of all cells, so that pages show what they made.
    pub fn hide_code(&mut self) {
        for cell in self.cells_mut().iter_mut().filter(|cell| cell["cell_type"] == "code") {
            if !cell["metadata"]["jupyter"].is_object() {
                cell["metadata"]["jupyter"] = json!({});
            }
            cell["metadata"]["jupyter"]["source_hidden"] = json!(true);
        }
    }

    /// Notes the kernel that ran it, unless its author chose one: Jupyter asks for a kernel where none is named.
    pub fn name_kernel(&mut self, name: &str) {
        if self.root["metadata"]["kernelspec"].is_null() {
            let kernel = json!({"display_name": "Python 3 (nbos)", "language": "python", "name": name});
            self.set_metadata("kernelspec", kernel);
        }
    }

    /// The kernelspec that it was last saved with.
    pub fn kernelspec(&self) -> Option<&str> {
        self.root["metadata"]["kernelspec"]["name"].as_str()
    }

    /// Removes the outputs, counts and times of an earlier run. Cells that are switched off keep theirs.
    pub fn clear(&mut self) {
        self.outputs.clear();
        for cell in self.cells_mut().iter_mut().filter(|cell| runs(cell)) {
            cell["outputs"] = json!([]);
            cell["execution_count"] = Value::Null;
            cell["metadata"]
                .as_object_mut()
                .and_then(|metadata| metadata.remove("execution"));
        }
    }

    /// Stores what a cell showed; displays of earlier cells that it updated change there.
    pub fn store(&mut self, index: usize, execution_count: Option<u64>, outputs: Outputs) {
        let updates: Vec<DisplayUpdate> = outputs.updates().to_vec();
        self.cells_mut()[index]["execution_count"] = json!(execution_count);
        self.outputs.push((index, outputs));
        let Self { root, outputs } = self;
        let touched = if updates.is_empty() { outputs.len() - 1 } else { 0 };
        for (index, shown) in &mut outputs[touched..] {
            for update in &updates {
                shown.update(update);
            }
            let mut shown = shown.list().to_vec();
            shown.iter_mut().for_each(nbos_notebook::tidy_output);
            root["cells"][*index]["outputs"] = Value::from(shown);
        }
    }

    fn cells(&self) -> &[Value] {
        self.root["cells"].as_array().map_or(&[], Vec::as_slice)
    }

    fn cells_mut(&mut self) -> &mut [Value] {
        self.root["cells"]
            .as_array_mut()
            .expect("invariant: checked when it was parsed")
    }
}

fn runs(cell: &Value) -> bool {
    cell.get("cell_type").and_then(Value::as_str) == Some("code") && !has_tag(cell, SWITCHED_OFF)
}

/// nbformat allows a text or a list of lines.
fn source(cell: &Value) -> String {
    match cell.get("source") {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Array(lines)) => lines.iter().filter_map(Value::as_str).collect(),
        _ => String::new(),
    }
}

fn has_tag(cell: &Value, wanted: &str) -> bool {
    let tags = cell
        .get("metadata")
        .and_then(|metadata| metadata.get("tags")?.as_array());
    tags.is_some_and(|tags| tags.iter().any(|tag| tag == wanted))
}

#[cfg(test)]
#[path = "notebook_tests.rs"]
mod tests;
