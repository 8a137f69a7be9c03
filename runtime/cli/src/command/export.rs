//! `nbos export`.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use tempfile::NamedTempFile;

use super::kernel_id;
use super::target::Target;
use crate::client::{Download, ExportOptions};

/// Write the variables of a kernel to a file
///
/// `nbos import` makes a kernel from the file, in this cluster or in another. The file has no history, none of the
/// project's files, and only the names of installed packages.
///
/// Variables and the text of cells can hold passwords and keys, so only you can read the file. Use --only before you
/// give it to others.
#[derive(Debug, clap::Args)]
pub(super) struct Export {
    /// The kernel: its notebook's name, its id, or the beginning of the id
    id: String,
    /// File to write, or `-` for standard output
    file: PathBuf,
    /// Point or mark to export. Default: the present state
    #[arg(long, value_name = "POINT")]
    at: Option<String>,
    /// Export only these variables, and not the text of the cells
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    only: Vec<String>,
    /// Include the environment variables that cells have set, and the values of %store
    #[arg(long)]
    secrets: bool,
    #[command(flatten)]
    target: Target,
}

impl Export {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let client = self.target.client()?;
        let id = kernel_id::resolve(&client, &self.id).await?;
        let mut options = ExportOptions::default();
        (options.at, options.only, options.secrets) = (self.at, self.only, self.secrets);
        let download = client.export(&id, &options).await?;
        super::gaps::tell(&client, &id, options.at.as_deref()).await;
        let cannot = || format!("cannot write {}", self.file.display());
        if self.file == Path::new("-") {
            save(download, &mut io::stdout()).await?;
        } else if self.file.exists() && !self.file.is_file() {
            // A pipe stays a pipe.
            save(
                download,
                &mut File::options().write(true).open(&self.file).with_context(cannot)?,
            )
            .await?;
        } else {
            // A temporary file is its owner's alone, and an export that breaks off leaves nothing.
            let dir = self.file.parent().filter(|dir| !dir.as_os_str().is_empty());
            let mut fresh = NamedTempFile::new_in(dir.unwrap_or_else(|| Path::new("."))).with_context(cannot)?;
            save(download, &mut fresh).await?;
            fresh.as_file().sync_all().with_context(cannot)?;
            fresh.persist(&self.file).with_context(cannot)?;
        }
        Ok(ExitCode::SUCCESS)
    }
}

async fn save(mut download: Download, to: &mut impl Write) -> anyhow::Result<()> {
    const CANNOT: &str = "cannot write the export";
    while let Some(piece) = download.next().await.context("the export broke off")? {
        to.write_all(&piece).context(CANNOT)?;
    }
    to.flush().context(CANNOT)
}
