//! Environments: kernelspecs with a Python of their own.

use serde::{Deserialize, Serialize};

/// What the Python of an environment is made from: an interpreter that is there, or what a private environment is to hold. It is sent and stored
/// as JSON, so that later versions can add fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct EnvironmentSpec {
    /// The name that front ends show.
    pub display_name: Option<String>,
    /// An interpreter that every host has, or the directory of a virtual or conda environment.
    pub interpreter: Option<String>,
    /// The packages to install, in pip's notation.
    pub packages: Vec<String>,
    /// The version of Python, such as `3.12`. By default it is that of the cluster's own environment.
    pub python: Option<String>,
}

/// A package that was installed or uninstalled.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Package {
    pub name: String,
    /// Unix time in nanoseconds: the later of two counts.
    pub when: i64,
    /// The facts that another process needs to unpack the package. The node does not read them.
    pub label: String,
    /// Name and size of each chunk; the process has sent them before.
    pub chunks: Vec<(String, u32)>,
}

impl EnvironmentSpec {
    /// What people see of the environment called `name`.
    pub fn shown_as(&self, name: &str) -> String {
        self.display_name.clone().unwrap_or_else(|| format!("Python ({name})"))
    }

    /// Why no environment can be made from this; none when one can.
    pub fn objection(&self) -> Option<String> {
        let is_made = !self.packages.is_empty() || self.python.is_some();
        match &self.interpreter {
            Some(path) if !path.starts_with('/') => {
                return Some(format!(
                    "`{path}` is not an absolute path: hosts run in other directories"
                ));
            }
            interpreter if is_made == interpreter.is_some() => {
                let why = "say either `interpreter`, or what a new environment is to have: `packages`, `python`";
                return Some(why.to_owned());
            }
            Some(_) | None => {}
        }
        if let Some(version) = self.python.as_ref().filter(|version| !is_python_version(version)) {
            return Some(format!(
                "`{version}` is not a version of Python: write for example `3.12`"
            ));
        }
        let broken = self.packages.iter().find(|line| line.contains(['\n', '\r', '\0']));
        broken.map(|line| format!("{line:?} is more than one requirement"))
    }
}

/// Whether a text is a version that a private environment can be made with, such as `3.12`.
pub fn is_python_version(text: &str) -> bool {
    let minor = text.strip_prefix("3.").unwrap_or_default();
    !minor.is_empty() && minor.len() <= 2 && minor.bytes().all(|digit| digit.is_ascii_digit())
}

/// A name becomes a directory, a mesh address and a label: DNS's limit for one label.
pub const NAME_MAX: usize = 63;

/// Whether a text can be the name of a cluster, a node or an environment.
pub fn is_name(text: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let starts_well = text.starts_with(|c: char| c.is_ascii_alphanumeric());
    text.len() <= NAME_MAX && starts_well && text.chars().all(allowed)
}

/// How far a host is with an environment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnvironmentInfo {
    pub name: String,
    pub state: EnvironmentState,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum EnvironmentState {
    /// It is to be made.
    #[default]
    Waiting,
    /// It is being made; what is done at the moment, for people.
    Making(String),
    Ready,
    /// Why it cannot be used on this host. The next kernel that starts there tries again.
    Failed(String),
}

impl EnvironmentState {
    /// As the admin API calls it.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Making(_) => "making",
            Self::Ready => "ready",
            Self::Failed(_) => "failed",
        }
    }

    /// What it is about, where there is more to say.
    pub fn detail(&self) -> Option<&str> {
        match self {
            Self::Making(detail) | Self::Failed(detail) => Some(detail),
            Self::Waiting | Self::Ready => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_environment_is_found_or_made_and_not_both() {
        let spec = |interpreter: Option<&str>, packages: &[&str], python: Option<&str>| EnvironmentSpec {
            display_name: None,
            interpreter: interpreter.map(str::to_owned),
            packages: packages.iter().map(|line| (*line).to_owned()).collect(),
            python: python.map(str::to_owned),
        };
        for fine in [
            spec(Some("/opt/venv"), &[], None),
            spec(None, &["numpy==2", "pandas"], Some("3.12")),
            spec(None, &[], Some("3.9")),
        ] {
            assert_eq!(fine.objection(), None, "{fine:?}");
        }
        for (wrong, named) in [
            (spec(None, &[], None), "either"),
            (spec(Some("/opt/venv"), &["numpy"], None), "either"),
            (spec(Some("venv"), &[], None), "absolute"),
            (spec(None, &["numpy"], Some("2.7")), "2.7"),
            (spec(None, &["numpy\n-r x"], None), "more than one"),
        ] {
            let why = wrong.objection().unwrap_or_default();
            assert!(why.contains(named), "{wrong:?}: {why}");
        }
    }
}
