//! `nbos prepare`.

use std::path::PathBuf;
use std::process::ExitCode;

use nbos_node::internal::Config;

use super::start::{environment, python};
use crate::config::{Ports, Source};
use crate::python::{lab, server};
use crate::state_dir::StateDir;

/// Make the Python environment and fetch JupyterLab now, instead of at the first start
///
/// For a machine without a package index, run this with --wheels on a machine with the same Python. Copy the directory,
/// and run `PIP_NO_INDEX=1 PIP_FIND_LINKS=DIR nbos prepare` there.
#[derive(Debug, clap::Args)]
pub(super) struct Prepare {
    /// Configuration file. Default: ./cluster.toml if it exists, else the built-in one
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Directory for the cluster's state. The environment itself goes into the account's cache directory
    #[arg(long, value_name = "DIR", default_value = StateDir::DEFAULT)]
    state_dir: PathBuf,
    /// Also download the wheels of all these packages into this directory
    #[arg(long, value_name = "DIR")]
    wheels: Option<PathBuf>,
}

impl Prepare {
    pub(super) fn run(self) -> anyhow::Result<ExitCode> {
        let config = Config::load(&Source::find(self.config.as_deref()), &environment(), Ports::Free)?;
        let state = StateDir::open(&self.state_dir)?;
        let python = python(&state, None, &config)?;
        if config.gateway.options.lab {
            lab::fetch(&state, &python, &mut || eprintln!("fetching JupyterLab's pages"))?;
            // Wheels that an earlier version has gathered lack these packages, and only exports need them.
            if let Err(error) = server::fetch(&python) {
                eprintln!("jupyter_server and nbconvert could not be fetched, all but exports works: {error}");
            }
        }
        if let Some(dir) = &self.wheels {
            lab::gather(&python, dir)?;
            server::gather(&python, dir)?;
        }
        crate::show::print(&format!("{}\n", python.interpreter.display()))
    }
}
