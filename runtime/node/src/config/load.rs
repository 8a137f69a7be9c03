//! Finds, merges and parses the configuration.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use config::{Environment, File, FileFormat};
use nbos_protocol::internal::ErrorCode;
use toml::Table;

use super::check::check;
use super::error::{Error, Problem};
use super::ports::{self, FoundPorts, Movable, Ports};
use super::schema::Config;

/// The cluster that starts where no `cluster.toml` exists: the file shipped with the program.
pub const BUILT_IN: &str = include_str!("../../../../cluster.toml");

/// The cluster that starts in its place on a machine with NVIDIA GPUs.
pub const ONE_MACHINE: &str = include_str!("one-machine.toml");

/// Where the configuration comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    File(PathBuf),
    BuiltIn,
}

impl Source {
    /// The file asked for, else `./cluster.toml` where it exists, else [`BUILT_IN`].
    pub fn find(asked: Option<&Path>) -> Self {
        let here = Path::new("cluster.toml");
        match asked {
            Some(path) => Self::File(path.to_path_buf()),
            None if here.is_file() => Self::File(here.to_path_buf()),
            None => Self::BuiltIn,
        }
    }
}

impl Config {
    /// Reads and checks a configuration that is in no file. `origin` names it in errors.
    pub(crate) fn of_text(origin: &str, text: &str, ports: Ports) -> Result<Self, Error> {
        load_text(origin.to_owned(), text, &BTreeMap::new(), |table, _| {
            ports::set(table, ports)
        })
    }

    /// Reads `source`, lets `environment` override keys (`NBOS_CLUSTER__REPLICAS=1`: two underscores between table and key),
    /// sets ports, and checks the result.
    pub fn load(source: &Source, environment: &BTreeMap<String, String>, ports: Ports) -> Result<Self, Error> {
        load_with(source, environment, |table, _| ports::set(table, ports))
    }

    /// As [`Self::load`], for a cluster whose nodes all run on this machine: addresses that its owner did not choose get the ports in `found`, or
    /// others that are free, which `found` then has. Without a configuration of one's own that is every address, `--port` aside.
    pub fn load_here(
        source: &Source,
        environment: &BTreeMap<String, String>,
        ports: Ports,
        found: &mut FoundPorts,
    ) -> Result<Self, Error> {
        load_with(source, environment, |table, text| {
            ports::set(table, ports)?;
            // The owner of an unchanged copy of the file chose no ports either.
            let is_shipped = [BUILT_IN, ONE_MACHINE].contains(&text);
            let movable = match ports {
                Ports::AsWritten if is_shipped => Movable::All,
                Ports::GatewaysFrom(_) if is_shipped => Movable::Mesh,
                Ports::AsWritten | Ports::GatewaysFrom(_) => Movable::Missing,
                Ports::Free => {
                    *found = FoundPorts::default();
                    return Ok(());
                }
            };
            ports::find(table, movable, found)
        })
    }

    /// Refuses a configuration whose keys do not fit together. `origin` names it in errors.
    pub(crate) fn checked(self, origin: String) -> Result<Self, Error> {
        match check(&self) {
            problems if problems.is_empty() => Ok(self),
            problems => Err(Error::Invalid { origin, problems }),
        }
    }
}

fn load_with(
    source: &Source,
    environment: &BTreeMap<String, String>,
    set_ports: impl FnOnce(&mut Table, &str) -> Result<(), Problem>,
) -> Result<Config, Error> {
    let (origin, text) = match source {
        Source::File(path) => {
            let origin = path.display().to_string();
            let text = std::fs::read_to_string(path).map_err(|source| Error::Unreadable {
                path: origin.clone(),
                source,
            })?;
            (origin, text)
        }
        Source::BuiltIn => ("the built-in cluster.toml".to_owned(), BUILT_IN.to_owned()),
    };
    load_text(origin, &text, environment, set_ports)
}

fn load_text(
    origin: String,
    text: &str,
    environment: &BTreeMap<String, String>,
    set_ports: impl FnOnce(&mut Table, &str) -> Result<(), Problem>,
) -> Result<Config, Error> {
    // The file is tried before the environment changes it, because only its own text has the line of a mistake.
    Config::parse(text).map_err(|error| {
        let place = error.span.map(|span| place_of(text, span)).unwrap_or_default();
        refuse(&origin, Problem::new(error.code, place, error.message))
    })?;

    let mut table = overridden(text, environment).map_err(|problem| refuse("environment", problem))?;
    set_ports(&mut table, text).map_err(|problem| refuse(&origin, problem))?;
    let config = Config::parse(&table.to_string()).map_err(|error| {
        let place = "an NBOS_… environment variable";
        refuse("environment", Problem::new(error.code, place, error.message))
    })?;
    config.checked(origin)
}

fn refuse(origin: &str, problem: Problem) -> Error {
    Error::Invalid {
        origin: origin.to_owned(),
        problems: vec![problem],
    }
}

/// Only names with a double underscore address a key, so that `NBOS_TOKEN` and the like stay free for other uses.
fn overridden(text: &str, environment: &BTreeMap<String, String>) -> Result<Table, Problem> {
    let overrides = environment
        .iter()
        .filter(|(name, _)| name.starts_with("NBOS_") && name.contains("__"));
    let (mut overrides, mut compounds) = (
        overrides
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect::<config::Map<_, _>>(),
        String::new(),
    );
    // A list or a table is written as in the file. The values of `[kernel.env]` are texts, whatever they look like.
    overrides.retain(|name: &String, value: &mut String| {
        let key = name["NBOS_".len()..].to_lowercase().replace("__", ".");
        let parsed = value.parse::<toml::Value>().ok();
        let compound = parsed.filter(|it| (it.is_array() || it.is_table()) && !key.starts_with("kernel.env."));
        compounds.extend(compound.iter().map(|value| format!("{key} = {value}\n")));
        compound.is_none()
    });
    let environment = Environment::with_prefix("NBOS")
        .prefix_separator("_")
        .separator("__")
        .try_parsing(true)
        .list_separator(",")
        .with_list_parse_key("python.packages")
        .source(Some(overrides));
    config::Config::builder()
        .add_source(File::from_str(text, FileFormat::Toml))
        .add_source(File::from_str(&compounds, FileFormat::Toml))
        .add_source(environment)
        .build()
        .and_then(config::Config::try_deserialize)
        .map_err(|error| Problem::new(ErrorCode::ConfigBadValue, "", error.to_string()))
}

/// Table header, key and line of a position.
fn place_of(text: &str, span: Range<usize>) -> String {
    let start = span.start.min(text.len());
    let line_number = text[..start].matches('\n').count();
    let mut header = "top level";
    let mut line = "";
    for current in text.lines().take(line_number + 1) {
        line = current.trim();
        if line.starts_with('[') {
            header = line.split_once('#').map_or(line, |(before, _)| before).trim();
        }
    }
    let key = match line.split_once('=') {
        Some((key, _)) if !line.starts_with(['[', '#']) => format!(", key `{}`", key.trim()),
        _ => String::new(),
    };
    format!("{header}{key}, line {}", line_number + 1)
}

#[cfg(test)]
#[path = "load_tests.rs"]
mod tests;
