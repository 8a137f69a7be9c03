//! Checkpoints: one earlier version of each file, where Jupyter keeps it.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::path::{Path, PathBuf};

use nbos_web::Error;
use serde::Serialize;

use crate::model::time;
use crate::resolve::failed;
use crate::{ApiPath, Contents};

/// Directory beside the files.
pub(crate) const FOLDER: &str = ".ipynb_checkpoints";

/// Jupyter keeps one a file, under this id.
const ID: &str = "checkpoint";

/// The files that are kept of `a/b.ipynb` in `a/.ipynb_checkpoints`: `b-checkpoint.ipynb`, `b-trusted` and `b-hashes`.
#[derive(Clone, Copy)]
pub(crate) enum Sidecar {
    Checkpoint,
    Signature,
    Hashes,
}

pub(crate) const SIDECARS: [Sidecar; 3] = [Sidecar::Checkpoint, Sidecar::Signature, Sidecar::Hashes];

#[derive(Debug, Serialize)]
pub(crate) struct Checkpoint {
    pub(crate) id: &'static str,
    pub(crate) last_modified: String,
}

impl Contents {
    pub(crate) fn checkpoints(&self, path: &ApiPath) -> Result<Vec<Checkpoint>, Error> {
        let known = fs::metadata(self.place_of(Sidecar::Checkpoint, path)?).ok();
        let known = known.filter(fs::Metadata::is_file);
        Ok(known.iter().map(describe).collect())
    }

    /// Keeps the file as it is, in place of an earlier checkpoint.
    pub(crate) fn create_checkpoint(&self, path: &ApiPath) -> Result<Checkpoint, Error> {
        self.begin_change(path)?;
        let (source, kept) = (self.existing_file(path)?, self.place_of(Sidecar::Checkpoint, path)?);
        match DirBuilder::new().create(kept.with_file_name("")) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            made => made.map_err(failed(path))?,
        }
        self.copy_file(path, &source, &kept)?;
        Ok(describe(&fs::metadata(kept).map_err(failed(path))?))
    }

    /// Puts the checkpoint in the file's place.
    pub(crate) fn restore_checkpoint(&self, path: &ApiPath, id: &str) -> Result<(), Error> {
        self.begin_change(path)?;
        let (kept, target) = (self.existing_checkpoint(path, id)?, self.place(path)?);
        self.copy_file(path, &kept, &target)
    }

    pub(crate) fn delete_checkpoint(&self, path: &ApiPath, id: &str) -> Result<(), Error> {
        self.begin_change(path)?;
        fs::remove_file(self.existing_checkpoint(path, id)?).map_err(failed(path))
    }

    /// Lets what is kept of a file go with it to its new name, or to none. That it stays behind harms nothing.
    pub(crate) fn move_kept(&self, from: &ApiPath, to: Option<&ApiPath>) -> Result<(), Error> {
        for sidecar in SIDECARS {
            let kept = self.place_of(sidecar, from)?;
            if !kept.is_file() {
                continue;
            }
            let moved = match to {
                None => fs::remove_file(&kept),
                Some(to) => {
                    let target = self.place_of(sidecar, to)?;
                    let made = fs::create_dir_all(target.with_file_name(""));
                    match made.and_then(|()| fs::rename(&kept, &target)) {
                        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                            copy(&kept, &target).and_then(|()| fs::remove_file(&kept))
                        }
                        moved => moved,
                    }
                }
            };
            if let Err(error) = moved {
                tracing::debug!(%error, "a checkpoint stays behind");
            }
        }
        Ok(())
    }

    pub(crate) fn copy_file(&self, path: &ApiPath, from: &Path, to: &Path) -> Result<(), Error> {
        self.claim_space(path, to, fs::metadata(from).map_err(failed(path))?.len())?;
        copy(from, to).map_err(failed(path))
    }

    pub(crate) fn existing_file(&self, path: &ApiPath) -> Result<PathBuf, Error> {
        let place = self.visible_place(path)?;
        match place.is_file() {
            true => Ok(place),
            false => Err(Error::NoSuchFile(path.to_string())),
        }
    }

    fn existing_checkpoint(&self, path: &ApiPath, id: &str) -> Result<PathBuf, Error> {
        let kept = self.place_of(Sidecar::Checkpoint, path)?;
        match id == ID && kept.is_file() {
            true => Ok(kept),
            false => Err(Error::NoSuchFile(format!("{path}@{id}"))),
        }
    }

    /// The place of something that is kept of a file.
    pub(crate) fn place_of(&self, sidecar: Sidecar, path: &ApiPath) -> Result<PathBuf, Error> {
        if self.hides(path) || path.is_root() {
            return Err(Error::NoSuchFile(path.to_string()));
        }
        let name = path.name();
        let notebook = name.strip_suffix(".ipynb").unwrap_or(name);
        let (stem, ending) = name.split_at(name.rfind('.').filter(|dot| *dot > 0).unwrap_or(name.len()));
        let name = match sidecar {
            Sidecar::Checkpoint => format!("{stem}-{ID}{ending}"),
            Sidecar::Signature => format!("{notebook}-trusted"),
            Sidecar::Hashes => format!("{notebook}-hashes"),
        };
        self.place(&path.parent().join(FOLDER).join(&name))
    }
}

fn describe(known: &fs::Metadata) -> Checkpoint {
    Checkpoint {
        id: ID,
        last_modified: known.modified().map(time).unwrap_or_default(),
    }
}

/// Of any size, whole or not at all.
pub(crate) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let mut source = File::open(from)?;
    nbos_notebook::replace_with(to, |target| io::copy(&mut source, target).map(drop))
}
