//! `nbos completions`.

use std::process::ExitCode;

use clap::CommandFactory;
use clap_complete::Shell;

use super::Cli;
use crate::show;

/// Print the script with which a shell completes commands and options
///
/// For bash, add `source <(nbos completions bash)` to ~/.bashrc. zsh takes the same line with its own name, and fish
/// takes `nbos completions fish | source`.
#[derive(Debug, clap::Args)]
pub(super) struct Completions {
    /// The shell
    shell: Shell,
}

impl Completions {
    pub(super) fn run(self) -> anyhow::Result<ExitCode> {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut Cli::command(), "nbos", &mut script);
        show::print(&String::from_utf8_lossy(&script))
    }
}
