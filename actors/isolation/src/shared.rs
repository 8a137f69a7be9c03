//! Folders that groups of users share: the tables `[shared.NAME]`.
//!
//! A home has only a link to each, so nothing that walks or copies a home enters one. The link gives no right: mounts decide what a process
//! finds behind it, and Landlock decides that for the gateway.

use std::collections::BTreeMap;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use nbos_protocol::internal::{ADMIN, ErrorCode};
use nbos_protocol::users::Person;
use serde::Deserialize;

use crate::{Access, Links};

/// The directory of a home that has the links.
const LINKS: &str = "shared";

/// A folder that appears as `shared/NAME` in the homes of its users.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SharedFolder {
    /// The directory's absolute path. All hosts and gateways must have it, because nbos never copies it.
    pub path: PathBuf,
    /// The groups that may read it. `"*"` means all users. Default: `[]`.
    #[serde(default)]
    pub read: Vec<String>,
    /// The groups that may read and change it. `"*"` means all users. Default: `[]`.
    #[serde(default)]
    pub write: Vec<String>,
}

/// A node's shared folders. Cheap to clone.
#[derive(Clone)]
pub struct SharedFolders {
    by_name: Arc<BTreeMap<String, SharedFolder>>,
    /// The admin's kernels elsewhere have their folder as their home. In a shared folder, its writers would choose their packages.
    pub admins_home: PathBuf,
    groups_of: GroupsOf,
}

type GroupsOf = Arc<dyn Fn(&Person) -> Vec<String> + Send + Sync>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Right {
    None,
    Read,
    Write,
}

/// One person's right to one folder.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Grant {
    pub path: PathBuf,
    pub right: Right,
    name: String,
    has_writers: bool,
}

impl SharedFolder {
    pub const EVERYONE: &str = "*";

    /// Checks a folder that isolated users write to. Their files belong to the node's account, and they choose the modes, set-user-id
    /// included. So no other account may reach the folder, whatever mode they give to the folder itself.
    pub fn check_for_writers(path: &Path) -> io::Result<()> {
        if fs::metadata(path.join("."))?.uid() != nix::unistd::geteuid().as_raw() {
            return Err(io::Error::other("it must belong to the node's account"));
        }
        let is_closed = |above: &Path| fs::metadata(above).is_ok_and(|found| found.mode() & 0o011 == 0);
        match path.canonicalize()?.ancestors().skip(1).any(is_closed) {
            true => Ok(()),
            false => Err(io::Error::other(
                "the directory above it must be closed to other accounts (mode 700)",
            )),
        }
    }
}

impl SharedFolders {
    /// The paths have no links. `groups_of` gives the groups that a person is in at that moment.
    pub fn new(
        by_name: BTreeMap<String, SharedFolder>,
        admins_home: PathBuf,
        groups_of: impl Fn(&Person) -> Vec<String> + Send + Sync + 'static,
    ) -> Self {
        Self {
            by_name: Arc::new(by_name),
            admins_home,
            groups_of: Arc::new(groups_of),
        }
    }

    /// The person's right to each folder, also where that is none.
    pub fn grants(&self, person: &Person) -> Vec<Grant> {
        if self.by_name.is_empty() {
            return Vec::new();
        }
        let groups = (self.groups_of)(person);
        let is_admin = person.name == ADMIN;
        let is_in = |listed: &[String]| {
            listed
                .iter()
                .any(|it| is_admin || it == SharedFolder::EVERYONE || groups.contains(it))
        };
        let grant = |(name, folder): (&String, &SharedFolder)| Grant {
            path: folder.path.clone(),
            right: match (is_in(&folder.write), is_admin || is_in(&folder.read)) {
                (true, _) => Right::Write,
                (false, true) => Right::Read,
                (false, false) => Right::None,
            },
            name: name.clone(),
            has_writers: !folder.write.is_empty(),
        };
        self.by_name.iter().map(grant).collect()
    }

    /// The shared folder in which a place without links is.
    pub fn around(&self, place: &Path) -> Option<&Path> {
        self.by_name
            .values()
            .map(|folder| folder.path.as_path())
            .find(|path| place.starts_with(path))
    }
}

impl Default for SharedFolders {
    fn default() -> Self {
        Self::new(BTreeMap::new(), PathBuf::new(), |_| Vec::new())
    }
}

impl Grant {
    /// The path of the folder's link, counted from a home.
    pub fn in_home(&self) -> PathBuf {
        Path::new(LINKS).join(&self.name)
    }

    /// Puts the folder's link into a home. A file or directory of the user's that has its name stays.
    pub fn link(&self, home: &Path, links: Links) {
        let (dir, path) = (home.join(LINKS), home.join(self.in_home()));
        if self.right == Right::None || fs::read_link(&path).is_ok_and(|target| target == self.path) {
            return;
        }
        let made = links.make_dir(&dir).and_then(|()| links.entry(&path)).and_then(|link| {
            // The admin has moved the folder.
            if fs::read_link(&link).is_ok_and(|target| target != self.path) {
                fs::remove_file(&link)?;
            }
            symlink(&self.path, &link)
        });
        if let Err(error) = made {
            tracing::debug!(%error, path = %path.display(), "shared folder not linked");
        }
    }

    /// The folder as an isolated process gets it. A folder that cannot be mounted is hidden, so that it keeps no kernel from starting.
    pub fn access(&self) -> Access {
        let usable = match (self.right, self.has_writers) {
            (Right::None, _) => Ok(Access::Hidden),
            // This mount needs no idmap, so it also works on NFS.
            (_, false) => fs::metadata(self.path.join(".")).map(|_| Access::Read),
            (Right::Read, true) => SharedFolder::check_for_writers(&self.path).map(|()| Access::ReadAsNode),
            (Right::Write, true) => SharedFolder::check_for_writers(&self.path).map(|()| Access::Own),
        };
        usable.unwrap_or_else(|error| {
            tracing::warn!(code = %ErrorCode::SharedFolderUnusable, folder = self.name, %error, "shared folder left out");
            Access::Hidden
        })
    }
}
