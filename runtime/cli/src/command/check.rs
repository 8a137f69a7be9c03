//! `nbos check`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use nbos_protocol::Level;
use nbos_protocol::internal::ErrorCode;

use super::start::environment;
use crate::config::{ClusterConfig, FoundPorts, Loaded, Parts, Ports, Role, Settings, Source, load, load_here};
use crate::show;

/// Test a configuration file without starting anything
#[derive(Debug, clap::Args)]
pub(super) struct Check {
    /// The file to test
    #[arg(default_value = "cluster.toml")]
    file: PathBuf,
    /// The file with which the nodes run now; the command then says whether SIGHUP is enough
    #[arg(long, value_name = "FILE")]
    against: Option<PathBuf>,
    /// The file is for `nbos up`, which finds ports that the file does not name
    #[arg(long)]
    up: bool,
    /// The file is for `nbos node`, so a missing address is a mistake
    #[arg(long, conflicts_with = "up")]
    node: bool,
}

impl Check {
    pub(super) fn run(self) -> anyhow::Result<ExitCode> {
        let (loaded, remark) = self.load(&self.file)?;
        let (config, settings) = (&loaded.config, loaded.settings());
        if settings.newest_level() < Level::OLDEST {
            let why = format!("`[upgrade] hold_level` must be at least {}", Level::OLDEST);
            return Err(ErrorCode::LevelUnsupported.refusal(why).into());
        }
        let mut lines = warnings(config, &settings);
        lines.extend(remark);
        lines.push(format!("{} is valid", self.file.display()));
        if let Some(running) = &self.against {
            let (running, _) = self.load(running)?;
            let running = Parts::of(&running.config, &running.settings());
            lines.push(match running.need_restart(&Parts::of(config, &settings)) {
                parts if parts.is_empty() => "no change needs a restart".to_owned(),
                parts => format!("these changes need a restart: {}", parts.join(", ")),
            });
        }
        show::print(&(lines.join("\n") + "\n"))
    }

    /// A file that only `nbos up` takes is valid, and comes with a remark.
    fn load(&self, file: &Path) -> Result<(Loaded, Option<String>), crate::config::Error> {
        let source = Source::File(file.to_owned());
        let for_up = || load_here(&source, &environment(), Ports::AsWritten, &mut FoundPorts::default());
        if self.up {
            return Ok((for_up()?, None));
        }
        match load(&source, &environment(), Ports::AsWritten) {
            Ok(loaded) => Ok((loaded, None)),
            Err(error) if self.node => Err(error),
            Err(error) => {
                let remark = format!(
                    "warning {}: this file is only for `nbos up`, not for `nbos node`: {error}",
                    error.code()
                );
                Ok((for_up()?, Some(remark)))
            }
        }
    }
}

/// The file may be meant for other machines, so files that it names need not be here.
fn warnings(config: &ClusterConfig, settings: &Settings) -> Vec<String> {
    let mut warnings: Vec<String> = settings
        .rules(config)
        .warning()
        .iter()
        .map(ToString::to_string)
        .collect();
    for name in &settings.cluster.witnesses {
        if !config.node(name).is_some_and(|node| node.has(Role::Host)) {
            warnings.push(format!(
                "{}: the witness {name:?} is no host of this file",
                ErrorCode::UnknownNode
            ));
        }
    }
    if let Some(Err(error)) = config.gateway.tls.as_ref().map(nbos_gateway::Tls::certificate) {
        warnings.push(format!("{}: on this machine, {error}", error.code()));
    }
    if let Some(Err(error)) = config.mesh.tls.as_ref().map(nbos_mesh::Tls::check) {
        warnings.push(format!("{}: on this machine, {error}", error.code()));
    }
    warnings.iter().map(|warning| format!("warning {warning}")).collect()
}
