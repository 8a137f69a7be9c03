//! A repository in a directory, which only its owner can read.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use nbos_protocol::backup::NO_BACKUP;

use crate::place::Place;

/// The names that a repository's directory may have in it.
const OWN: [&str; 4] = [NO_BACKUP, "backups", "chunks", "lost+found"];

pub(crate) struct Directory(PathBuf);

impl Directory {
    pub(crate) fn new(root: PathBuf) -> Self {
        Self(root)
    }

    fn at<T: Send + 'static>(
        &self,
        key: &str,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<'static, io::Result<T>> {
        let path = self.0.join(key);
        Box::pin(async move { tokio::task::spawn_blocking(move || work(&path)).await? })
    }
}

impl Place for Directory {
    fn claim(&self) -> io::Result<Box<dyn Send + Sync>> {
        // Old backups are deleted from here, and the directory is closed to other accounts and left out of backups.
        if !self.0.join(NO_BACKUP).exists() && names(&self.0)?.iter().any(|name| name != "lost+found") {
            return Err(io::Error::other("it has other files; name an empty directory"));
        }
        if let Some(other) = names(&self.0)?.iter().find(|name| !OWN.contains(&name.as_str())) {
            return Err(io::Error::other(format!("`{other}` in it belongs to no backup")));
        }
        nbos_private::make_dir(&self.0)?;
        let lock = nbos_private::create(&self.0.join(NO_BACKUP))?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => Err(io::Error::other("another `nbos backup` writes to it")),
            // Some network file systems have no locks.
            Ok(()) | Err(TryLockError::Error(_)) => Ok(Box::new(lock)),
        }
    }

    fn get(&self, key: String) -> BoxFuture<'_, io::Result<Option<Bytes>>> {
        self.at(&key, |path| match fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map(|content| Some(content.into())),
        })
    }

    fn put(&self, key: String, content: Bytes) -> BoxFuture<'_, io::Result<()>> {
        self.at(&key, move |path| {
            let missing: Vec<&Path> = path.ancestors().skip(1).take_while(|dir| !dir.is_dir()).collect();
            for dir in missing.into_iter().rev() {
                nbos_private::make_dir(dir)?;
                File::open(dir.join(".."))?.sync_all()?;
            }
            nbos_private::write(path, &content)
        })
    }

    fn list(&self, folder: &'static str) -> BoxFuture<'_, io::Result<Vec<String>>> {
        self.at(folder, move |path| {
            let mut keys = Vec::new();
            for name in names(path)? {
                match path.join(&name) {
                    dir if dir.is_dir() => keys.extend(names(&dir)?.iter().map(|it| format!("{folder}/{name}/{it}"))),
                    _ => keys.push(format!("{folder}/{name}")),
                }
            }
            Ok(keys)
        })
    }

    fn delete(&self, key: String) -> BoxFuture<'_, io::Result<()>> {
        self.at(&key, |path| fs::remove_file(path))
    }
}

/// The names in a directory; none if it is missing.
fn names(dir: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect(),
    }
}
