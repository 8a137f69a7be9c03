//! The mark by which hosts tell whether they see the same directory.
//!
//! Before the first file of a directory is made known, a hidden file with a random name is made there, and everything from there names it. A
//! host that finds this name in its own directory looks at the very directory in which the file was written: it writes nothing. The mark
//! stays, for a host may look weeks later. Its name is random, so that no host can have looked for it before it was made: network file
//! systems remember for a while that a name was missing. It holds its inode, which a copy of the directory does not have.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nbos_isolation::Links;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::name::{Name, Names};
use crate::write_files::open_plain;

/// Begins the names of files that nbos puts beside those of users.
pub(crate) const PREFIX: &str = ".nbos-";

const DIGITS: usize = 32;

/// Names among which a mark is looked for, while all projects of the host wait. A larger directory may get a second mark.
const MOST_READ: usize = 20_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Mark {
    folder: Name,
    name: String,
}

/// Whether this host sees the directory of a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sight {
    Elsewhere,
    /// In doubt, too: then nothing is written.
    Same,
    /// It has a copy of the directory, with the mark in it.
    Copied,
}

/// What this host knows of marks.
#[derive(Debug, Default)]
pub(crate) struct Marks {
    links: Links,
    own: Mutex<BTreeMap<PathBuf, String>>,
    /// Marks that were found here count for good, also when they are deleted.
    found: Mutex<BTreeSet<Mark>>,
}

impl Marks {
    pub(crate) fn new(links: Links) -> Self {
        Self {
            links,
            ..Self::default()
        }
    }

    /// The mark of a directory, which is there when this returns.
    pub(crate) fn of(&self, folder: &Path, names: &Names) -> io::Result<Mark> {
        let at = self.links.existing(folder)?;
        let mut own = self.own.lock();
        let name = match own.get(folder) {
            Some(name) => name.clone(),
            None => {
                let name = existing(&at)?.unwrap_or_else(|| format!("{PREFIX}{}", uuid::Uuid::new_v4().simple()));
                own.insert(folder.to_owned(), name.clone());
                name
            }
        };
        let place = at.join(&name);
        if fs::symlink_metadata(&place).is_err() {
            // After `git clean` and the like it is made again with the name that other hosts know.
            let made = OpenOptions::new().write(true).create_new(true).mode(0o444).open(place);
            let mut file = made?;
            let inode = file.metadata()?.ino();
            file.write_all(inode.to_string().as_bytes())?;
        }
        let folder = names.of(folder);
        Ok(Mark { folder, name })
    }

    pub(crate) fn see(&self, mark: &Mark, names: &Names) -> Sight {
        if !is_mark(&mark.name) {
            return Sight::Elsewhere;
        }
        let folder = names.path(&mark.folder);
        let is_own = self.own.lock().get(&folder).is_some_and(|own| *own == mark.name);
        if is_own || self.found.lock().contains(mark) {
            return Sight::Same;
        }
        let place = folder.join(&mark.name);
        match fs::symlink_metadata(&place) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Sight::Elsewhere,
            Ok(_) if !is_original(&place) => Sight::Copied,
            Ok(_) | Err(_) => {
                self.found.lock().insert(mark.clone());
                Sight::Same
            }
        }
    }
}

impl Mark {
    pub(crate) fn folder(&self) -> &Name {
        &self.folder
    }

    #[cfg(test)]
    pub(crate) fn named(name: &str) -> Self {
        Self {
            folder: Name::default(),
            name: name.to_owned(),
        }
    }
}

/// A mark that another process has made there.
fn existing(folder: &Path) -> io::Result<Option<String>> {
    let mut found: Vec<String> = Vec::new();
    for entry in fs::read_dir(folder)?.take(MOST_READ) {
        let entry = entry?;
        if let Ok(name) = entry.file_name().into_string()
            && is_mark(&name)
            && is_original(&entry.path())
        {
            found.push(name);
        }
    }
    found.sort_unstable();
    Ok(found.into_iter().next())
}

fn is_mark(name: &str) -> bool {
    name.strip_prefix(PREFIX)
        .is_some_and(|digits| digits.len() == DIGITS && digits.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

fn is_original(place: &Path) -> bool {
    let Ok(found) = fs::symlink_metadata(place) else {
        return false;
    };
    let content = || io::read_to_string(open_plain(place)?.take(DIGITS as u64));
    found.is_file() && content().is_ok_and(|inode| inode == found.ino().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_told_from_its_copy() {
        let dir = tempfile::tempdir().expect("a directory");
        let names = Names {
            projects: dir.path().join("projects"),
        };
        let (marks, others) = (Marks::default(), Marks::default());
        let mark = marks.of(dir.path(), &names).expect("it is made");
        assert_eq!(marks.see(&mark, &names), Sight::Same);
        assert_eq!(others.of(dir.path(), &names).expect("it is there"), mark);
        let there = dir.path().join(&mark.name);
        let copied = fs::read(&there).expect("it has its inode");
        fs::remove_file(&there).expect("it is deleted");
        // A process that has never seen it may be on another host.
        assert_eq!(Marks::default().see(&mark, &names), Sight::Elsewhere);
        assert_eq!(others.see(&mark, &names), Sight::Same);
        fs::write(dir.path().join("taken"), b"").expect("the inode is in use");
        fs::write(&there, [copied, b"0".to_vec()].concat()).expect("a copy");
        assert_eq!(Marks::default().see(&mark, &names), Sight::Copied);
    }
}
