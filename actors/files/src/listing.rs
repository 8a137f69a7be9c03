//! What the index has, by the paths of this host.

use std::path::{Path, PathBuf};

use crate::entry::Kind;
use crate::files::Files;

impl Files {
    /// What the index has below a directory.
    pub(crate) fn paths_below(&self, folder: &Path) -> Vec<PathBuf> {
        let index = self.0.index.mirror.read();
        let below = index.below(&self.name(folder));
        below.map(|(name, _)| self.path(name)).collect()
    }

    /// The names of the folders that the index has directly in a directory.
    pub fn folders_in(&self, folder: &Path) -> Vec<Vec<u8>> {
        let index = self.0.index.mirror.read();
        let below = index.below(&self.name(folder));
        let folders = below.filter(|(_, known)| known.entry.kind == Kind::Folder);
        let paths = folders.map(|(name, _)| self.path(name));
        let top = paths.filter(|path| path.parent() == Some(folder));
        top.filter_map(|path| Some(path.file_name()?.as_encoded_bytes().to_vec()))
            .collect()
    }

    /// Whether the index has a file that is not deleted.
    #[doc(hidden)]
    pub fn has(&self, path: &Path) -> bool {
        let (entry, _) = self.known(&self.name(path));
        entry.is_some_and(|entry| entry.kind != crate::entry::Kind::Gone)
    }

    /// Whether the index has a file.
    pub fn knows(&self, path: &Path) -> bool {
        self.0.index.mirror.read().get(&self.name(path)).is_some()
    }
}
