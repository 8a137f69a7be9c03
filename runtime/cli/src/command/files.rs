//! `nbos files`.

pub(super) mod folder;

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use nbos_protocol::internal::ErrorCode;

use super::target::Target;
use crate::client::{Client, FileModel};
use crate::show::{self, Output};

/// Larger files are sent in pieces of this size; every gateway takes them.
const PIECE: usize = 8 * 1024 * 1024;

/// Manage the notebooks and files that the gateway serves
///
/// Paths on the gateway are relative to the directory that it serves.
#[derive(Debug, clap::Args)]
pub(super) struct Files {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    Ls(Ls),
    Get(Get),
    Put(Put),
    Mv(Mv),
    Rm(Rm),
}

/// List a directory
#[derive(Debug, clap::Args)]
struct Ls {
    /// Directory on the gateway. Default: the top directory
    #[arg(default_value = "")]
    path: String,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: Output,
}

/// Download a file, or the changed files of a folder
#[derive(Debug, clap::Args)]
struct Get {
    /// The file or folder on the gateway
    path: String,
    /// Local path to write, or `-` for standard output. A folder goes into it if it is `.` or ends with `/`
    #[arg(default_value = ".")]
    to: PathBuf,
    #[command(flatten)]
    target: Target,
}

/// Upload a file, or the changed files of a folder, replacing existing ones
#[derive(Debug, clap::Args)]
struct Put {
    /// The local file or folder
    file: PathBuf,
    /// Directory or new path on the gateway. A folder goes into it only if it ends with `/`. Default: the top directory
    #[arg(default_value = "")]
    to: String,
    #[command(flatten)]
    target: Target,
}

/// Rename a file or directory, or move it into another directory
#[derive(Debug, clap::Args)]
struct Mv {
    /// The current path
    from: String,
    /// An existing directory, or a new path
    to: String,
    #[command(flatten)]
    target: Target,
}

/// Delete files and directories; they go to the trash of the gateway's account
#[derive(Debug, clap::Args)]
struct Rm {
    /// Paths to delete
    #[arg(required = true)]
    paths: Vec<String>,
    #[command(flatten)]
    target: Target,
}

impl Files {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        match self.action {
            Action::Ls(ls) => {
                let answer = ls.target.client()?.files(&ls.path).await?;
                return ls.output.print(answer, |files: &Vec<FileModel>| show::files(files));
            }
            Action::Get(get) => get.run().await?,
            Action::Put(put) => put.run().await?,
            Action::Mv(mv) => {
                let client = mv.target.client()?;
                let to = inside(&client, &mv.to, name_of(&mv.from)).await?;
                client.rename_file(&mv.from, &to).await?;
            }
            Action::Rm(rm) => {
                let client = rm.target.client()?;
                for path in &rm.paths {
                    client.delete_file(path).await?;
                }
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

impl Get {
    async fn run(self) -> anyhow::Result<()> {
        let client = self.target.client()?;
        if self.to == Path::new("-") {
            return receive(&client, &self.path, &mut io::stdout()).await;
        }
        if client.file(&self.path).await.is_ok_and(|it| it.is_directory()) {
            let goes_inside = self.to == Path::new(".") || self.to.to_string_lossy().ends_with('/');
            let to = if goes_inside {
                self.to.join(name_of(&self.path))
            } else {
                self.to
            };
            return folder::get(&client, &self.path, &to).await;
        }
        let to = match self.to.is_dir() {
            true => self.to.join(name_of(&self.path)),
            false => self.to,
        };
        download(&client, &self.path, &to).await
    }
}

async fn download(client: &Client, path: &str, to: &Path) -> anyhow::Result<()> {
    let cannot = || format!("cannot write {}", to.display());
    // A pipe or a terminal stays what it is.
    if to.exists() && !to.is_file() {
        let mut open = File::options().write(true).open(to).with_context(cannot)?;
        return receive(client, path, &mut open).await;
    }
    let dir = to.parent().filter(|dir| !dir.as_os_str().is_empty());
    // What breaks off leaves no half of a file.
    let mut fresh = nbos_notebook::fresh_in(dir.unwrap_or_else(|| Path::new("."))).with_context(cannot)?;
    receive(client, path, &mut fresh).await?;
    fresh.persist(to).with_context(cannot)?;
    Ok(())
}

async fn receive(client: &Client, path: &str, to: &mut impl Write) -> anyhow::Result<()> {
    let mut download = client.download(path).await?;
    while let Some(piece) = download.next().await? {
        to.write_all(&piece).context("cannot write what was downloaded")?;
    }
    Ok(())
}

impl Put {
    async fn run(self) -> anyhow::Result<()> {
        let found = self
            .file
            .metadata()
            .with_context(|| format!("cannot read {}", self.file.display()))?;
        let (name, client) = (local_name(&self.file)?, self.target.client()?);
        if !found.is_dir() {
            return upload(&client, &self.file, &inside(&client, &self.to, &name).await?).await;
        }
        // The place must not depend on whether the folder is there, or the second copy would land inside the first.
        let goes_inside = self.to.is_empty() || self.to.ends_with('/');
        let to = if goes_inside { self.to + &name } else { self.to };
        folder::put(&client, &self.file, &to, &Default::default()).await
    }
}

/// The last part of a path, also of `.`.
pub(super) fn local_name(path: &Path) -> anyhow::Result<String> {
    let real = path.canonicalize().unwrap_or_default();
    let name = path
        .file_name()
        .or_else(|| real.file_name())
        .and_then(|name| name.to_str());
    let unnamed = || ErrorCode::BadCommandLine.refusal(format!("{} has no file name in UTF-8", path.display()));
    Ok(name.ok_or_else(unnamed)?.to_owned())
}

async fn upload(client: &Client, from: &Path, to: &str) -> anyhow::Result<()> {
    let cannot = || format!("cannot read {}", from.display());
    let file = File::open(from).with_context(cannot)?;
    let upload = client.begin_upload(to);
    let next = || {
        let mut piece = Vec::new();
        let read = (&file).take(PIECE as u64).read_to_end(&mut piece);
        read.map(|_| piece).with_context(cannot)
    };
    let (mut piece, mut chunk) = (next()?, 1);
    loop {
        let after = if piece.len() < PIECE { Vec::new() } else { next()? };
        let is_last = after.is_empty();
        let number = match (chunk, is_last) {
            (1, true) => None,
            (_, true) => Some(-1),
            (_, false) => Some(chunk),
        };
        if let Some(notice) = upload.send(&BASE64_STANDARD.encode(&piece), number).await? {
            eprintln!("{notice}");
        }
        if is_last {
            return Ok(());
        }
        (piece, chunk) = (after, chunk + 1);
    }
}

/// The path itself, or one in it where it is a directory.
async fn inside(client: &Client, path: &str, name: &str) -> anyhow::Result<String> {
    // As the user calls a directory; the gateway says when there is none.
    if path.ends_with('/') {
        return Ok(format!("{path}{name}"));
    }
    let found = client.file(path).await;
    match found {
        Ok(model) if model.is_directory() => Ok(format!("{path}/{name}")),
        Err(error) if error.status() != Some(404) => Err(error.into()),
        _ => Ok(path.to_owned()),
    }
}

fn name_of(path: &str) -> &str {
    path.trim_end_matches('/').rsplit('/').next().unwrap_or_default()
}
