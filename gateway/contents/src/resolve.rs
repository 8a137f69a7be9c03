//! Where on the disk a client's path leads, and where it must not lead.

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nbos_isolation::internal::Grant;
use nbos_web::Error;
use tokio::sync::Semaphore;

use crate::checkpoints::{SIDECARS, Sidecar};
use crate::reserve::Reserve;
use crate::trust::Signer;
use crate::{ApiPath, Options};

/// The directory that a gateway serves.
#[derive(Debug)]
pub struct Contents {
    pub(crate) root: PathBuf,
    /// What no path leads to, also through links: the cluster's own state, with its secrets.
    pub(crate) closed: Vec<PathBuf>,
    /// Where it is one user's, that user's turns at the disk. No link leads out of such a home, and it has a trash of its own.
    pub(crate) home: Option<Semaphore>,
    /// The shared folders to which links may lead all the same.
    pub(crate) shared: Vec<Grant>,
    /// The last room on the disk, which all homes share.
    pub(crate) reserve: Option<Arc<Reserve>>,
    /// Largest file that is shown or taken in one piece, in bytes.
    pub(crate) max_bytes: u64,
    /// Whether deleted files go to the account's trash.
    pub(crate) trash: bool,
    /// Whether files whose names begin with a dot are served.
    pub(crate) allow_hidden: bool,
    pub(crate) signer: Signer,
}

impl Contents {
    pub(crate) fn new(options: &Options) -> Self {
        let root = options.root.as_deref().unwrap_or_else(|| Path::new("."));
        let root = std::path::absolute(root).unwrap_or_else(|_| root.to_path_buf());
        let real = real(&root);
        // Where people keep their notebooks beside the cluster's state, in one directory, only its parts are closed.
        let closed = options
            .closed
            .iter()
            .filter(|dir| !real.starts_with(dir))
            .cloned()
            .collect();
        Self {
            root,
            closed,
            home: None,
            shared: Vec::new(),
            reserve: None,
            max_bytes: options.max_bytes as u64,
            trash: options.trash,
            allow_hidden: options.allow_hidden,
            signer: Signer::new(&options.token),
        }
    }

    /// The file or directory of a path, whether it is there or not.
    pub(crate) fn place(&self, path: &ApiPath) -> Result<PathBuf, Error> {
        let place = path.below(&self.root);
        if self.is_closed(&place) {
            return Err(Error::NoSuchFile(path.to_string()));
        }
        Ok(place)
    }

    /// The same for reading, where hidden files are as good as missing.
    pub(crate) fn visible_place(&self, path: &ApiPath) -> Result<PathBuf, Error> {
        match self.hides(path) {
            true => Err(Error::NoSuchFile(path.to_string())),
            false => self.place(path),
        }
    }

    pub(crate) fn hides(&self, path: &ApiPath) -> bool {
        path.is_hidden() && (!self.allow_hidden || path.is_reserved())
    }

    /// `what` is the verb of the refused change.
    pub(crate) fn refuse_hidden(&self, what: &str, path: &ApiPath) -> Result<(), Error> {
        match self.hides(path) {
            true => Err(Error::BadRequest(format!("Cannot {what} file or directory '{path}'"))),
            false => Ok(()),
        }
    }

    /// The path of a place on the disk, if that is among these files.
    pub fn path_of(&self, place: &Path) -> Option<ApiPath> {
        let below = place
            .strip_prefix(&self.root)
            .or_else(|_| place.strip_prefix(real(&self.root)));
        ApiPath::parse(below.ok()?.to_str()?).ok()
    }

    /// The place of a path without links, whether it is there or not.
    pub fn real_place(&self, path: &ApiPath) -> PathBuf {
        real(&path.below(&self.root))
    }

    /// As [`Self::real_place`], but a link at the end of the path is not followed.
    pub fn real_entry(&self, path: &ApiPath) -> PathBuf {
        self.real_place(&path.parent()).join(path.name())
    }

    /// Whether a client can ask for a file or directory at this path.
    pub fn has(&self, path: &ApiPath) -> bool {
        self.visible_place(path).is_ok_and(|place| place.exists())
    }

