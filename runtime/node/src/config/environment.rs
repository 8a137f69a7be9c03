//! `[environments.NAME]`: a kernelspec with a Python of its own.

use std::path::PathBuf;

use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{EnvironmentSpec, is_name, is_python_version};
use serde::Deserialize;

use super::error::Problems;
use super::schema::Config;

/// The kernelspec of the cluster's own Python.
const TAKEN: &str = "python3";

/// Either an interpreter that is there, or what a private environment is to hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct EnvironmentTable {
    /// The name that front ends show. Default: "Python (NAME)".
    pub display_name: Option<String>,
    /// An existing interpreter, or the directory of a virtual or conda environment. Every host must have it.
    pub interpreter: Option<PathBuf>,
    /// The packages to install into a new environment, in pip's notation.
    pub packages: Vec<String>,
    /// A requirements file with more packages to install.
    pub requirements: Option<PathBuf>,
    /// The version of Python for a new environment, such as `"3.12"`. Default: that of `[python]`.
    pub python: Option<String>,
}

impl EnvironmentTable {
    /// What people see of the environment called `name`.
    pub fn shown_as(&self, name: &str) -> String {
        self.display_name.clone().unwrap_or_else(|| format!("Python ({name})"))
    }
}

pub(super) fn check(config: &Config, problems: &mut Problems) {
    for (name, section) in &config.environments {
        let (table, place) = (&section.options, format!("[environments.{name}]"));
        if !is_name(name) || name == TAKEN {
            let why = format!(
                "`{name}` cannot be the name of an environment: use letters, digits, `-` and `_`, and not `{TAKEN}`"
            );
            problems.add(ErrorCode::ConfigBadName, place.clone(), why);
        }
        let made = !table.packages.is_empty() || table.requirements.is_some() || table.python.is_some();
        if made == table.interpreter.is_some() {
            let why =
                "say either `interpreter`, or what a new environment is to have: `packages`, `requirements`, `python`";
            problems.add(ErrorCode::ConfigBadValue, place.clone(), why);
        }
        if let Some(version) = &table.python
            && !is_python_version(version)
        {
            let why = format!("`{version}` is not a version of Python: write for example `python = \"3.12\"`");
            problems.add(ErrorCode::ConfigBadValue, place, why);
        }
    }
}

/// An environment that was added while the cluster ran is as good as a table of `cluster.toml`.
impl From<EnvironmentSpec> for EnvironmentTable {
    fn from(added: EnvironmentSpec) -> Self {
        Self {
            display_name: added.display_name,
            interpreter: added.interpreter.map(PathBuf::from),
            packages: added.packages,
            requirements: None,
            python: added.python,
        }
    }
}
