//! Renames, copies, deletions.

use std::fs::{self, DirBuilder};
use std::io;
use std::path::Path;

use nbos_isolation::internal::Right;
use nbos_web::Error;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};

use crate::checkpoints::{FOLDER, copy};
use crate::model::{Model, is_writable};
use crate::read::ReadOptions;
use crate::resolve::failed;
use crate::{ApiPath, Contents, names, trash};

/// Largest directory that is copied, as in jupyter_server: who waits for the answer would give up on a larger one.
const MAX_COPY: u64 = 500 * 1024 * 1024;

impl Contents {
    /// Gives a file or directory another path, which must be free.
    pub(crate) fn rename(&self, from: &ApiPath, to: &ApiPath) -> Result<Model, Error> {
        self.refuse_hidden("rename", from)?;
        self.refuse_hidden("rename", to)?;
        if from == to {
            return self.get(to, ReadOptions::default());
        }
        if from.is_root() || to.is_root() {
            return Err(Error::BadRequest("the root keeps its name".to_owned()));
        }
        if to.is_in(from) {
            return Err(Error::BadRequest(format!("{from} cannot be moved into itself")));
        }
        let (old, new) = (self.place(from)?, self.place(to)?);
        fs::symlink_metadata(&old).map_err(failed(from))?;
        self.refuse_state(from, &old)?;
        self.existing_directory(&to.parent())?;
        self.begin(&[(&from.parent(), Right::Write), (&to.parent(), Right::Write)])?;
        rename_to_free(self, &old, &new).map_err(failed(to))?;
        self.move_kept(from, Some(to))?;
        self.get(to, ReadOptions::default())
    }

    /// Copies a file or directory into a directory, under a name that is free there, or to a path that is free.
    pub(crate) fn copy(&self, from: &ApiPath, to: &ApiPath) -> Result<Model, Error> {
        self.refuse_hidden("copy", from)?;
        self.refuse_hidden("copy", to)?;
        self.begin(&[(from, Right::Read), (to, Right::Write)])?;
        let source = self.place(from)?;
        let known = fs::metadata(&source).map_err(failed(from))?;
        self.refuse_state(from, &source)?;
        let (directory, name) = match self.place(to)?.is_dir() {
            true => (to.clone(), None),
            // As in jupyter_server, a path that is not there is the new directory around a copied one, and the new name of a file.
            false if known.is_dir() => {
                fs::create_dir_all(self.place(to)?).map_err(failed(to))?;
                (to.clone(), None)
            }
            false => (to.parent(), Some(to.name().to_owned())),
        };
        let within = self.existing_directory(&directory)?;
        if !known.is_dir() && !known.is_file() {
            return Err(Error::BadRequest(format!("{from} is not a file that can be copied")));
        }
        let mut bytes = 0;
        if known.is_dir() {
            if fs::canonicalize(within)
                .and_then(|within| Ok(within.starts_with(fs::canonicalize(&source)?)))
                .map_err(failed(from))?
            {
                return Err(Error::BadRequest(format!("{from} cannot be copied into itself")));
            }
            bytes = size(&source).map_err(failed(from))?;
            if bytes > MAX_COPY {
                return Err(Error::BadRequest(format!(
                    "Can't copy folders larger than 500MB: {from}"
                )));
            }
        }
        let make = |place: &Path| match known.is_dir() {
            true => DirBuilder::new().create(place),
            false => fs::File::create_new(place).map(drop),
        };
        let path = match name {
            Some(name) => {
                let path = directory.join(&name);
                make(&self.place(&path)?).map_err(failed(&path))?;
                path
            }
            None => self.claim(&directory, names::of_copy(from.name()), make)?,
        };
        let target = self.place(&path)?;
        let copied = match known.is_dir() {
            true => self
                .claim_space(&path, &target, bytes)
                .and_then(|()| copy_tree(self, &source, &target).map_err(failed(&path))),
            false => self.copy_file(&path, &source, &target),
        };
        // Half a copy is of no use.
        copied.inspect_err(|_| drop(remove(&target)))?;
        self.get(&path, ReadOptions::default())
    }

