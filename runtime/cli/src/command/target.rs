//! The running cluster that a command talks to.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nbos_protocol::Refusal;
use nbos_protocol::internal::ErrorCode;

use super::start::token;
use crate::client::Client;
use crate::connection::Connection;
use crate::state_dir::StateDir;

/// The state directory of the systemd unit that the Debian package has.
const OF_PACKAGE: &str = "/var/lib/nbos/state";

/// Where to find the cluster.
#[derive(Debug, clap::Args)]
pub(super) struct Target {
    /// State directory of a cluster that runs on this machine. The default is also looked for in the folders above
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
        let (state, connection) = self.connection()?;
        Ok(connection.client(&state)?)
    }

    /// The gateways of the cluster on this machine, with the token to use.
    pub(super) fn connection(&self) -> anyhow::Result<(StateDir, Connection)> {
        let state = self.running().map_or_else(|| existing(&self.state_dir), Ok)?;
        let mut connection = Connection::find(&state)?.ok_or_else(|| no_cluster(&self.state_dir))?;
        if connection.urls.is_empty() {
            let why = "the node on this machine is no gateway and knows none; name one with --url, and set NBOS_TOKEN";
            return Err(ErrorCode::NoClusterRuns.refusal(why).into());
        }
        // A host has no token among its secrets.
        let own = Some(connection.token).filter(|own| self.token.is_none() && !own.is_empty());
        connection.token = own.or_else(|| token(self.token.as_ref())).unwrap_or_default();
        Ok((state, connection))
    }

    /// The state directory in which a cluster or a node runs.
    pub(super) fn running(&self) -> Option<StateDir> {
        running(&self.state_dir)
    }
}

/// The nearest state directory with a living process. Only the default is looked for elsewhere.
pub(super) fn running(state_dir: &Path) -> Option<StateDir> {
    let mut candidates = vec![state_dir.to_owned()];
    if state_dir == Path::new(StateDir::DEFAULT) {
        let here = std::env::current_dir().unwrap_or_default();
        // Another account's directory above this one, as in /tmp, must not get this user's notebooks.
        let is_own = |dir: &PathBuf| {
            dir.metadata()
                .is_ok_and(|it| it.uid() == nix::unistd::geteuid().as_raw())
        };
        candidates.extend(here.ancestors().skip(1).map(|dir| dir.join(state_dir)).filter(is_own));
        candidates.push(OF_PACKAGE.into());
    }
    let mut states = candidates
        .iter()
        .filter(|dir| dir.join("nodes").is_dir())
        .flat_map(|dir| StateDir::open(dir));
    states.find(|state| state.up_pid().is_some() || state.nodes().iter().any(|node| state.node_pid(node).is_some()))
}

/// A look-up must not create the directory.
pub(super) fn existing(state_dir: &Path) -> anyhow::Result<StateDir> {
    match state_dir.is_dir() {
        true => Ok(StateDir::open(state_dir)?),
        false => Err(no_cluster(state_dir).into()),
    }
}

pub(super) fn no_cluster(state_dir: &Path) -> Refusal {
    let why = format!(
        "no cluster runs on the state directory {}; start one with `nbos up` or `nbos node`, or name one with --state-dir or --url",
        state_dir.display()
    );
    ErrorCode::NoClusterRuns.refusal(why)
}
