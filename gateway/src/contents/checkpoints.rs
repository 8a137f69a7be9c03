//! Checkpoints: one earlier version of each file, where Jupyter keeps it.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::path::{Path, PathBuf};

use serde::Serialize;

use super::model::time;
use super::place::failed;
use super::{ApiPath, Contents};
use crate::error::Error;

/// Directory beside the files.
pub(super) const FOLDER: &str = ".ipynb_checkpoints";

/// Jupyter keeps one a file, under this id.
const ID: &str = "checkpoint";

#[derive(Debug, Serialize)]
pub(crate) struct Checkpoint {
    pub(crate) id: &'static str,
    pub(crate) last_modified: String,
}

impl Contents {
    pub(crate) fn checkpoints(&self, path: &ApiPath) -> Result<Vec<Checkpoint>, Error> {
        let known = fs::metadata(self.place_of_checkpoint(path)?).ok();
        let known = known.filter(fs::Metadata::is_file);
        Ok(known.iter().map(describe).collect())
    }

    /// Keeps the file as it is, in place of an earlier checkpoint.
    pub(crate) fn create_checkpoint(&self, path: &ApiPath) -> Result<Checkpoint, Error> {
        let (source, kept) = (self.existing_file(path)?, self.place_of_checkpoint(path)?);
        match DirBuilder::new().create(kept.with_file_name("")) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            made => made.map_err(failed(path))?,
        }
        self.copy_file(path, &source, &kept)?;
        Ok(describe(&fs::metadata(kept).map_err(failed(path))?))
    }

    /// Puts the checkpoint in the file's place.
    pub(crate) fn restore_checkpoint(&self, path: &ApiPath, id: &str) -> Result<(), Error> {
        let (kept, target) = (self.existing_checkpoint(path, id)?, self.place(path)?);
        self.copy_file(path, &kept, &target)
    }

    pub(crate) fn delete_checkpoint(&self, path: &ApiPath, id: &str) -> Result<(), Error> {
        fs::remove_file(self.existing_checkpoint(path, id)?).map_err(failed(path))
    }

    /// Lets what is kept of a file go with it to its new name, or to none. That it stays behind harms nothing.
    pub(super) fn move_kept(&self, from: &ApiPath, to: Option<&ApiPath>) -> Result<(), Error> {
        type Place = fn(&Contents, &ApiPath) -> Result<PathBuf, Error>;
        for place in [
            Self::place_of_checkpoint as Place,
            Self::place_of_signature,
            Self::place_of_hashes,
        ] {
            let kept = place(self, from)?;
            if !kept.is_file() {
                continue;
            }
            let moved = match to {
                None => fs::remove_file(&kept),
                Some(to) => {
                    let target = place(self, to)?;
                    let made = fs::create_dir_all(target.with_file_name(""));
                    made.and_then(|()| fs::rename(&kept, target))
                }
            };
            if let Err(error) = moved {
                tracing::debug!(%error, "a checkpoint stays behind");
            }
        }
        Ok(())
    }

    pub(super) fn copy_file(&self, path: &ApiPath, from: &Path, to: &Path) -> Result<(), Error> {
        self.claim_room(path, to, fs::metadata(from).map_err(failed(path))?.len())?;
        copy(from, to).map_err(failed(path))
    }

    pub(super) fn existing_file(&self, path: &ApiPath) -> Result<PathBuf, Error> {
        let place = self.place(path)?;
        match !path.is_hidden() && place.is_file() {
            true => Ok(place),
            false => Err(Error::NoSuchFile(path.to_string())),
        }
    }

    fn existing_checkpoint(&self, path: &ApiPath, id: &str) -> Result<PathBuf, Error> {
        let kept = self.place_of_checkpoint(path)?;
        match id == ID && kept.is_file() {
            true => Ok(kept),
            false => Err(Error::NoSuchFile(format!("{path}@{id}"))),
        }
    }

    /// `a/.ipynb_checkpoints/b-checkpoint.ipynb` for `a/b.ipynb`.
    pub(super) fn place_of_checkpoint(&self, path: &ApiPath) -> Result<PathBuf, Error> {
        let name = path.name();
        let (stem, ending) = name
            .rsplit_once('.')
            .map_or((name, ""), |(stem, _)| name.split_at(stem.len()));
        self.place_beside(path, &format!("{stem}-{ID}{ending}"))
    }

    /// What is kept of a file under this name.
    pub(super) fn place_beside(&self, path: &ApiPath, name: &str) -> Result<PathBuf, Error> {
        match path.is_hidden() || path.is_root() {
            true => Err(Error::NoSuchFile(path.to_string())),
            false => self.place(&path.parent().join(FOLDER).join(name)),
        }
    }
}

fn describe(known: &fs::Metadata) -> Checkpoint {
    Checkpoint {
        id: ID,
        last_modified: known.modified().map(time).unwrap_or_default(),
    }
}

/// Of any size, whole or not at all.
pub(super) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let mut source = File::open(from)?;
    nbos_notebook::replace_with(to, |target| io::copy(&mut source, target).map(drop))
}
