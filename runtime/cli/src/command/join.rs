//! The options of `nbos node` with which a machine joins a cluster.

use std::io::IsTerminal;
use std::net::SocketAddr;
use std::path::Path;

use nbos_mesh::Address;
use nbos_node::membership::{Joining, joined_config};
use nbos_protocol::GpuOptions;
use nbos_protocol::internal::ErrorCode;

use crate::state_dir::StateDir;

/// A token is no option, because other accounts can read a command line.
pub(super) const TOKEN_VARIABLE: &str = "NBOS_JOIN_TOKEN";

#[derive(Debug, clap::Args)]
pub(super) struct JoinOptions {
    /// Join the cluster of the node with this mesh address. The token of `nbos join-token` is read from NBOS_JOIN_TOKEN,
    /// or else from standard input. A node that has joined ignores this option and those that need it
    #[arg(long, value_name = "ADDRESS", conflicts_with = "config")]
    join: Option<Address>,
    /// Roles of the joining node, separated by commas
    #[arg(long, requires = "join", value_delimiter = ',', default_value = "host", value_parser = ["control", "host", "gateway"])]
    roles: Vec<String>,
    /// Address on which the joining node listens for other nodes, if that is not its mesh address
    #[arg(long, requires = "join", value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// Address at which clients reach the joining node, with the role `gateway`
    #[arg(long, requires = "join", value_name = "ADDRESS")]
    gateway: Option<String>,
    /// GPUs of the joining host: `nvml`, or a number of simulated ones. Default: the machine's NVIDIA GPUs if it has some
    #[arg(long, requires = "join", value_name = "GPUS", value_parser = gpus)]
    gpus: Option<GpuOptions>,
}

impl JoinOptions {
    /// Joins if that is asked for, and has not been done yet.
    pub(super) async fn join(&self, name: &str, mesh: Option<&Address>, state: &Path) -> anyhow::Result<()> {
        let Some(address) = self.join.as_ref().filter(|_| joined_config(state, name).is_none()) else {
            return Ok(());
        };
        let token = tokio::task::spawn_blocking(token).await??;
        let mut joining = Joining::default();
        (joining.name, joining.roles) = (name.to_owned(), self.roles.clone());
        (joining.mesh, joining.listen, joining.gateway) = (mesh.cloned(), self.listen, self.gateway.clone());
        let is_host = self.roles.iter().any(|role| role == "host");
        let real = || (is_host && !nbos_gpu::models_of_machine().is_empty()).then_some(GpuOptions::Nvml);
        joining.gpus = self.gpus.or_else(real);
        joining.join(address, &token, &StateDir::open(state)?).await?;
        tracing::info!(node = name, %address, "node has joined");
        Ok(())
    }
}

fn token() -> anyhow::Result<String> {
    let mut token = std::env::var(TOKEN_VARIABLE).unwrap_or_default();
    if token.is_empty() {
        if std::io::stdin().is_terminal() {
            eprint!("Join token: ");
        }
        std::io::stdin().read_line(&mut token)?;
    }
    if token.trim().is_empty() {
        let why = format!("no join token was given; make one with `nbos join-token`, and put it into {TOKEN_VARIABLE}");
        return Err(ErrorCode::JoinTokenWrong.refusal(why).into());
    }
    Ok(token.trim().to_owned())
}

fn gpus(text: &str) -> Result<GpuOptions, &'static str> {
    match text {
        "nvml" => Ok(GpuOptions::Nvml),
        count => count
            .parse()
            .map(GpuOptions::Simulated)
            .map_err(|_| "expected `nvml` or a number"),
    }
}
