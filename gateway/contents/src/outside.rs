//! Changes that another program makes to a user's files, such as Git. They are found by a look before and after its work.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nbos_files::Files;
use nbos_files::internal::{Extent, is_in_running_cell, share};
use nbos_web::Error;

use crate::{Contents, Disk};

/// As many files as the index of the hosts has room for.
const MAX_ENTRIES: usize = 200_000;

/// Each host's tools make these again.
const LEFT_OUT: [&str; 2] = ["__pycache__", "node_modules"];

/// The inode, the size and the time of the last change of a file. A directory has none.
type Stamp = Option<(u64, u64, i64, i64)>;
type Stamps = BTreeMap<PathBuf, Stamp>;

/// A folder with one of these is an environment, which works only on its own host.
const ENVIRONMENT_MARKS: [&str; 2] = ["pyvenv.cfg", "conda-meta"];

/// Large files go on arriving in the background.
const BRING_WITHIN: Duration = Duration::from_secs(2);

/// Exchanges changes with the other hosts for a program whose work has no end, such as a shell.
pub struct Exchange {
    disk: Disk,
    files: Files,
    told: Stamps,
    seen: Stamps,
}

impl Exchange {
    /// `None` where all hosts have one disk.
    pub async fn begin(disk: Disk) -> Result<Option<Self>, Error> {
        let Some(files) = disk.files.clone() else {
            return Ok(None);
        };
        let seen = scan(&disk, files.clone()).await?;
        Ok(Some(Self {
            disk,
            files,
            told: seen.clone(),
            seen,
        }))
    }

    /// Sends the changes that two scans have seen alike, so that a download goes once. Gives the notices for the user.
    pub async fn round(&mut self) -> Vec<String> {
        let Ok(now) = scan(&self.disk, self.files.clone()).await else {
            return Vec::new();
        };
        let mut changed = changes(&self.told, &now);
        changed.retain(|path| now.get(path) == self.seen.get(path) && !is_in_running_cell(&self.files, path));
        for path in &changed {
            match now.get(path) {
                Some(stamp) => self.told.insert(path.clone(), *stamp),
                None => self.told.remove(path),
            };
        }
        // A file that has come from another host may be deleted before the next scan, and that is a change.
        for path in now.keys().filter(|path| !self.seen.contains_key(*path)) {
            self.told.entry(path.clone()).or_insert(Some((0, 0, 0, 0)));
        }
        self.seen = now;
        if changed.is_empty() {
            return Vec::new();
        }
        share(&self.files, self.disk.root(), changed, Extent::PathsAlone).await
    }

    /// Whether the last scan found changes that have not been sent.
    pub fn is_behind(&self) -> bool {
        self.told != self.seen
    }
}

async fn scan(disk: &Disk, files: Files) -> Result<Stamps, Error> {
    disk.bring(BRING_WITHIN).await;
    disk.run_now(move |contents| Ok(contents.stamps(|path| files.knows(path))))
        .await
}

fn changes(before: &Stamps, after: &Stamps) -> Vec<PathBuf> {
    let gone = before.keys().filter(|path| !after.contains_key(*path));
    let new = after.iter().filter(|(path, stamp)| before.get(*path) != Some(*stamp));
    gone.chain(new.map(|(path, _)| path)).cloned().collect()
}

impl Disk {
    /// Waits for another program's work on these files, and tells the other hosts what has changed meanwhile.
    pub async fn share_changes_of<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let Some(files) = &self.files else { return work.await };
        let before = self.run(|contents| Ok(contents.stamps(|_| false))).await?;
        // Work that fails may have changed files too.
        let outcome = work.await;
        let changed = self
            .run_now(move |contents| Ok(changes(&before, &contents.stamps(|_| false))))
            .await?;
        if !changed.is_empty() {
            files.share(self.root(), changed).await;
        }
        outcome
    }
}

impl Contents {
    /// Hidden names are left out, because only a cell decides that one travels.
    fn stamps(&self, has_travelled: impl Fn(&Path) -> bool) -> Stamps {
        let (mut stamps, mut open) = (BTreeMap::new(), vec![self.root.clone()]);
        while let Some(dir) = open.pop() {
            for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
                let (name, path) = (entry.file_name(), entry.path());
                if (name.as_encoded_bytes().starts_with(b".") && !has_travelled(&path))
                    || LEFT_OUT.iter().any(|left| name == *left)
                {
                    continue;
                }
                if stamps.len() == MAX_ENTRIES {
                    tracing::warn!(root = %self.root.display(), "a directory has too many files, changes may stay on this host");
                    return stamps;
                }
                match entry.metadata() {
                    Ok(_) if self.is_closed(&path) => {}
                    Ok(known) if known.is_dir() && ENVIRONMENT_MARKS.iter().any(|mark| path.join(mark).exists()) => {}
                    Ok(known) if known.is_dir() => {
                        open.push(path.clone());
                        stamps.insert(path, None);
                    }
                    Ok(known) => {
                        stamps.insert(
                            path,
                            Some((known.ino(), known.len(), known.ctime(), known.ctime_nsec())),
                        );
                    }
                    Err(_) => {}
                }
            }
        }
        stamps
    }
}
