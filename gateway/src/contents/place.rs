//! Where on the disk a client's path leads, and where it must not lead.

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::Semaphore;

use super::ApiPath;
use super::reserve::Reserve;
use super::trust::Signer;
use crate::error::Error;
use crate::options::Options;

/// The directory that a gateway serves.
#[derive(Debug)]
pub(crate) struct Contents {
    pub(super) root: PathBuf,
    /// What no path leads to, also through links: the cluster's own state, with its secrets.
    pub(super) closed: Vec<PathBuf>,
    /// Where it is one user's, that user's turns at the disk. No link leads out of such a home, and it has a trash of its own.
    pub(super) home: Option<Semaphore>,
    /// The last room on the disk, which all homes share.
    pub(super) reserve: Option<Arc<Reserve>>,
    /// Largest file that is shown or taken in one piece, in bytes.
    pub(super) max_bytes: u64,
    /// Whether deleted files go to the account's trash.
    pub(super) trash: bool,
    pub(super) signer: Signer,
}

impl Contents {
    /// `closed` are paths without links.
    pub(crate) fn new(options: &Options, token: &str, closed: &[PathBuf]) -> Self {
        let root = options.notebooks.as_deref().unwrap_or_else(|| Path::new("."));
        let root = std::path::absolute(root).unwrap_or_else(|_| root.to_path_buf());
        let real = real(&root);
        // Where people keep their notebooks beside the cluster's state, in one directory, only its parts are closed.
        let closed = closed.iter().filter(|dir| !real.starts_with(dir)).cloned().collect();
        Self {
            root,
            closed,
            home: None,
            reserve: None,
            max_bytes: options.max_contents_bytes as u64,
            trash: options.trash,
            signer: Signer::new(token),
        }
    }

    /// The file or directory of a path, whether it is there or not.
    pub(super) fn place(&self, path: &ApiPath) -> Result<PathBuf, Error> {
        let place = path.below(&self.root);
        if self.is_closed(&place) {
            return Err(Error::NoSuchFile(path.to_string()));
        }
        Ok(place)
    }

    /// Where a kernel works that is started for a notebook: beside it. `None` for a path that is not one of these files, as clients have them
    /// that keep their files themselves.
    pub(crate) fn working_directory(&self, path: &ApiPath) -> Option<PathBuf> {
        let place = self.place(path).ok()?;
        let parent = || self.place(&path.parent()).ok();
        match fs::metadata(&place) {
            Ok(known) if known.is_dir() => Some(place),
            Ok(_) => parent(),
            // A console has a name in a directory, and no file.
            Err(_) => parent().filter(|parent| !path.parent().is_root() && parent.is_dir()),
        }
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// The file of a path, with what is kept of it beside it.
    pub(crate) fn traces(&self, path: &ApiPath) -> Vec<PathBuf> {
        let places = [
            self.place(path),
            self.place_of_checkpoint(path),
            self.place_of_signature(path),
            self.place_of_hashes(path),
        ];
        places.into_iter().flatten().collect()
    }

    pub(crate) fn is_file(&self, path: &ApiPath) -> bool {
        self.place(path).is_ok_and(|place| place.is_file())
    }

    /// Bytes of a file; 0 for what is none.
    pub(crate) fn size(&self, path: &ApiPath) -> u64 {
        let known = self.place(path).ok().and_then(|place| fs::metadata(place).ok());
        known.filter(fs::Metadata::is_file).map_or(0, |known| known.len())
    }

    /// Whether something that is closed is in a directory.
    pub(super) fn closes_parts_of(&self, place: &Path) -> bool {
        let real = real(place);
        self.closed.iter().any(|dir| dir.starts_with(&real))
    }

    fn is_closed(&self, place: &Path) -> bool {
        let found = real(place);
        let leaves_home = self.home.is_some() && !found.starts_with(real(&self.root));
        leaves_home || self.closed.iter().any(|dir| found.starts_with(dir))
    }
}

/// The path without links, as far as it exists.
pub(super) fn real(path: &Path) -> PathBuf {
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
pub(super) fn open(place: &Path) -> io::Result<fs::File> {
    fs::File::options()
        .read(true)
        .custom_flags(nix::libc::O_NONBLOCK)
        .open(place)
}

/// One of the gateway's small notes beside a notebook. A cell may have made it of any size.
pub(super) fn read_note(place: PathBuf) -> io::Result<String> {
    io::read_to_string(open(&place)?.take(1 << 20))
}

/// Through the open file: Landlock does not keep a change of modes by path from following a link out of a home.
pub(super) fn set_mode(place: &Path, mode: fs::Permissions) -> io::Result<()> {
    open(place)?.set_permissions(mode)
}

/// An error of the system at a path, in the words of the API.
pub(super) fn failed(path: &ApiPath) -> impl Fn(io::Error) -> Error + '_ {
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
