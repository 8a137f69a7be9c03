//! `nbos kernelspec`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;

use super::start::{environment, log_to_stderr, token};
use super::target::Target;
use crate::client::{Client, StartOptions};
use crate::relay;
use crate::relay::spec::{Cluster, Directories, Spec};

/// Offer the cluster's kernels to other Jupyter programs on this machine
///
/// jupyter console, nbclient, papermill, VS Code and a JupyterLab with its own server can then start them like local
/// kernels.
#[derive(Debug, clap::Args)]
pub(super) struct Kernelspec {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    Install(Install),
    Remove(Remove),
    #[command(hide = true)]
    Serve(Serve),
}

/// Install a kernelspec whose kernels run on the cluster, or replace the one with this name
#[derive(Debug, clap::Args)]
struct Install {
    /// Name of the kernelspec
    #[arg(long, default_value = "nbos")]
    name: String,
    /// Name that menus show. Default: "NAME on nbos"
    #[arg(long, value_name = "TEXT")]
    display_name: Option<String>,
    /// The cluster's kernelspec to use
    #[arg(long, value_name = "NAME", default_value = "python3")]
    kernel: String,
    #[command(flatten)]
    place: Where,
    #[command(flatten)]
    target: Target,
}

/// Remove a kernelspec that `install` made
#[derive(Debug, clap::Args)]
struct Remove {
    /// Name of the kernelspec
    #[arg(default_value = "nbos")]
    name: String,
    #[command(flatten)]
    place: Where,
}

#[derive(Debug, clap::Args)]
struct Where {
    /// Python environment for the kernelspec, such as "$VIRTUAL_ENV". Default: this user's Jupyter directory
    #[arg(long, value_name = "DIR")]
    prefix: Option<PathBuf>,
}

/// Serve one kernel; Jupyter runs this
#[derive(Debug, clap::Args)]
struct Serve {
    /// Jupyter's connection file
    file: PathBuf,
    #[arg(long, default_value = "python3")]
    kernel: String,
    /// File with the token, which other users must not see in the list of processes
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    target: Target,
}

impl Kernelspec {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        match self.action {
            Action::Install(install) => install.run()?,
            Action::Remove(remove) => {
                let dir = Directories::of(remove.place.prefix)?.remove(&remove.name)?;
                eprintln!("removed {}", dir.display());
            }
            Action::Serve(serve) => serve.run().await?,
        }
        Ok(ExitCode::SUCCESS)
    }
}

impl Install {
    fn run(self) -> anyhow::Result<()> {
        let cluster = match self.target.url.is_empty() {
            true => Cluster::Here(match self.target.running() {
                Some(state) => state.root().to_owned(),
                None => std::path::absolute(&self.target.state_dir)?,
            }),
            false => Cluster::At {
                urls: self.target.url,
                token: token(self.target.token.as_ref()).unwrap_or_default(),
            },
        };
        let spec = Spec {
            display_name: self.display_name.unwrap_or_else(|| match self.kernel.as_str() {
                "python3" => "Python 3 on nbos".to_owned(),
                other => format!("{other} on nbos"),
            }),
            kernel: self.kernel,
            cluster,
        };
        let dir = Directories::of(self.place.prefix)?.install(&self.name, &spec)?;
        eprintln!("installed {}", dir.display());
        Ok(())
    }
}

impl Serve {
    async fn run(mut self) -> anyhow::Result<()> {
        log_to_stderr("warn");
        if let Some(file) = &self.token_file {
            let token = std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
            self.target.token = Some(token);
        }
        let client: Client = self.target.client()?;
        // What jupyter_server's gateway client passes on, too.
        let env = environment().into_iter();
        let env = env.filter(|(name, _)| name.starts_with("KERNEL_") || name == "JPY_SESSION_NAME");
        let options = StartOptions {
            gpus: None,
            // Jupyter starts a kernel in its notebook's directory.
            path: std::env::current_dir()?.to_str().map(str::to_owned),
            env: env.collect(),
        };
        relay::serve(&client, &self.kernel, &options, &self.file).await
    }
}
