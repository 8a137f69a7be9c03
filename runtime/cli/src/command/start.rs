//! What `up` and `run` need before the first node starts.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context;
use nbos_gpu::GpuOptions;
use nbos_node::internal::{ClusterPlan, Config, wait_for_last_run};
use nbos_protocol::internal::{Coded, ErrorCode};

use crate::config::{Error, FoundPorts, Ports, Source};
use crate::program::program;
use crate::python::{PythonEnv, lab};
use crate::secrets::{Secret, Secrets};
use crate::show::PythonProgress;
use crate::state_dir::{Lock, StateDir, write_private};
use crate::up::Turn;

/// The cluster that a command asks for.
#[derive(Debug)]
pub(super) struct ClusterRequest<'a> {
    pub(super) source: Source,
    pub(super) ports: Ports,
    pub(super) token: Option<&'a str>,
    pub(super) python: Option<&'a Path>,
}

impl ClusterRequest<'_> {
    /// Reads the configuration, makes the Python environment and the secrets. Blocks for minutes on the very first start. The turn is
    /// to be held until the nodes listen on their ports.
    pub(super) fn prepare(mut self, state: StateDir, lock: Lock) -> anyhow::Result<(ClusterPlan, Option<Turn>)> {
        if self.source == Source::BuiltIn {
            self.source = super::layout::choose(&state)?;
        }
        let mut found = last_found(&state);
        let mut config = self.load(&mut found)?;
        // These nodes have one environment, so each of them would find the same GPUs.
        let mut lenders = config.nodes.iter().filter(|node| node.gpus == Some(GpuOptions::Nvml));
        if let (Some(first), Some(second)) = (lenders.next(), lenders.next()) {
            let why = format!(
                "nodes {} and {} would lend the same GPUs of this machine: keep `nvml = true` for one node, best with `replicas = 1`",
                first.name, second.name
            );
            return Err(ErrorCode::GpuLentTwice.refusal(why).into());
        }
        if let Some(token) = self.token {
            // A token that is refused must not replace the kept one.
            Secret::new(token).check_strength(&config)?;
        }
        let secrets = Secrets::open(&state, self.token)?;
        let python = python(&state, self.python, &config)?;
        environments(&state, &config);
        let mut turn = None;
        if found != FoundPorts::default() {
            // Once more: what is free changed while Python was installed, and changes while the nodes of a killed run end.
            wait_for_last_run(&state, &config)?;
            turn = Turn::wait();
            found = last_found(&state);
            config = self.load(&mut found)?;
            write_private(&state.ports_file(), &serde_json::to_vec_pretty(&found)?)?;
        }
        let program = program().context("cannot find the nbos program itself")?;
        let plan = ClusterPlan {
            state,
            lock,
            config,
            secrets,
            python,
            program,
        };
        Ok((plan, turn))
    }

    fn load(&self, found: &mut FoundPorts) -> Result<Config, Error> {
        Config::load_here(&self.source, &environment(), self.ports, found)
    }
}

/// The ports of the last start; none where the file is missing or damaged.
fn last_found(state: &StateDir) -> FoundPorts {
    let kept = std::fs::read(state.ports_file()).unwrap_or_default();
    serde_json::from_slice(&kept).unwrap_or_default()
}

/// `--python` before `[python] interpreter` before a private environment.
pub(super) fn python(state: &StateDir, asked: Option<&Path>, config: &Config) -> anyhow::Result<PythonEnv> {
    let own = asked.or(config.python.interpreter.as_deref());
    let mut progress = PythonProgress::default();
    Ok(PythonEnv::prepare(state, own, &config.python.packages, &mut |step| {
        progress.show(step)
    })?)
}

/// Makes the Pythons of `[environments]`, which the nodes would otherwise do in silence. One that cannot be made costs its own kernels only.
pub(super) fn environments(state: &StateDir, config: &Config) {
    for (name, table) in &config.environments {
        let mut progress = PythonProgress::of(name);
        if let Err(error) = PythonEnv::of(&state.python_dir(), &table.options, &mut |step| progress.show(step)) {
            eprintln!(
                "nbos: {}: no kernel of the environment `{name}` can start: {error}",
                error.error_code()
            );
        }
    }
}

/// Gets JupyterLab's pages while the nodes start. The gateways serve them as soon as they are there, and do without them until then.
pub(super) fn fetch_pages(state: &StateDir, python: &PythonEnv) {
    let (state, python) = (state.clone(), python.clone());
    std::thread::spawn(move || {
        let mut begins = || eprintln!("fetching JupyterLab's pages (first start only)");
        match lab::fetch(&state, &python, &mut begins) {
            Ok(false) => {}
            Ok(true) => eprintln!("JupyterLab's pages are ready"),
            Err(error) => {
                let why = error.to_string();
                let last = why.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default();
                eprintln!(
                    "{}: JupyterLab's pages could not be fetched, all else works: {}",
                    ErrorCode::NoLab,
                    last.trim()
                );
            }
        }
    });
}

/// Variables that are not Unicode cannot be ours.
pub(super) fn environment() -> BTreeMap<String, String> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

/// `--token` before `NBOS_TOKEN`, which does not show up in process listings.
pub(super) fn token(asked: Option<&String>) -> Option<String> {
    asked
        .cloned()
        .or_else(|| std::env::var("NBOS_TOKEN").ok())
        .map(|token| token.trim().to_owned())
        .filter(|token| !token.is_empty())
}

/// Logs go to standard error; `NBOS_LOG` chooses what (`debug`, `nbos_mesh=trace`, …), and `NBOS_LOG_FORMAT=json` their form.
pub(super) fn log_to_stderr(default: &str) {
    let filter = tracing_subscriber::EnvFilter::try_from_env("NBOS_LOG");
    let filter = filter.unwrap_or_else(|_| tracing_subscriber::EnvFilter::new(default));
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(nbos_node::log::Writer::default)
        .with_ansi(false)
        // A node outlives its terminal, and the report of a failed write would panic there.
        .log_internal_errors(false);
    // A program that embeds us may have its own.
    let _ = match logs_json() {
        true => lines.json().flatten_event(true).with_span_list(false).try_init(),
        false => lines.try_init(),
    };
}

fn logs_json() -> bool {
    std::env::var("NBOS_LOG_FORMAT").is_ok_and(|format| format.trim().eq_ignore_ascii_case("json"))
}
