//! The projects of renamed folders. Pure.
//!
//! Hosts name a folder's packages after a path, its *project*. That is the folder's own path until the folder, or one above it, is
//! renamed. From then on a document of the control state names the project, for the folder and all folders below it.

use std::path::{Path, PathBuf};

use nbos_contents::Homes;
use nbos_control::internal::ControlCommand;
use nbos_control::{ControlState, Documents};

/// All paths are without links.
pub(super) struct Projects<'a> {
    pub(super) state: &'a ControlState,
    pub(super) homes: &'a Homes,
}

impl Projects<'_> {
    pub(super) fn of(&self, folder: &Path) -> PathBuf {
        let named = folder.ancestors().find_map(|above| {
            let project = &self.state.documents.get(&self.name(above))?.text;
            moved(folder, above, Path::new(&**project))
        });
        named.unwrap_or_else(|| folder.to_owned())
    }

    /// The changes with which a folder takes its projects along. A new folder at the old path is a new project.
    pub(super) fn rename(&self, from: &Path, to: &Path, at_us: u64) -> Vec<ControlCommand> {
        let stale = self.below(to).into_iter().chain(self.below(from));
        let stale = stale.map(|folder| ControlCommand::DeleteDocument {
            name: self.name(&folder),
        });
        let inner = self.below(from).into_iter().chain([from.to_owned()]);
        let inner = inner.filter_map(|folder| Some(self.set(&moved(&folder, from, to)?, &self.of(&folder), at_us)));
        let fresh = PathBuf::from(format!("/{at_us}{}", from.display()));
        stale.chain(inner).chain([self.set(from, &fresh, at_us)]).collect()
    }

    pub(super) fn set(&self, folder: &Path, project: &Path, at_us: u64) -> ControlCommand {
        ControlCommand::PutDocument {
            name: self.name(folder),
            text: project.to_string_lossy().into(),
            at_us,
        }
    }

    /// The folders below one that have documents of their own.
    fn below(&self, folder: &Path) -> Vec<PathBuf> {
        let name = self.name(folder);
        self.state
            .documents
            .shelf(&name)
            .map(|(rest, _)| folder.join(rest))
            .collect()
    }

    /// Each user has a shelf, so that one user's renames cannot push out another's.
    fn name(&self, folder: &Path) -> String {
        let shelf = Documents::shelf_of(self.homes.owner_of(folder), "projects");
        format!("{shelf}{}", folder.display())
    }
}

/// The place of a file after `from` has become `to`. None for a file that is neither `from` nor in it.
pub(super) fn moved(place: &Path, from: &Path, to: &Path) -> Option<PathBuf> {
    Some(to.iter().chain(place.strip_prefix(from).ok()?).collect())
}
