//! Changes that no session made: what people upload, save, rename and delete at a gateway.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nbos_objects::{Chunks, FetchPriority, Peers};
use nbos_protocol::Refusal;
use nbos_protocol::internal::ErrorCode;
use tokio::sync::oneshot;

use crate::arrivals::is_gone;
use crate::files::{Files, MOST_NAMED, blocking};
use crate::publish::{Waits, Writer};

/// Other hosts that get the content at once.
const COPIES: usize = 2;

/// A client waits so long; then it goes on in the background.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// How long a full disk or a missing majority is waited for, and how often that is done.
const STORE_WITHIN: Duration = Duration::from_secs(60);
const ATTEMPTS: usize = 10;

/// As many files as the index has room for: no more of a directory are read.
const MOST_FOUND: usize = 200_000;

/// Made again by each host's tools.
const LEFT_OUT: [&str; 2] = ["__pycache__", "node_modules"];
pub(crate) const CHECKPOINTS: &str = ".ipynb_checkpoints";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    WithContents,
    /// A directory that has just come from another host may lack files yet, and they must not count as deleted.
    PathsAlone,
}

/// Whether a cell that runs on this host will tell of this file when it ends.
pub fn is_in_running_cell(files: &Files, path: &Path) -> bool {
    files.0.workers.may_have_written(path, i64::MAX)
}

/// As [`Files::share`]. Gives the notices for the user, if a file is on this node alone.
pub async fn share(files: &Files, folder: &Path, paths: Vec<PathBuf>, extent: Extent) -> Vec<String> {
    let (here, folder, (done, news)) = (files.clone(), folder.to_owned(), oneshot::channel());
    files.spawn(async move { drop(done.send(here.share_now(&folder, paths, extent).await)) });
    match tokio::time::timeout(ANSWER_WITHIN, news).await {
        Ok(Ok(news)) => news,
        Ok(Err(_)) | Err(_) => vec![format!(
            "{}: this change is only on {} so far, and is still being copied",
            ErrorCode::FileStays,
            files.host()
        )],
    }
}

impl Files {
    /// Makes these files of a directory known, directories with all that is in them.
    pub async fn share(&self, folder: &Path, paths: Vec<PathBuf>) {
        share(self, folder, paths, Extent::WithContents).await;
    }

    async fn share_now(&self, folder: &Path, mut paths: Vec<PathBuf>, extent: Extent) -> Vec<String> {
        let waits: Waits = Arc::new(|failure: Refusal| tracing::info!(%failure, "a file is on this host only for now"));
        let mut news = Vec::new();
        for attempt in 1..=ATTEMPTS {
            let peers = Peers {
                quorums: vec![self.peers().into_iter().take(COPIES).collect()],
                priority: FetchPriority::Background,
            };
            // Each user has a directory of their own.
            let chunks = Chunks::new(self.0.objects.clone(), peers, STORE_WITHIN).of_user(&folder.to_string_lossy());
            let (here, at, given) = (self.clone(), folder.to_owned(), paths.clone());
            let (gone, there): (Vec<_>, Vec<_>) = blocking(move || {
                let all = match extent {
                    Extent::WithContents => here.with_contents(&at, &given),
                    Extent::PathsAlone => given,
                };
                all.into_iter().partition(|path| is_gone(path))
            })
            .await;
            let all = [gone, there.clone()].concat();
            let published = self.publish_for(Writer::Gateway, folder, all, &chunks, &waits).await;
            for news in &published.news {
                tracing::warn!(news, "a file is not on every host");
            }
            if published.again && attempt < ATTEMPTS {
                continue;
            }
            news.extend(published.news.into_iter().take(MOST_NAMED));
            // A cell on this host may have deleted a file before the index had it.
            paths = blocking(move || there.into_iter().filter(|path| is_gone(path)).collect()).await;
            if paths.is_empty() {
                break;
            }
        }
        news
    }

    /// These paths, what is in those that are directories, and what the index has there.
    ///
    /// A cell's process decides which hidden names travel. So such a name counts here only if the index has it below one of the paths, as
    /// after a directory was renamed; and never directly in `folder`, which may be a home directory.
    pub(crate) fn with_contents(&self, folder: &Path, paths: &[PathBuf]) -> Vec<PathBuf> {
        let known: Vec<PathBuf> = paths.iter().flat_map(|path| self.paths_below(path)).collect();
        let names: BTreeSet<&OsStr> = known.iter().filter_map(|path| path.file_name()).collect();
        let mut all: BTreeSet<PathBuf> = paths.iter().chain(&known).cloned().collect();
        let (mut open, mut found) = (paths.to_vec(), 0);
        while let Some(path) = open.pop() {
            if !fs::symlink_metadata(&path).is_ok_and(|found| found.is_dir()) {
                continue;
            }
            let entries = self.0.links.existing(&path).and_then(|dir| fs::read_dir(&dir));
            for entry in entries.into_iter().flatten().flatten() {
                if found == MOST_FOUND {
                    break;
                }
                found += 1;
                let name = entry.file_name();
                let has_travelled = path != folder && names.contains(&*name);
                let name = name.to_string_lossy();
                if name == CHECKPOINTS || has_travelled || !name.starts_with('.') && !LEFT_OUT.contains(&&*name) {
                    open.push(path.join(entry.file_name()));
                    all.insert(path.join(entry.file_name()));
                }
            }
        }
        if found == MOST_FOUND {
            tracing::warn!(?paths, "a directory has too many files, some stay on this host");
        }
        all.into_iter().collect()
    }
}