    /// Deletes a file or directory, which can be found in the account's trash afterwards. Without a trash, only empty directories go.
    pub(crate) fn delete(&self, path: &ApiPath) -> Result<(), Error> {
        self.refuse_hidden("delete", path)?;
        if path.is_root() {
            return Err(Error::BadRequest("Can't delete root".to_owned()));
        }
        let place = self.place(path)?;
        let known = fs::symlink_metadata(&place).map_err(failed(path))?;
        if !known.is_symlink() && !is_writable(&place) {
            return Err(Error::FileDenied(path.to_string()));
        }
        self.refuse_state(path, &place)?;
        self.begin_change(&path.parent())?;
        if self.trash {
            let discarded = match self.folder_of(&path.parent()) {
                // The home may be on another disk, and the other writers may want the file back.
                Some(folder) => trash::discard_to(
                    &self.place(&ApiPath::parse(&format!("{}/.Trash", folder.in_home().display()))?)?,
                    &place,
                ),
                None if self.home.is_some() => trash::discard_to(&self.place(&ApiPath::parse(".Trash")?)?, &place),
                None => trash::discard(&place),
            };
            discarded.map_err(|error| Error::NotDiscarded {
                path: path.to_string(),
                source: error,
            })?;
        } else if known.is_dir() && !is_empty(&place).map_err(failed(path))? {
            return Err(Error::BadRequest(format!("Directory {path} not empty")));
        } else {
            remove(&place).map_err(failed(path))?;
        }
        self.move_kept(path, None)
    }

    /// The cluster runs on its state, and a copy of that would be open to all.
    fn refuse_state(&self, path: &ApiPath, place: &Path) -> Result<(), Error> {
        match self.closes_parts_of(place) {
            true => Err(Error::BadRequest(format!(
                "{path} contains the cluster's state, so it cannot be changed"
            ))),
            false => Ok(()),
        }
    }
}

/// Checkpoints of files that are gone do not count.
fn is_empty(directory: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(directory)? {
        if entry?.file_name() != FOLDER {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A link goes, and what it leads to stays.
fn remove(place: &Path) -> io::Result<()> {
    match fs::symlink_metadata(place)?.is_dir() {
        true => fs::remove_dir_all(place),
        false => fs::remove_file(place),
    }
}

/// Renames unless something has the new name, also when it gets it at this moment. Between disks it copies.
fn rename_to_free(contents: &Contents, old: &Path, new: &Path) -> io::Result<()> {
    match renameat2(AT_FDCWD, old, AT_FDCWD, new, RenameFlags::RENAME_NOREPLACE) {
        Ok(()) => Ok(()),
        // Some file systems cannot promise it, NFS for one.
        Err(Errno::EINVAL | Errno::ENOSYS) => match fs::symlink_metadata(new) {
            Ok(_) => Err(io::ErrorKind::AlreadyExists.into()),
            Err(_) => fs::rename(old, new),
        },
        Err(Errno::EXDEV) => {
            let copied = match fs::metadata(old)?.is_dir() {
                true => DirBuilder::new()
                    .create(new)
                    .and_then(|()| copy_tree(contents, old, new)),
                false => fs::File::create_new(new).and_then(|_| copy(old, new)),
            };
            copied.and_then(|()| remove(old))
        }
        Err(error) => Err(error.into()),
    }
}

/// Fills an empty directory. Links stay links.
fn copy_tree(contents: &Contents, from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (source, target, kind) = (entry.path(), to.join(entry.file_name()), entry.file_type()?);
        if kind.is_symlink() {
            std::os::unix::fs::symlink(fs::read_link(&source)?, &target)?;
        } else if kind.is_dir() {
            DirBuilder::new().create(&target)?;
            copy_tree(contents, &source, &target)?;
        } else if kind.is_file() {
            fs::copy(&source, &target)?;
        }
    }
    contents.set_mode(to, fs::metadata(from)?.permissions())
}

/// Bytes of all files in it.
fn size(directory: &Path) -> io::Result<u64> {
    let mut sum = 0;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let known = entry.metadata()?;
        sum += if known.is_dir() {
            size(&entry.path())?
        } else {
            known.len()
        };
    }
    Ok(sum)
}
