//! Finds the notebooks and folders of sessions that another program has renamed, such as `mv` in a cell.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use nbos_contents::{ApiPath, Contents};

use super::projects::Projects;

/// Whether each path was there at the last look. A path that has gone is searched for once.
#[derive(Clone, Default)]
pub(super) struct Seen {
    paths: BTreeMap<String, bool>,
}

/// One look at a user's files. Its methods wait for the disk.
pub(super) struct Look<'a> {
    contents: &'a Contents,
    before: &'a Seen,
    pub(super) now: Seen,
    /// A disk with copies may still have a file under the name that it had before a rename at another gateway.
    has_copies: bool,
}

impl Seen {
    pub(super) fn note(&mut self, path: &ApiPath, is_there: bool) {
        self.paths.insert(path.to_string(), is_there);
    }

    pub(super) fn extend(&mut self, other: Self) {
        self.paths.extend(other.paths);
    }
}

impl<'a> Look<'a> {
    pub(super) fn new(contents: &'a Contents, before: &'a Seen, has_copies: bool) -> Self {
        let now = Seen::default();
        Self {
            contents,
            before,
            now,
            has_copies,
        }
    }

    /// The new paths of those directories of kernels that were renamed.
    pub(super) fn folders(&mut self, directories: &BTreeSet<PathBuf>, projects: &Projects<'_>) -> Vec<ApiPath> {
        let (contents, mut found) = (self.contents, Vec::new());
        let folders = directories.iter().filter_map(|directory| contents.path_of(directory));
        for folder in folders.filter(|folder| !folder.is_root()) {
            let place = contents.real_place(&folder);
            let project = projects.of(&place);
            let tag = contents.folder_tag(&folder);
            // A new folder may have taken the name already.
            let is_due = match contents.has(&folder) {
                true => self.before.paths.get(folder.as_str()) == Some(&true),
                false => self.is_due(&folder),
            };
            let is_lost = is_due && tag.as_ref().is_none_or(|tag| tag.place != place);
            let elsewhere = is_lost.then(|| contents.find_folder(&folder, &project)).flatten();
            // The tag of a folder that has come from elsewhere stays until its own rename is recorded.
            let is_own = tag.is_none_or(|tag| tag.project == project);
            let is_tagged = elsewhere.is_none() && is_own && contents.tag_folder(&folder, project);
            self.now.note(&folder, is_tagged);
            found.extend(elsewhere);
        }
        found
    }

    /// The old and the new paths of those notebooks that were renamed. Each notebook comes with the id of its session.
    pub(super) fn notebooks(&mut self, notebooks: Vec<(String, ApiPath)>) -> Vec<(ApiPath, ApiPath)> {
        let mut found = Vec::new();
        for (session, notebook) in notebooks {
            // A cell that runs beside a copy would take a new tag for a change, and send the copy to other hosts.
            let is_there = match self.has_copies {
                true => self.contents.has(&notebook),
                false => self.contents.tag_notebook(&notebook, &session),
            };
            self.now.note(&notebook, is_there);
            if !is_there && self.is_due(&notebook) {
                found.extend(self.contents.find_notebook(&session).map(|to| (notebook, to)));
            }
        }
        found
    }

    fn is_due(&self, missing: &ApiPath) -> bool {
        self.before
            .paths
            .get(missing.as_str())
            .copied()
            .unwrap_or(!self.has_copies)
    }
}
