//! A node that a scenario starts itself, without `nbos up`, which would start it again whenever it ends.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use nbos_integration::{Cluster, LONG, MARK, eventually, program};

/// A running `nbos node`; dropping it kills the node.
#[derive(Debug)]
pub(crate) struct LoneNode {
    process: Child,
    log: PathBuf,
}

impl LoneNode {
    /// Starts a node with the cluster's `cluster.toml` as it is now.
    pub(crate) fn start(cluster: &Cluster, name: &str) -> Self {
        let mut command = Command::new(program());
        command
            .args(["node", name, "--config", "cluster.toml", "--state-dir"])
            .arg(cluster.state_dir())
            .env(MARK, cluster.mark())
            .env("NBOS_GATEWAY__LAB", "false")
            .env("TMPDIR", cluster.path("tmp"))
            .current_dir(cluster.path(""));
        let log = cluster.path(&format!("{name}.log"));
        let file = File::create(&log).expect("the node's log is made");
        let process = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(file).spawn();
        Self {
            process: process.expect("the node starts"),
            log,
        }
    }

    /// Returns the exit code when the node has ended by itself.
    pub(crate) async fn end(&mut self) -> Option<i32> {
        let ended = eventually("the node ends", LONG, async || self.process.try_wait().ok().flatten());
        ended.await.code()
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for LoneNode {
    fn drop(&mut self) {
        // Its guard ends its Python processes.
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            eprintln!("---- {}\n{}", self.log.display(), self.log());
        }
    }
}
