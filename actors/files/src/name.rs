//! Paths that mean the same file on every host.

use std::ffi::OsStr;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// A file or directory, whatever host it is on: its path, from the root or from the directory of [`Names`].
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Name(Vec<u8>);

impl Name {
    /// The names of all that is below this directory.
    pub(crate) fn below(&self) -> Range<Self> {
        let stem = self.0.strip_suffix(b"/").unwrap_or(&self.0);
        // '0' comes after '/'.
        Self([stem, b"/"].concat())..Self([stem, b"0"].concat())
    }

    /// The name as a path, for its parts. It need not lead to the file.
    pub(crate) fn as_path(&self) -> &Path {
        Path::new(OsStr::from_bytes(&self.0))
    }

    /// The name under which the index keeps the last copy of a file that stays. No path has a zero byte.
    pub(crate) fn of_last_copy(&self) -> Self {
        Self([b"\0copies/", self.0.as_slice()].concat())
    }

    /// The name that a file below `from` has below `to`.
    pub(crate) fn moved(&self, from: &Self, to: &Self) -> Self {
        Self([&to.0, &self.0[from.0.len()..]].concat())
    }

    /// The name with something behind it.
    pub(crate) fn with(&self, ending: &str) -> Self {
        Self([self.0.as_slice(), ending.as_bytes()].concat())
    }
}

/// How this host reads names.
#[derive(Clone, Debug)]
pub(crate) struct Names {
    /// Sessions that were given no directory have one below this one, which may be elsewhere on each host.
    pub(crate) projects: PathBuf,
}

impl Names {
    pub(crate) fn of(&self, path: &Path) -> Name {
        let path = path.strip_prefix(&self.projects).unwrap_or(path);
        Name(path.as_os_str().as_bytes().to_vec())
    }

    pub(crate) fn path(&self, name: &Name) -> PathBuf {
        // A path from the root replaces the directory.
        self.projects.join(name.as_path())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_leads_to_the_same_file_on_each_host() {
        let names = |projects: &str| Names {
            projects: PathBuf::from(projects),
        };
        let (here, there) = (names("/here/projects"), names("/there/projects"));
        for (path, elsewhere) in [
            ("/home/work/a", "/home/work/a"),
            ("/here/projects/7f/a", "/there/projects/7f/a"),
        ] {
            assert_eq!(there.path(&here.of(Path::new(path))), Path::new(elsewhere));
        }
        let name = |path: &str| here.of(Path::new(path));
        assert!(name("/w").below().contains(&name("/w/a/b")) && name("/").below().contains(&name("/w")));
        assert!(!name("/w").below().contains(&name("/w.a")) && !name("/w").below().contains(&name("/w")));
    }
}
