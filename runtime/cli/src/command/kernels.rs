//! `nbos kernels`.

use std::process::ExitCode;

use super::target::Target;
use crate::show::{self, NamedKernel, Output};

/// List kernels and where their replicas are
#[derive(Debug, clap::Args)]
pub(super) struct Kernels {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: Output,
}

impl Kernels {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let answer = self.target.client()?.admin("kernels").await?;
        self.output.print(answer, |list: &Vec<NamedKernel>| {
            show::kernels(list) + &show::too_few_replicas(list)
        })
    }
}
