//! The running cluster that a command talks to.

use std::path::PathBuf;

use nbos_protocol::{Code, Refusal};

use super::start::token;
use crate::client::Client;
use crate::connection::Connection;
use crate::state_dir::StateDir;

/// Where to find the cluster.
#[derive(Debug, clap::Args)]
pub(super) struct Target {
    /// State directory of a cluster that runs on this machine
    #[arg(long, value_name = "DIR", default_value = StateDir::DEFAULT)]
    pub(super) state_dir: PathBuf,
    /// Address of a gateway, for a cluster on other machines; may be repeated
    #[arg(long, value_name = "URL")]
    pub(super) url: Vec<String>,
    /// Token for the cluster. Default: NBOS_TOKEN with --url, else the admin's token from the state directory
    #[arg(long, value_name = "T")]
    pub(super) token: Option<String>,
}

impl Target {
    pub(super) fn client(&self) -> anyhow::Result<Client> {
        if !self.url.is_empty() {
            let token = token(self.token.as_ref()).unwrap_or_default();
            return Ok(Client::new(self.url.iter().map(String::as_str), &token)?);
        }
        let no_cluster = || {
            let why = format!(
                "no cluster runs on the state directory {}; start one with `nbos up`, or name one with --state-dir or --url",
                self.state_dir.display()
            );
            Refusal::new(Code::NoClusterRuns, why)
        };
        // A look-up must not create the directory.
        if !self.state_dir.is_dir() {
            return Err(no_cluster().into());
        }
        let state = StateDir::open(&self.state_dir)?;
        let mut connection = Connection::read(&state)?.ok_or_else(no_cluster)?;
        connection.token = self.token.clone().unwrap_or(connection.token);
        Ok(connection.client(&state)?)
    }
}
