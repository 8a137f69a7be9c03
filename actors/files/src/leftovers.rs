//! Files that a cut cell has left on this host. Other hosts lack them or have older ones, and the next cell here is told so.
//!
//! They are not published, since they may be half written; and not removed, since they may be all that there is of hours of work.
//! While a cell runs, a note in the node's directory names its folder. A note that outlives its cell has the time at which that began.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use nbos_protocol::internal::ErrorCode;

use crate::entry::{Entry, Kind, Stamp, touched};
use crate::files::{Files, blocking};
use crate::publish::shown;

/// So many files are named.
const MOST_NAMED: usize = 12;

/// The notes of a node's running cells.
#[derive(Clone, Debug)]
pub struct CellNotes {
    dir: PathBuf,
}

impl CellNotes {
    /// The notes in this directory of a node.
    pub fn of_node(dir: &Path) -> Self {
        Self { dir: dir.join("cells") }
    }

    /// A cell of the session begins to work in a folder.
    pub fn begin(&self, session: &str, folder: &Path) {
        let write = || fs::write(self.dir.join(session), folder.as_os_str().as_bytes());
        // A full disk must not keep the cell from running.
        if let Err(error) = write().or_else(|_| fs::create_dir(&self.dir).and_then(|()| write())) {
            tracing::info!(%error, "running cell not noted");
        }
    }

    /// The cell has ended, and has told of all its files.
    pub fn end(&self, session: &str) {
        let _ = fs::remove_file(self.dir.join(session));
    }

    /// Takes the notes of cut cells in a folder away. Gives the time at which the first of them began.
    fn take(&self, folder: &Path, runs: impl Fn(&str) -> bool) -> Option<i64> {
        let notes = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let began = notes.filter_map(|note| {
            let is_here = fs::read(note.path()).is_ok_and(|noted| OsStr::from_bytes(&noted) == folder);
            if !is_here || runs(&note.file_name().to_string_lossy()) {
                return None;
            }
            let began = Stamp::of(&note.metadata().ok()?).changed;
            let _ = fs::remove_file(note.path());
            Some(began)
        });
        began.min()
    }
}

impl Files {
    /// The notice, for the user of a folder, of cells that were cut there, once. The folder has all that other hosts have.
    pub async fn leftovers(&self, folder: &Path, notes: CellNotes) -> Option<String> {
        let (here, at) = (self.clone(), folder.to_owned());
        let (mark, paths) = blocking(move || {
            let since = notes.take(&at, |session| here.0.workers.is_writing(session))?;
            let mut paths = here.with_contents(&at, std::slice::from_ref(&at));
            paths.retain(|path| here.is_left_over(path, since));
            Some((here.mark(&at).ok()?, paths))
        })
        .await?;
        if paths.is_empty() || self.is_shared(&mark).await {
            return None;
        }
        let named = paths.iter().take(MOST_NAMED);
        let mut named: Vec<String> = named.map(|path| format!("'{}'", shown(path, folder))).collect();
        named.extend((paths.len() > MOST_NAMED).then(|| format!("and {} more", paths.len() - MOST_NAMED)));
        Some(format!(
            "{}: a cell that was cut has left these files on host {} otherwise than other hosts have them, perhaps half written: {}. \
             Delete them, or `touch` those that all hosts are to have",
            ErrorCode::FileNotHere,
            self.host(),
            named.join(", ")
        ))
    }

    fn is_left_over(&self, path: &Path, since: i64) -> bool {
        let known = self.known(&self.name(path)).0.unwrap_or_default();
        match self.0.links.entry(path).and_then(|at| Entry::at(&at)) {
            Ok(Some(found)) if found.kind == Kind::Gone => known.has_content(),
            Ok(Some(found)) => {
                let is_same = known.stamp.is(found.stamp) && known.kind != Kind::Gone;
                let written = fs::symlink_metadata(path).map_or(found.stamp.changed, |found| touched(&found));
                let is_new = written >= since && !self.0.workers.may_have_written(path, written);
                found.has_content() && is_new && !is_same
            }
            Ok(None) | Err(_) => false,
        }
    }
}
