//! `nbos up`.

use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::start::{ClusterRequest, fetch_pages, log_to_stderr, token};
use crate::config::{Ports, Source};
use crate::show::{NamedKernel, still_running};
use crate::state_dir::StateDir;
use crate::stop::Stop;
use crate::up::Cluster;

/// A gateway that is well lists its kernels at once.
const LIST_WITHIN: Duration = Duration::from_secs(1);

/// Start a cluster on this machine and keep it running
///
/// Starts every node of cluster.toml, and prints `ready URL` when a kernel can start. Ctrl-C or SIGTERM stops
/// everything: running cells get a grace time, and a second Ctrl-C ends them at once. With the same state directory,
/// the next start continues all sessions.
#[derive(Debug, clap::Args)]
pub(super) struct Up {
    /// Configuration file. Default: ./cluster.toml if it exists, else one node with this machine's NVIDIA GPUs, else
    /// three nodes with simulated GPUs
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Directory for the cluster's state
    #[arg(long, value_name = "DIR", default_value = StateDir::DEFAULT)]
    state_dir: PathBuf,
    /// Port of the first gateway; the others get the following ports. Without this option and without your own
    /// cluster.toml, nbos skips ports that are in use
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Token that clients must send, at least 8 characters. Default: one is generated and kept. NBOS_TOKEN does the
    /// same and does not show in `ps`
    #[arg(long, value_name = "T")]
    token: Option<String>,
    /// Run kernels with this interpreter instead of a private environment
    #[arg(long, value_name = "PATH")]
    python: Option<PathBuf>,
}

impl Up {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        log_to_stderr("warn");
        let state = StateDir::open(&self.state_dir)?;
        let lock = state.lock_up()?;
        if self.token.is_some() {
            tracing::warn!(
                "every account of this machine can read --token in the list of processes; NBOS_TOKEN does not show there"
            );
        }
        let token = token(self.token.as_ref());
        let wanted = ClusterRequest {
            source: Source::find(self.config.as_deref()),
            ports: self.port.map_or(Ports::AsWritten, Ports::GatewaysFrom),
            token: token.as_deref(),
            python: self.python.as_deref(),
        };
        let (plan, turn) = wanted.prepare(state.clone(), lock)?;
        super::helper::expect(&plan.config).await?;
        let (_handle, stop) = Stop::on_signals()?;
        let has_pages = plan.config.gateway.options.lab;
        if has_pages {
            fetch_pages(&state, &plan.python);
        }
        let grace = plan.config.cells.stop_grace();
        let mut cluster = plan.start()?;
        let ready = tokio::select! {
            ready = cluster.ready() => ready,
            () = stop.wait() => {
                cluster.stop().await;
                return Ok(ExitCode::SUCCESS);
            }
        };
        drop(turn);
        if let Err(error) = ready {
            cluster.stop().await;
            return Err(error.into());
        }
        announce(&cluster, &state, has_pages)?;
        stop.wait().await;
        tokio::select! {
            () = wind_down(&mut cluster, grace) => {}
            () = stop.hurried() => {}
        }
        cluster.stop().await;
        Ok(ExitCode::SUCCESS)
    }
}

/// Names the cells that still run, and waits for them.
async fn wind_down(cluster: &mut Cluster, grace: Duration) {
    let answer = tokio::time::timeout(LIST_WITHIN, cluster.client().admin("kernels")).await;
    let kernels = answer
        .ok()
        .and_then(|it| serde_json::from_value::<Vec<NamedKernel>>(it.ok()?).ok());
    // A terminal that was closed takes no text.
    let _ = std::io::stderr().write_all(still_running(&kernels.unwrap_or_default(), grace).as_bytes());
    cluster.wind_down(grace).await;
}

/// Standard output carries the one line that scripts wait for; people read the rest. The address with the token is for a terminal alone: what is
/// written to a file is kept and shown around.
fn announce(cluster: &Cluster, state: &StateDir, has_pages: bool) -> anyhow::Result<()> {
    let connection = cluster.connection();
    let url = connection.urls.first().map_or("", String::as_str);
    let mut stdout = std::io::stdout();
    writeln!(stdout, "ready {url}")?;
    stdout.flush()?;
    let token_file = state.secret_file("token")?;
    if !has_pages {
        eprintln!(
            "This gateway serves no pages. A JupyterLab of your own uses it with:\n\n{}\n",
            jupyter_lab(url, &token_file)
        );
    } else if std::io::stderr().is_terminal() {
        eprintln!(
            "Open JupyterLab in a browser:\n\n    {}\n",
            with_token(&format!("{url}/lab"), &connection.token)
        );
    } else {
        eprintln!(
            "Open {url} in a browser; it asks once for the token in {}",
            token_file.display()
        );
    }
    eprintln!("Ctrl-C or `nbos stop` stops the cluster; the next `nbos up` here goes on with its sessions.");
    Ok(())
}

/// A command to paste. The token is read from its file into JupyterLab's environment, so that neither this output nor `ps` shows it.
/// The retries outlast any pause of the cluster; jupyter_server's own end after a minute, and its page then waits for ever. They begin
/// at once, because cells that are sent before the connection is back are lost.
fn jupyter_lab(url: &str, token_file: &Path) -> String {
    let file = token_file.display().to_string().replace('\'', r"'\''");
    format!(
        "    JUPYTER_GATEWAY_AUTH_TOKEN=\"$(cat '{file}')\" jupyter lab --gateway-url {url} \\\n        \
         --GatewayClient.allowed_envs=JPY_SESSION_NAME \\\n        \
         --GatewayClient.gateway_retry_max=1000000 --GatewayClient.gateway_retry_interval=0.1 --GatewayClient.gateway_retry_interval_max=3"
    )
}

pub(super) fn with_token(page: &str, token: &str) -> String {
    format!("{page}?token={}", utf8_percent_encode(token, NON_ALPHANUMERIC))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_token_fits_into_the_address() {
        let address = with_token("http://127.0.0.1:8888/lab", "a b&c+d");
        assert_eq!(address, "http://127.0.0.1:8888/lab?token=a%20b%26c%2Bd");
    }

    #[test]
    fn the_line_to_paste_is_one_command_of_a_shell() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a user's token");
        std::fs::write(&file, "a secret").unwrap();
        let line = jupyter_lab("http://127.0.0.1:8888", &file);
        assert!(!line.contains("a secret"), "{line}");
        let stand_in = format!("jupyter() {{ echo \"$JUPYTER_GATEWAY_AUTH_TOKEN|$#|$3\"; }}\n{line}");
        let ran = std::process::Command::new("sh")
            .args(["-c", &stand_in])
            .output()
            .unwrap();
        assert_eq!(
            String::from_utf8_lossy(&ran.stdout),
            "a secret|7|http://127.0.0.1:8888\n"
        );
    }
}
