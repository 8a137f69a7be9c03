//! `nbos fork`.

use std::process::ExitCode;

use anyhow::Context;
use futures_util::{StreamExt, stream};

use super::kernel_id;
use super::target::Target;
use crate::client::{Begun, ForkOptions};

/// So many forks are on their way at once.
const AT_ONCE: usize = 4;

/// Start new kernels with the variables of a kernel
///
/// Prints the id of each fork on a line. The source goes on undisturbed. While it runs a cell, a fork begins with the
/// newest save point, or else with the state before that cell.
///
/// Forks work in the directory of their source, and begin with the same random generators.
/// `nbos_kernel.fork_index()` tells them apart.
#[derive(Debug, clap::Args)]
pub(super) struct Fork {
    /// The id of the source, or the beginning of it
    id: String,
    /// Point or mark to begin with. Default: the present state
    #[arg(long, value_name = "POINT")]
    at: Option<String>,
    /// Number of forks
    #[arg(short = 'n', long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    count: u32,
    /// Number of GPUs for each cell that may use one. Default: as in the source
    #[arg(long, value_name = "N")]
    gpus: Option<u32>,
    #[command(flatten)]
    target: Target,
}

impl Fork {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let client = self.target.client()?;
        let source = kernel_id::resolve(&client, &self.id).await?;
        let fork = async |source: &str, at: Option<String>, index| {
            let mut options = ForkOptions::default();
            (options.at, options.index, options.gpus) = (at, index, self.gpus);
            let forked = client.fork(source, &options).await;
            forked.with_context(|| format!("cannot make fork {} of {}", index + 1, self.count))
        };
        let first = fork(&source, self.at.clone(), 0).await?;
        println!("{}", first.id);
        tell_left_behind(&first);
        super::gaps::tell(&client, &first.id, None).await;
        // The source may change meanwhile and the first fork does not, so all begin with the same state.
        let others = stream::iter(1..self.count).map(|index| fork(&first.id, None, index));
        let (mut others, mut failure) = (others.buffered(AT_ONCE), None);
        // Every fork that was made is printed, also after one has failed.
        while let Some(forked) = others.next().await {
            match forked {
                Ok(forked) => println!("{}", forked.id),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        failure.map_or(Ok(ExitCode::SUCCESS), Err)
    }
}

pub(super) fn tell_left_behind(kernel: &Begun) {
    if !kernel.left_behind.is_empty() {
        let names = kernel.left_behind.join(", ");
        eprintln!(
            "these could not be copied, and have to be made again: {}",
            names.escape_debug()
        );
    }
}
