//! `nbos check`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use nbos_node::internal::Config;
use nbos_protocol::Level;
use nbos_protocol::internal::{Coded, ErrorCode};

use super::start::environment;
use crate::config::{FoundPorts, Ports, Role, Source};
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
        let (config, remark) = self.load(&self.file)?;
        if config.newest_level() < Level::OLDEST {
            let why = format!("`[upgrade] hold_level` must be at least {}", Level::OLDEST);
            return Err(ErrorCode::LevelUnsupported.refusal(why).into());
        }
        let mut lines = warnings(&config);
        lines.extend(remark);
        lines.push(format!("{} is valid", self.file.display()));
        if let Some(running) = &self.against {
            let (running, _) = self.load(running)?;
            lines.push(match running.need_restart(&config) {
                parts if parts.is_empty() => "no change needs a restart".to_owned(),
                parts => format!("these changes need a restart: {}", parts.join(", ")),
            });
        }
        show::print(&(lines.join("\n") + "\n"))
    }

    /// A file that only `nbos up` takes is valid, and comes with a remark.
    fn load(&self, file: &Path) -> Result<(Config, Option<String>), crate::config::Error> {
        let source = Source::File(file.to_owned());
        let for_up = || Config::load_here(&source, &environment(), Ports::AsWritten, &mut FoundPorts::default());
        if self.up {
            return Ok((for_up()?, None));
        }
        match Config::load(&source, &environment(), Ports::AsWritten) {
            Ok(loaded) => Ok((loaded, None)),
            Err(error) if self.node => Err(error),
            Err(error) => {
                let remark = format!(
                    "warning {}: this file is only for `nbos up`, not for `nbos node`: {error}",
                    error.error_code()
                );
                Ok((for_up()?, Some(remark)))
            }
        }
    }
}

/// The file may be meant for other machines, so files that it names need not be here.
fn warnings(config: &Config) -> Vec<String> {
    let mut warnings: Vec<String> = config.rules().warning().iter().map(ToString::to_string).collect();
    warnings.extend(
        config
            .login
            .iter()
            .filter_map(|login| Some(login.warning()?.to_string())),
    );
    for name in &config.cluster.witnesses {
        if !config.node(name).is_some_and(|node| node.has(Role::Host)) {
            warnings.push(format!(
                "{}: the witness {name:?} is no host of this file",
                ErrorCode::UnknownNode
            ));
        }
    }
    if let Some(Err(error)) = config.gateway.certificate() {
        warnings.push(format!("{}: on this machine, {error}", error.error_code()));
    }
    if let Some(Err(error)) = config.mesh.options.tls.as_ref().map(nbos_mesh::Tls::check) {
        warnings.push(format!("{}: on this machine, {error}", error.error_code()));
    }
    warnings.iter().map(|warning| format!("warning {warning}")).collect()
}
