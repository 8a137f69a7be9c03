//! Paths in directories that a user can change while the node works there.
//!
//! A check before a use proves nothing there: the user may put a link in the place of a directory in between. So the node opens the
//! directory without following links, and names it by its descriptor from then on.

use std::fs;
use std::io;
use std::ops::Deref;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;

use crate::protocol::Level;

/// What the node does with symbolic links in a path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Links {
    /// Users have the node's rights anyway.
    #[default]
    Followed,
    /// A link or a `..` anywhere in the path is an error.
    Refused,
}

/// A path that leads to the same place for as long as this value lives, in this process alone.
#[derive(Debug)]
pub struct Anchored {
    path: PathBuf,
    _held: Option<OwnedFd>,
}

impl Links {
    pub fn at(level: Level) -> Self {
        match level {
            Level::None => Self::Followed,
            Level::User | Level::Sandbox => Self::Refused,
        }
    }

    /// The file, socket or directory that is at this path now.
    pub fn existing(self, path: &Path) -> io::Result<Anchored> {
        if self == Self::Followed {
            return Ok(Anchored {
                path: path.to_owned(),
                _held: None,
            });
        }
        let elsewhere = || io::Error::new(io::ErrorKind::NotADirectory, "its path has a link or `..` in it");
        if path.components().any(|step| step == Component::ParentDir) {
            return Err(elsewhere());
        }
        match openat2(
            CWD,
            path,
            OFlags::PATH | OFlags::CLOEXEC,
            Mode::empty(),
            ResolveFlags::NO_SYMLINKS,
        ) {
            Ok(held) => Ok(Anchored {
                path: format!("/proc/self/fd/{}", held.as_raw_fd()).into(),
                _held: Some(held),
            }),
            Err(Errno::LOOP) => Err(elsewhere()),
            Err(error) => Err(error.into()),
        }
    }

    /// A name in an existing directory. The name itself may be missing or a link, which the caller must not follow.
    pub fn entry(self, path: &Path) -> io::Result<Anchored> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return self.existing(path);
        };
        let mut anchored = self.existing(parent)?;
        anchored.path.push(name);
        Ok(anchored)
    }

    /// Makes a directory where it is missing, and those above it.
    pub fn make_dir(self, path: &Path) -> io::Result<()> {
        let is_there = |dir: &Path| self.existing(dir).is_ok_and(|found| found.is_dir());
        let missing: Vec<&Path> = path.ancestors().take_while(|dir| !is_there(dir)).collect();
        for dir in missing.into_iter().rev() {
            match fs::create_dir(&self.entry(dir)?) {
                Err(error) if !is_there(dir) => return Err(error),
                Ok(()) | Err(_) => {}
            }
        }
        Ok(())
    }
}

impl Deref for Anchored {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.path
    }
}

/// For a reference alone: a function that took the value could drop it before it uses the path.
impl AsRef<Path> for &Anchored {
    fn as_ref(&self) -> &Path {
        &self.path
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_leads_nowhere_whenever_it_is_made() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().canonicalize().unwrap().join(name);
        for name in ["home/data", "other"] {
            Links::Refused.make_dir(&path(name)).unwrap();
        }
        let before = Links::Refused.entry(&path("home/data/file")).unwrap();
        fs::rename(path("home/data"), path("home/moved")).unwrap();
        std::os::unix::fs::symlink(path("other"), path("home/data")).unwrap();
        fs::write(&before, "").unwrap();
        assert!(path("home/moved/file").exists());
        for name in ["home/data/file", "home/../other/file"] {
            assert!(Links::Refused.entry(&path(name)).is_err(), "{name}");
            assert!(Links::Refused.make_dir(&path(name)).is_err(), "{name}");
        }
        assert!(Links::Refused.existing(&path("home/data")).is_err());
        assert_eq!(fs::read_dir(path("other")).unwrap().count(), 0);
        Links::Followed.make_dir(&path("home/data/new")).unwrap();
        assert!(path("other/new").is_dir());
    }
}
