//! The parameters that a command line gives its notebook, in papermill's words.

use std::path::{Path, PathBuf};

use crate::notebook::{Error, Parameters};

#[derive(Debug, clap::Args)]
pub(super) struct ParameterOptions {
    /// Set a parameter; may be repeated. True, False, None and numbers become Python values, and everything else a
    /// string
    #[arg(short, num_args = 2, value_names = ["NAME", "VALUE"], allow_hyphen_values = true)]
    parameter: Vec<String>,
    /// Set a parameter to a string, even if it looks like a number
    #[arg(short = 'r', long = "parameters-raw", alias = "parameters_raw", num_args = 2, value_names = ["NAME", "TEXT"], allow_hyphen_values = true)]
    raw: Vec<String>,
    /// Read parameters from a YAML or JSON file. -y, -p and -r override them
    #[arg(
        short = 'f',
        long,
        alias = "parameters-file",
        alias = "parameters_file",
        value_name = "FILE"
    )]
    parameters: Vec<PathBuf>,
    /// Read parameters from a YAML or JSON string
    #[arg(
        short = 'y',
        long = "parameters-yaml",
        alias = "parameters_yaml",
        value_name = "YAML",
        allow_hyphen_values = true
    )]
    yaml: Vec<String>,
    /// Read parameters from base64-encoded YAML or JSON. All other options override them
    #[arg(
        short = 'b',
        long = "parameters-base64",
        alias = "parameters_base64",
        value_name = "BASE64"
    )]
    base64: Vec<String>,
    /// Set PAPERMILL_INPUT_PATH to the notebook's path
    #[arg(long)]
    inject_input_path: bool,
    /// Set PAPERMILL_OUTPUT_PATH to the path of the executed notebook
    #[arg(long)]
    inject_output_path: bool,
    /// Set both PAPERMILL_INPUT_PATH and PAPERMILL_OUTPUT_PATH
    #[arg(long)]
    inject_paths: bool,
}

impl ParameterOptions {
    /// In papermill's order; the last value of a name counts.
    pub(super) fn parameters(&self, notebook: &Path, output: &Path) -> Result<Parameters, Error> {
        let mut parameters = Parameters::default();
        for (wanted, name, path) in [
            (self.inject_input_path, "PAPERMILL_INPUT_PATH", notebook),
            (self.inject_output_path, "PAPERMILL_OUTPUT_PATH", output),
        ] {
            if wanted || self.inject_paths {
                parameters.set_text(name, &path.to_string_lossy())?;
            }
        }
        for text in &self.base64 {
            parameters.read_base64(text)?;
        }
        for file in &self.parameters {
            parameters.read(file)?;
        }
        for text in &self.yaml {
            parameters.read_text("-y", text)?;
        }
        for pair in self.parameter.chunks_exact(2) {
            parameters.set(&pair[0], &pair[1])?;
        }
        for pair in self.raw.chunks_exact(2) {
            parameters.set_text(&pair[0], &pair[1])?;
        }
        Ok(parameters)
    }
}
