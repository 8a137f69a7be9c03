//! Changes that another program makes to a user's files, such as Git. They are found by a look before and after its work.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use nbos_web::Error;

use crate::{Contents, Disk};

/// As many files as the index of the hosts has room for.
const MAX_ENTRIES: usize = 200_000;

/// Each host's tools make these again.
const LEFT_OUT: [&str; 2] = ["__pycache__", "node_modules"];

/// The inode, the size and the time of the last change of a file. A directory has none.
type Stamp = Option<(u64, u64, i64, i64)>;

impl Disk {
    /// Waits for another program's work on these files, and tells the other hosts what has changed meanwhile.
    pub async fn share_changes_of<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let Some(files) = &self.files else { return work.await };
        let before = self.run(|contents| Ok(contents.stamps())).await?;
        // Work that fails may have changed files too.
        let outcome = work.await;
        let changed = self.run_now(move |contents| {
            let after = contents.stamps();
            let gone = before.keys().filter(|path| !after.contains_key(*path));
            let new = after.iter().filter(|(path, stamp)| before.get(*path) != Some(*stamp));
            Ok(gone.chain(new.map(|(path, _)| path)).cloned().collect::<Vec<_>>())
        });
        let changed = changed.await?;
        if !changed.is_empty() {
            files.share(self.root(), changed).await;
        }
        outcome
    }
}

impl Contents {
    /// Hidden names are left out, because they do not travel.
    fn stamps(&self) -> BTreeMap<PathBuf, Stamp> {
        let (mut stamps, mut open) = (BTreeMap::new(), vec![self.root.clone()]);
        while let Some(dir) = open.pop() {
            for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
                let (name, path) = (entry.file_name(), entry.path());
                if name.as_encoded_bytes().starts_with(b".") || LEFT_OUT.iter().any(|left| name == *left) {
                    continue;
                }
                if stamps.len() == MAX_ENTRIES {
                    tracing::warn!(root = %self.root.display(), "a directory has too many files, changes may stay on this host");
                    return stamps;
                }
                match entry.metadata() {
                    Ok(_) if self.is_closed(&path) => {}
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
