//! Finds, merges and parses the configuration.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use config::{Config, Environment, File, FileFormat};
use nbos_protocol::internal::ErrorCode;
use toml::Table;

use super::check::check;
use super::error::{Error, Problem};
use super::ports::{self, FoundPorts, Movable, Ports};
use super::settings::{Settings, parse};
use super::table::ClusterConfig;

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

/// A valid configuration.
#[derive(Clone, Debug)]
pub struct Loaded {
    pub config: ClusterConfig,
    /// The same after environment and port changes, as TOML: what the nodes are started with.
    pub effective: String,
}

impl Loaded {
    /// Checks a configuration that is in no file. `origin` names it in errors.
    pub(crate) fn of_text(origin: &str, text: &str) -> Result<Self, Error> {
        load_text(origin.to_owned(), text, &BTreeMap::new(), |_, _| Ok(()))
    }

    /// The keys that `config` has no field for. Where `effective` is no valid configuration, they have their defaults.
    pub fn settings(&self) -> Settings {
        parse(&self.effective).map(|(_, settings)| settings).unwrap_or_default()
    }
}

impl ClusterConfig {
    /// A cluster of one node `h1` with all roles, on free ports of this machine. It has no GPUs, and only the packages that kernels need.
    /// Change its fields as you would change the keys of `cluster.toml`.
    ///
    /// # Errors
    /// The machine has no free ports.
    pub fn single_node() -> Result<Self, Error> {
        let free = |table: &mut Table, _: &str| ports::set(table, Ports::Free);
        let mut config = load_text("the built-in configuration".into(), ONE_MACHINE, &BTreeMap::new(), free)?.config;
        config.nodes.iter_mut().for_each(|node| node.gpus = None);
        config.python.packages.clear();
        Ok(config)
    }

    /// Checks a configuration that was made or changed in code, as [`load`] checks a file.
    pub(crate) fn check(&self, settings: &Settings) -> Result<(), Error> {
        let (origin, problems) = ("the program's configuration".to_owned(), check(self, settings));
        if problems.is_empty() {
            Ok(())
        } else {
            Err(Error::Invalid { origin, problems })
        }
    }
}

/// Reads `source`, lets `environment` override keys (`NBOS_CLUSTER__REPLICAS=1`: two underscores between table and key),
/// sets ports, and checks the result.
pub fn load(source: &Source, environment: &BTreeMap<String, String>, ports: Ports) -> Result<Loaded, Error> {
    load_with(source, environment, |table, _| ports::set(table, ports))
}

/// As [`load`], for a cluster whose nodes all run on this machine: addresses that its owner did not choose get the ports in `found`, or
/// others that are free, which `found` then has. Without a configuration of one's own that is every address, `--port` aside.
pub fn load_here(
    source: &Source,
    environment: &BTreeMap<String, String>,
    ports: Ports,
    found: &mut FoundPorts,
) -> Result<Loaded, Error> {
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

fn load_with(
    source: &Source,
    environment: &BTreeMap<String, String>,
    set_ports: impl FnOnce(&mut Table, &str) -> Result<(), Problem>,
) -> Result<Loaded, Error> {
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
    load_text(origin, &text, environment, set_ports).inspect(super::recall::remember)
}

fn load_text(
    origin: String,
    text: &str,
    environment: &BTreeMap<String, String>,
    set_ports: impl FnOnce(&mut Table, &str) -> Result<(), Problem>,
) -> Result<Loaded, Error> {
    // Parsed alone first: only here is it known which line a mistake is on.
    parse(text).map_err(|error| refuse(&origin, in_file(text, &error)))?;

    let mut table = overridden(text, environment).map_err(|problem| refuse("environment", problem))?;
    set_ports(&mut table, text).map_err(|problem| refuse(&origin, problem))?;
    let effective = table.to_string();
    let (config, settings) = parse(&effective).map_err(|error| {
        let place = "an NBOS_… environment variable".to_owned();
        refuse("environment", Problem::of_serde(place, error.message()))
    })?;
    let problems = check(&config, &settings);
    if !problems.is_empty() {
        return Err(Error::Invalid { origin, problems });
    }
    Ok(Loaded { config, effective })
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
    let overrides = overrides.map(|(name, value)| (name.clone(), value.clone())).collect();
    let environment = Environment::with_prefix("NBOS")
        .prefix_separator("_")
        .separator("__")
        .try_parsing(true)
        .list_separator(",")
        .with_list_parse_key("python.packages")
        .source(Some(overrides));
    Config::builder()
        .add_source(File::from_str(text, FileFormat::Toml))
        .add_source(environment)
        .build()
        .and_then(Config::try_deserialize)
        .map_err(|error| Problem::new(ErrorCode::ConfigBadValue, "", error.to_string()))
}

fn in_file(text: &str, error: &toml::de::Error) -> Problem {
    let place = error.span().map(|span| place_of(text, span)).unwrap_or_default();
    let is_toml = toml::from_str::<Table>(text).is_ok();
    match is_toml {
        true => Problem::of_serde(place, error.message()),
        false => Problem::new(
            ErrorCode::ConfigUnreadable,
            place,
            format!("not valid TOML: {}", error.message()),
        ),
    }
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
