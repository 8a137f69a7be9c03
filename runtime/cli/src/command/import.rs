//! `nbos import`.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use bytes::Bytes;
use futures_util::stream;
use tokio::fs::File;
use tokio::io::AsyncReadExt;

use super::fork::tell_left_behind;
use super::target::Target;
use crate::client::ImportOptions;

/// The file is read and sent in pieces of this size.
const PIECE: usize = 1 << 20;

/// Start a kernel from a file that `nbos export` has written
///
/// Prints the id of the new kernel. Packages that the session had installed are named, and not installed.
#[derive(Debug, clap::Args)]
pub(super) struct Import {
    /// The file, or `-` for standard input
    file: PathBuf,
    /// Confirm that you trust the file's author. Loading a session runs the author's code with your rights
    #[arg(long)]
    trust: bool,
    /// Kernelspec to use. Default: the one that the file names
    #[arg(short, long, value_name = "NAME")]
    kernel: Option<String>,
    /// Number of GPUs for each cell that may use one. Default: as in the exported kernel
    #[arg(long, value_name = "N")]
    gpus: Option<u32>,
    /// Working directory of the kernel, absolute or relative to the directory of your notebooks
    #[arg(long, value_name = "DIR")]
    cwd: Option<String>,
    #[command(flatten)]
    target: Target,
}

impl Import {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let cannot = || format!("cannot read {}", self.file.display());
        let path = match self.file.as_os_str() == "-" {
            true => Path::new("/dev/stdin"),
            false => &self.file,
        };
        let file = File::open(path).await.with_context(cannot)?;
        if path.is_dir() {
            return Err(io::Error::from(io::ErrorKind::IsADirectory)).with_context(cannot);
        }
        let pieces = stream::try_unfold(file, |mut file| async move {
            let mut piece = Vec::with_capacity(PIECE);
            let read = file.read_buf(&mut piece).await?;
            io::Result::Ok((read > 0).then(|| (Bytes::from(piece), file)))
        });
        let mut options = ImportOptions::default();
        (options.trust, options.kernelspec, options.gpus, options.path) =
            (self.trust, self.kernel, self.gpus, self.cwd);
        let client = self.target.client()?;
        let kernel = client.import(pieces, &options).await?;
        println!("{}", kernel.id);
        tell_left_behind(&kernel);
        super::gaps::tell(&client, &kernel.id, None).await;
        if !kernel.packages.is_empty() {
            let names = kernel.packages.join(" ");
            eprintln!(
                "the session had installed these packages, and may need them here: {}",
                names.escape_debug()
            );
        }
        Ok(ExitCode::SUCCESS)
    }
}
