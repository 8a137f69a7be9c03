//! Tags by which a notebook or folder is found again after another program has renamed it.
//!
//! A tag is an extended attribute, so it moves with its file and adds nothing to the user's folders. Some file systems have none.

use std::collections::VecDeque;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use futures_util::future::BoxFuture;
use nbos_protocol::internal::Specification;
use rustix::fs::{XattrFlags, fgetxattr, fsetxattr};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::resolve::open;
use crate::{ApiPath, Contents};

const ATTRIBUTE: &str = "user.nbos";

/// Bytes of a file's extended attributes on ext4.
const MAX_TAG: usize = 4_096;

/// A search reads so many names, which takes some tenths of a second.
const MOST_READ: usize = 200_000;

/// Every open page asks for the kernelspecs once a minute.
const MOST_READ_OFTEN: usize = 5_000;

/// The keeper of all that follows a renamed file. Handlers find it among the server's app data.
pub trait RenameListener: Send + Sync {
    /// A user's file or folder has the path `to` now.
    fn renamed<'a>(&'a self, user: &'a str, from: &'a ApiPath, to: &'a ApiPath) -> BoxFuture<'a, ()>;

    /// The path after which the packages of a user's directory are named, where that is not the directory itself.
    fn project_of<'a>(&'a self, user: &'a str, directory: &'a Path) -> BoxFuture<'a, Option<PathBuf>>;
}

/// The tag of a folder in which a kernel has worked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FolderTag {
    /// The folder's place when it was tagged, without links.
    pub place: PathBuf,
    /// The path after which its packages are named.
    pub project: PathBuf,
    /// `cp -a` copies tags too, and a copy is a project of its own.
    inode: u64,
}

impl Contents {
    pub fn folder_tag(&self, folder: &ApiPath) -> Option<FolderTag> {
        let tag: FolderTag = self.tag(folder)?;
        let is_usable = |path: &PathBuf| path.is_absolute() && !path.as_os_str().as_encoded_bytes().contains(&0);
        (Some(tag.inode) == self.inode(folder) && is_usable(&tag.place) && is_usable(&tag.project)).then_some(tag)
    }

    /// False if the folder is missing or takes no tag.
    pub fn tag_folder(&self, folder: &ApiPath, project: PathBuf) -> bool {
        let place = self.real_place(folder);
        let tag = self.inode(folder).map(|inode| FolderTag { place, project, inode });
        tag.is_some_and(|tag| self.set_tag(folder, &tag))
    }

    /// Tags a notebook with the id of its session. False if the notebook is missing.
    pub fn tag_notebook(&self, notebook: &ApiPath, session: &str) -> bool {
        self.set_tag(notebook, &session.to_owned());
        self.is_file(notebook)
    }

    /// The folder whose tag says that it was at this path, with this project.
    pub fn find_folder(&self, was: &ApiPath, project: &Path) -> Option<ApiPath> {
        let place = self.real_place(was);
        let is_meant = |tag: FolderTag| tag.place == place && tag.project == project;
        self.find(ApiPath::default(), MOST_READ, |path, kind| {
            kind.is_dir() && self.folder_tag(path).is_some_and(is_meant)
        })
    }

    /// The notebook that has the tag of this session.
    pub fn find_notebook(&self, session: &str) -> Option<ApiPath> {
        self.find(ApiPath::default(), MOST_READ, |path, kind| {
            kind.is_file() && path.is_notebook() && self.tag::<String>(path).is_some_and(|tag| tag == session)
        })
    }

    /// Whether one of the upper folders describes a Python environment, here or in a shared folder.
    #[doc(hidden)]
    pub fn has_project(&self) -> bool {
        let shared = self
            .shared
            .iter()
            .filter_map(|grant| ApiPath::parse(grant.in_home().to_str()?).ok());
        let is_meant = |path: &ApiPath, _| Specification::PROJECT_FILES.contains(&path.name());
        std::iter::once(ApiPath::default())
            .chain(shared)
            .any(|top| self.find(top, MOST_READ_OFTEN, is_meant).is_some())
    }

    /// Whether a folder may have packages: a kernel has worked in it, or it has content. New folders are renamed while they are empty.
    pub fn is_used_folder(&self, path: &ApiPath) -> bool {
        let entries = self.place(path).ok().and_then(|place| fs::read_dir(place).ok());
        entries.is_some_and(|mut entries| entries.next().is_some() || self.folder_tag(path).is_some())
    }

    /// Searches the upper folders first. Links and hidden folders, such as the trash, are left out.
    fn find(&self, top: ApiPath, most: usize, is_meant: impl Fn(&ApiPath, fs::FileType) -> bool) -> Option<ApiPath> {
        let (mut folders, mut read) = (VecDeque::from([top]), 0);
        while let Some(folder) = folders.pop_front().filter(|_| read < most) {
            let entries = self.place(&folder).ok().and_then(|place| fs::read_dir(place).ok());
            for entry in entries.into_iter().flatten().flatten().take(most - read) {
                read += 1;
                let (Ok(name), Ok(kind)) = (entry.file_name().into_string(), entry.file_type()) else {
                    continue;
                };
                let path = folder.join(&name);
                if path.is_hidden() {
                    continue;
                }
                if is_meant(&path, kind) {
                    return Some(path);
                }
                if kind.is_dir() {
                    folders.push_back(path);
                }
            }
        }
        None
    }

    fn inode(&self, folder: &ApiPath) -> Option<u64> {
        let known = fs::metadata(self.place(folder).ok()?).ok()?;
        known.is_dir().then(|| known.ino())
    }

    /// A file of a shared folder has no tag, because one user's tag would lead the sessions and packages of the others.
    fn open_own(&self, path: &ApiPath) -> Option<fs::File> {
        open(&self.place(path).ok()?)
            .ok()
            .filter(|file| self.folder_of_open(file).is_none())
    }

    fn tag<T: DeserializeOwned>(&self, path: &ApiPath) -> Option<T> {
        let (file, mut text) = (self.open_own(path)?, [0; MAX_TAG]);
        let length = fgetxattr(&file, ATTRIBUTE, &mut text[..]).ok()?;
        serde_json::from_slice(&text[..length]).ok()
    }

    /// Goes through the open file, because Landlock does not keep a change by path from following a link out of a home.
    fn set_tag<T: Serialize + DeserializeOwned + PartialEq>(&self, path: &ApiPath, tag: &T) -> bool {
        let write = || {
            let (file, text) = (self.open_own(path)?, serde_json::to_vec(tag).ok()?);
            fsetxattr(&file, ATTRIBUTE, &text, XattrFlags::empty()).ok()
        };
        self.tag::<T>(path).as_ref() == Some(tag) || write().is_some()
    }
}
