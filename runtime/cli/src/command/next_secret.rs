//! `nbos next-secret`.

use std::path::PathBuf;
use std::process::ExitCode;

use crate::secrets::Secrets;
use crate::show;
use crate::state_dir::StateDir;

/// Make the next secret of the links between nodes
///
/// The command writes `secrets/mesh.next`. Copy that file to every node and send each SIGHUP. Then rename it to
/// `secrets/mesh` on every node, and send SIGHUP again.
#[derive(Debug, clap::Args)]
pub(super) struct NextSecret {
    /// State directory of a node on this machine
    #[arg(long, value_name = "DIR", default_value = StateDir::DEFAULT)]
    state_dir: PathBuf,
}

impl NextSecret {
    pub(super) fn run(self) -> anyhow::Result<ExitCode> {
        let path = Secrets::make_next_mesh(&StateDir::open(&self.state_dir)?)?;
        show::print(&format!("{path}\n"))
    }
}