    /// Where a kernel works that is started for a notebook: beside it. `None` for a path that is not one of these files, as clients have them
    /// that keep their files themselves.
    pub fn working_directory(&self, path: &ApiPath) -> Option<PathBuf> {
        let place = self.place(path).ok()?;
        let parent = || self.place(&path.parent()).ok();
        match fs::metadata(&place) {
            Ok(known) if known.is_dir() => Some(place),
            Ok(_) => parent(),
            // A console has a name in a directory, and no file.
            Err(_) => parent().filter(|parent| !path.parent().is_root() && parent.is_dir()),
        }
    }

    /// The file of a path, with what is kept of it beside it. A file of a shared folder has none, because it does not travel.
    pub(crate) fn traces(&self, path: &ApiPath) -> Vec<PathBuf> {
        if self.folder_of(&path.parent()).is_some() {
            return Vec::new();
        }
        let sidecars = SIDECARS.map(|sidecar| self.place_of(sidecar, path));
        self.place(path)
            .into_iter()
            .chain(sidecars.into_iter().flatten())
            .collect()
    }

    pub(crate) fn is_file(&self, path: &ApiPath) -> bool {
        self.place(path).is_ok_and(|place| place.is_file())
    }

    pub(crate) fn is_directory(&self, path: &ApiPath) -> bool {
        self.place(path).is_ok_and(|place| place.is_dir())
    }

    /// Bytes of a file; 0 for what is none.
    pub(crate) fn size(&self, path: &ApiPath) -> u64 {
        let known = self.place(path).ok().and_then(|place| fs::metadata(place).ok());
        known.filter(fs::Metadata::is_file).map_or(0, |known| known.len())
    }

    /// One of the gateway's small notes beside a notebook. A cell may have made it of any size.
    pub(crate) fn read_note(&self, sidecar: Sidecar, path: &ApiPath) -> Option<String> {
        let file = open(&self.place_of(sidecar, path).ok()?).ok()?;
        io::read_to_string(file.take(1 << 20)).ok()
    }

    /// Whether something that is closed is in a directory.
    pub(crate) fn closes_parts_of(&self, place: &Path) -> bool {
        let real = real(place);
        self.closed.iter().any(|dir| dir.starts_with(&real))
    }

    pub(crate) fn is_closed(&self, place: &Path) -> bool {
        let found = real(place);
        let leaves_home = self.home.is_some()
            && !found.starts_with(real(&self.root))
            && !self.shared.iter().any(|it| found.starts_with(&it.path));
        leaves_home || self.leaves_folder(place, &found) || self.closed.iter().any(|dir| found.starts_with(dir))
    }
}

/// The path without links, as far as it exists.
pub(crate) fn real(path: &Path) -> PathBuf {
    if let Ok(real) = fs::canonicalize(path) {
        return real;
    }
    // What a link leads to may be missing yet.
    let target = fs::read_link(path)
        .ok()
        .map(|target| path.with_file_name("").join(target));
    match (target, path.parent(), path.file_name()) {
        (Some(target), _, _) if target != path => real_parent(&target),
        (_, Some(parent), Some(name)) => real(parent).join(name),
        _ => path.to_path_buf(),
    }
}

fn real_parent(path: &Path) -> PathBuf {
    match (path.parent().map(fs::canonicalize), path.file_name()) {
        (Some(Ok(parent)), Some(name)) => parent.join(name),
        _ => path.to_path_buf(),
    }
}

/// Opens a file or directory that a cell may have replaced by a pipe, without waiting for a writer.
pub(crate) fn open(place: &Path) -> io::Result<fs::File> {
    fs::File::options()
        .read(true)
        .custom_flags(nix::libc::O_NONBLOCK)
        .open(place)
}

/// An error of the system at a path, in the words of the API.
pub(crate) fn failed(path: &ApiPath) -> impl Fn(io::Error) -> Error + '_ {
    move |error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => Error::NoSuchFile(path.to_string()),
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => Error::FileDenied(path.to_string()),
        io::ErrorKind::AlreadyExists => Error::FileExists(path.to_string()),
        io::ErrorKind::InvalidFilename => Error::BadRequest(format!("{path} cannot be the name of a file: {error}")),
        _ => Error::FileFailed {
            path: path.to_string(),
            source: error,
        },
    }
}
