//! Files that come into a directory while a cell runs there. The cell may delete or rename one before its process has seen it.

use std::fs;
use std::path::{Path, PathBuf};

use nbos_objects::Chunks;

use crate::entry::is_missing;
use crate::files::{Files, blocking};
use crate::index::Known;
use crate::name::Name;
use crate::publish::{Published, Waits};
use crate::write_files::Placed;

/// As [`Files::publish`], together with the files that have come and gone during the session's cell.
pub async fn publish_after_cell(
    files: &Files,
    session: &str,
    folder: &Path,
    mut paths: Vec<PathBuf>,
    chunks: &Chunks,
    waits: &Waits,
) -> Published {
    let (here, of, at) = (files.clone(), session.to_owned(), folder.to_owned());
    let gone: Vec<PathBuf> = blocking(move || {
        here.wait_for_placing(&at);
        // A directory that was renamed or deleted tells nothing of its files.
        let arrived = here.0.workers.take_arrived(&of).into_iter();
        arrived.filter(|path| is_gone(path) && at.is_dir()).collect()
    })
    .await;
    paths.extend_from_slice(&gone);
    if paths.is_empty() {
        return Published::default();
    }
    let published = files.publish(folder, paths, chunks, waits).await;
    if published.again {
        gone.iter().for_each(|path| files.0.workers.arrive(path));
    }
    published
}

impl Files {
    /// Places one version of a file, once. A gateway's directory and a session's can hold the same file, and each is brought up to date
    /// by itself. The second of them would take back what a cell or a gateway has done since and has yet to publish.
    pub(crate) fn place_in_turn(&self, name: &Name, known: &Known, place: &dyn Fn() -> Placed) -> Placed {
        let _turn = self.0.had.turn(name);
        if self.0.had.version(name) >= known.version {
            return Placed::Here;
        }
        let placed = place();
        if matches!(placed, Placed::Here) {
            self.arrive(name.clone(), known.version, &known.entry);
        }
        placed
    }
}

pub(crate) fn is_gone(path: &Path) -> bool {
    fs::symlink_metadata(path).is_err_and(|error| is_missing(&error))
}
