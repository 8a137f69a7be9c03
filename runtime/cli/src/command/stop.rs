//! `nbos stop`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context;
use nbos_protocol::internal::ErrorCode;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::target::{no_cluster, running};
use crate::state_dir::StateDir;

const LOOK_EVERY: Duration = Duration::from_millis(50);

/// A stop with the default grace time takes at most two minutes.
const ENDS_WITHIN: Duration = Duration::from_secs(600);

/// Stop the cluster or the nodes that run on this machine, and keep their sessions
///
/// This is Ctrl-C for `nbos up` or `nbos node` from another terminal: running cells get a grace time, and a second
/// `nbos stop` ends them at once. The command returns when everything has ended. A node that systemd runs comes back;
/// use `systemctl stop nbos` there.
#[derive(Debug, clap::Args)]
pub(super) struct Stop {
    /// State directory of the cluster. The default is also looked for in the folders above
    #[arg(long, value_name = "DIR", default_value = StateDir::DEFAULT)]
    state_dir: PathBuf,
}

impl Stop {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let state = running(&self.state_dir).ok_or_else(|| no_cluster(&self.state_dir))?;
        // `nbos up` would start a node again that ends before it.
        let processes = || match state.up_pid() {
            Some(up) => vec![up],
            None => state.nodes().iter().filter_map(|node| state.node_pid(node)).collect(),
        };
        let (asked, began) = (processes(), Instant::now());
        for pid in &asked {
            let sent = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGTERM);
            sent.with_context(|| format!("cannot stop process {pid}"))?;
        }
        while processes().iter().any(|pid| asked.contains(pid)) {
            if began.elapsed() > ENDS_WITHIN {
                let why = "it has not ended within ten minutes; run `nbos stop` again to end its cells";
                return Err(ErrorCode::CommandFailed.refusal(why).into());
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        eprintln!("stopped; the sessions are kept in {}", state.root().display());
        Ok(ExitCode::SUCCESS)
    }
}
