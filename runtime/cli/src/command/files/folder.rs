//! Copies the files of a folder that differ at the other end. Nothing is deleted.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use nbos_protocol::table::printable;
use sha2::{Digest, Sha256};

use super::{download, upload};
use crate::client::{Client, FileModel};
use crate::show::understood;

/// Several files at once hide the way to the gateway.
const AT_ONCE: usize = 4;

/// A gateway lists a link as the folder that it leads to, which may be above it. Linux follows 40 links.
const MAX_DEPTH: usize = 32;

/// More files that are left out are only counted.
const MAX_NAMED: usize = 5;

pub(in crate::command) async fn put(
    client: &Client,
    from: &Path,
    to: &str,
    ignored: &BTreeSet<PathBuf>,
) -> anyhow::Result<()> {
    let (mut open, mut files, mut left_out) = (vec![(from.to_owned(), to.to_owned())], Vec::new(), Vec::new());
    while let Some((local, remote)) = open.pop() {
        let entries = fs::read_dir(&local).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.with_context(|| format!("cannot read {}", local.display()))?;
        client.make_directory(&remote).await?;
        for entry in entries {
            let (path, name) = (entry.path(), entry.file_name());
            match name.to_str().filter(|name| !name.starts_with('.')) {
                _ if ignored.contains(&path) || name == "__pycache__" || name == ".git" => {}
                Some(name) if path.is_file() => files.push((path, format!("{remote}/{name}"))),
                Some(name) if path.is_dir() && !path.is_symlink() => open.push((path, format!("{remote}/{name}"))),
                _ => left_out.push(printable(&path.to_string_lossy())),
            }
        }
    }
    if !left_out.is_empty() {
        let (count, named) = (left_out.len(), left_out[..left_out.len().min(MAX_NAMED)].join(", "));
        eprintln!("left out, because they are hidden or no plain files or folders ({count}): {named}");
    }
    copy_changed(client, &files, async |local, remote| {
        upload(client, local, remote).await
    })
    .await
}

pub(super) async fn get(client: &Client, from: &str, to: &Path) -> anyhow::Result<()> {
    let (mut open, mut files) = (vec![(to.to_owned(), from.to_owned(), 0)], Vec::new());
    while let Some((local, remote, depth)) = open.pop() {
        ensure!(
            depth < MAX_DEPTH,
            "{} is too deep; a link may lead in a circle",
            printable(&remote)
        );
        fs::create_dir_all(&local).with_context(|| format!("cannot write {}", local.display()))?;
        for entry in understood::<Vec<FileModel>>(client.files(&remote).await?)? {
            let is_name = Path::new(&entry.name).file_name().is_some_and(|it| *it == *entry.name);
            ensure!(is_name, "the gateway lists {:?}, which is no file's name", entry.name);
            match entry.is_directory() {
                true => open.push((local.join(entry.name), entry.path, depth + 1)),
                false => files.push((local.join(entry.name), entry.path)),
            }
        }
    }
    copy_changed(client, &files, async |local, remote| {
        download(client, remote, local).await
    })
    .await
}

async fn copy_changed(
    client: &Client,
    files: &[(PathBuf, String)],
    copy: impl AsyncFn(&Path, &str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let copies = stream::iter(files).map(async |(local, remote)| match is_same(client, local, remote).await {
        Some(true) => Ok(0),
        _ => copy(local, remote).await.map(|()| 1),
    });
    let copied: Vec<usize> = copies.buffer_unordered(AT_ONCE).try_collect().await?;
    let copied: usize = copied.iter().sum();
    eprintln!("{copied} copied, {} unchanged", files.len() - copied);
    Ok(())
}

/// None in doubt. The copy then tells what is wrong.
async fn is_same(client: &Client, local: &Path, remote: &str) -> Option<bool> {
    if local.metadata().ok().filter(fs::Metadata::is_file)?.len() != client.file(remote).await.ok()?.size? {
        return Some(false);
    }
    let local = local.to_owned();
    let (here, there) = tokio::join!(
        tokio::task::spawn_blocking(move || hash(&local)),
        client.file_hash(remote)
    );
    Some(here.ok()?.ok()? == there.ok()??)
}

fn hash(path: &Path) -> io::Result<String> {
    let (mut file, mut hasher, mut piece) = (File::open(path)?, Sha256::new(), vec![0; 1 << 18]);
    while let count @ 1.. = file.read(&mut piece)? {
        hasher.update(&piece[..count]);
    }
    Ok(hasher.finalize().iter().map(|byte| format!("{byte:02x}")).collect())
}
