//! Puts what was written elsewhere into a directory of this host.
//!
//! Nothing outside of the directory is written: neither links nor mounts are followed. Nothing that the index does not know is lost: a file
//! that is here and that is none of the known versions stays when it is newer, and is kept beside the other when it is older.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, FileTimes, Metadata, OpenOptions, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use nbos_isolation::{Anchored, Links};
use nix::fcntl::{AT_FDCWD, OFlag, posix_fallocate};
use nix::sys::stat::{UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;

use crate::entry::{Entry, Kind, Piece, Stamp, is_missing, touched};
use crate::index::{KEPT, Known};
use crate::mark::PREFIX;
use crate::sqlite;
use crate::workers::Workers;

/// A link or a pipe may have taken the place of a file since it was looked at.
pub(crate) const PLAIN: OFlag = OFlag::O_NOFOLLOW.union(OFlag::O_NONBLOCK);

/// What became of a file.
#[derive(Debug)]
pub(crate) enum Placed {
    /// The directory has what the index says.
    Here,
    /// A cell that runs on this host is changing the file, and will tell of it.
    Changing,
    /// Why not.
    Lacking(String),
}

/// Writes below one directory.
pub(crate) struct Placer<'a> {
    root: &'a Path,
    links: Links,
    device: u64,
    workers: &'a Workers,
    content: &'a dyn Fn(&Piece) -> io::Result<Bytes>,
    /// Directories of the index: their modes do not keep its files out.
    folders: BTreeSet<PathBuf>,
    open_files: OnceCell<BTreeSet<u64>>,
}

impl<'a> Placer<'a> {
    pub(crate) fn new(
        root: &'a Path,
        links: Links,
        folders: BTreeSet<PathBuf>,
        workers: &'a Workers,
        content: &'a dyn Fn(&Piece) -> io::Result<Bytes>,
    ) -> io::Result<Self> {
        Ok(Self {
            root,
            links,
            device: fs::metadata(&links.existing(root)?)?.dev(),
            workers,
            content,
            folders,
            open_files: OnceCell::new(),
        })
    }

    /// Makes all of these paths what they were where they were written, and says what became of each. `in_turn` performs each step,
    /// or leaves it out.
    pub(crate) fn put_all(
        &self,
        mut wanted: Vec<(PathBuf, Known)>,
        in_turn: impl Fn(&Path, &dyn Fn() -> Placed) -> Placed,
    ) -> Vec<(PathBuf, Placed)> {
        // First what is gone, from the leaves; then directories, from the root, and what is in them.
        wanted.sort_by(|(one, _), (other, _)| one.cmp(other));
        let (mut gone, rest): (Vec<_>, Vec<_>) = wanted
            .into_iter()
            .partition(|(_, known)| known.entry.kind == Kind::Gone);
        gone.reverse();
        let (folders, files): (Vec<_>, Vec<_>) = rest
            .into_iter()
            .partition(|(_, known)| known.entry.kind == Kind::Folder);
        let mut placed: Vec<(PathBuf, Placed)> = Vec::new();
        for (path, known) in gone.iter().chain(&folders).chain(&files) {
            placed.push((path.clone(), in_turn(path, &|| self.put(path, known))));
        }
        for (path, placed) in placed.iter_mut().filter(|(_, placed)| matches!(placed, Placed::Here)) {
            let database = sqlite::database_of(path).unwrap_or(path);
            if let Err(error) = sqlite::outdate_index(database, self.links) {
                *placed = Placed::Lacking(format!("open connections cannot be told of the change: {error}"));
            }
        }
        // A directory's mode may forbid to write in it.
        for (path, known) in folders.iter().rev() {
            if fs::symlink_metadata(path).is_ok_and(|found| found.is_dir()) {
                // It may belong to another account.
                let _ = self.set_mode(path, known.entry.mode);
            }
        }
        placed
    }

    fn put(&self, path: &Path, known: &Known) -> Placed {
        let mut put = self.try_to_put(path, known);
        if put
            .as_ref()
            .is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
            && let Some(opened) = path.parent().and_then(|parent| self.open_folder(parent))
        {
            put = self.try_to_put(path, known);
            drop(opened);
        }
        match put {
            Ok(placed) => placed,
            Err(error) if known.entry.kind == Kind::Gone && is_missing(&error) => Placed::Here,
            Err(error) => Placed::Lacking(error.to_string()),
        }
    }

    fn try_to_put(&self, path: &Path, known: &Known) -> io::Result<Placed> {
        let entry = &known.entry;
        match entry.kind {
            Kind::Gone => return self.remove(path, known).map(|()| Placed::Here),
            Kind::Stays(_) => return Ok(Placed::Here),
            Kind::Folder | Kind::Link(_) | Kind::File(_) => {}
        }
        self.make_parents(path)?;
        let at = self.links.entry(path)?;
        let Some(found) = found_at(&at)? else {
            return self.replace(&at, None, known);
        };
        let is_here = match &entry.kind {
            Kind::Folder => found.is_dir(),
            Kind::Link(target) => found.is_symlink() && fs::read_link(&at)?.as_os_str().as_bytes() == target.as_slice(),
            _ => found.is_file() && entry.stamp.is_of(&found),
        };
        let is_ambiguous = is_here && known.is_ambiguous(Stamp::of(&found));
        if is_here && (!is_ambiguous || self.holds(&at, &found, entry.pieces())?) {
            if found.is_file() && found.permissions().mode() & 0o777 != entry.mode {
                self.set_mode(path, entry.mode)?;
            }
            if is_ambiguous && Stamp::of(&found) != entry.stamp {
                mark(&open_plain(&at)?, entry)?;
            }
            return Ok(Placed::Here);
        }
        if !found.is_dir() && !is_known(path, &found, known) && self.workers.may_have_written(path, touched(&found)) {
            return Ok(Placed::Changing);
        }
        self.replace(&at, Some(&found), known)
    }

    fn set_mode(&self, path: &Path, mode: u32) -> io::Result<()> {
        fs::set_permissions(&self.links.existing(path)?, Permissions::from_mode(mode))
    }

    /// Every directory on the way must be one, on the same disk.
    fn make_parents(&self, path: &Path) -> io::Result<()> {
        let below = path.strip_prefix(self.root).map_err(io::Error::other)?;
        let mut folder = self.root.to_owned();
        for step in below.parent().into_iter().flatten() {
            folder.push(step);
            let found = match found_at(&folder)? {
                Some(found) => found,
                None => {
                    DirBuilder::new().create(&self.links.entry(&folder)?)?;
                    fs::symlink_metadata(&folder)?
                }
            };
            if !found.is_dir() {
                return Err(io::Error::other("something else is in the place of its directory"));
            }
            if found.dev() != self.device {
                return Err(io::Error::other("another file system is mounted there"));
            }
        }
        Ok(())
    }

    fn remove(&self, path: &Path, known: &Known) -> io::Result<()> {
        let below = path.strip_prefix(self.root).map_err(io::Error::other)?;
        let mut folder = self.root.to_owned();
        for step in below.parent().into_iter().flatten() {
            folder.push(step);
            if !fs::symlink_metadata(&folder)?.is_dir() {
                return Ok(()); // a link leads elsewhere
            }
        }
        let is_index = sqlite::is_index(path);
        let path = &self.links.entry(path)?;
        let found = fs::symlink_metadata(path)?;
        if found.is_dir() {
            // Each host's Python makes this cache by itself, and it would keep a deleted directory alive.
            let _ = fs::remove_dir_all(path.join("__pycache__"));
            // It may hold what the index does not have.
            let _ = fs::remove_dir(path);
            return Ok(());
        }
        if !is_known(path, &found, known) || (is_index && self.is_open(&found)) {
            return Ok(());
        }
        if sqlite::database_of(path).is_some() && found.is_file() && self.is_open(&found) {
            // A connection would go on with a deleted log, and copy its old pages into the database when it is closed.
            let log = OpenOptions::new().write(true).custom_flags(PLAIN.bits()).open(path)?;
            return log.set_len(0);
        }
        fs::remove_file(path)
    }

    fn replace(&self, path: &Path, found: Option<&Metadata>, known: &Known) -> io::Result<Placed> {
        let entry = &known.entry;
        if entry.kind == Kind::Folder {
            make_room(path, found, known)?;
            return DirBuilder::new().mode(0o700).create(path).map(|()| Placed::Here);
        }
        if let (Kind::File(pieces), Some(found)) = (&entry.kind, found.filter(|found| found.is_file())) {
            if !is_known(path, found, known) && self.holds(path, found, pieces)? {
                return mark(&open_plain(path)?, entry).map(|()| Placed::Here);
            }
            // Variables that came from elsewhere have it open or mapped, and are to see the new content.
            if is_known(path, found, known) && self.is_open(found) {
                let file = OpenOptions::new().write(true).custom_flags(PLAIN.bits()).open(path)?;
                reserve(&file, found, entry.stamp.size)?;
                return self.write(&file, entry, pieces).map(|()| Placed::Here);
            }
        }
        let part = path.with_file_name(format!("{PREFIX}part-{}", uuid::Uuid::new_v4().simple()));
        let made = match &entry.kind {
            Kind::Link(target) => make_link(&part, target, entry),
            kind => {
                let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&part);
                let pieces = if let Kind::File(pieces) = kind {
                    pieces.as_slice()
                } else {
                    &[]
                };
                file.and_then(|file| self.write(&file, entry, pieces))
            }
        };
        let put = made.and_then(|()| {
            // A cell may have written the file during the copy.
            let facts = |found: &Metadata| (found.ino(), touched(found), Stamp::of(found));
            if found_at(path)?.as_ref().map(facts) != found.map(facts) {
                return Ok(Placed::Changing);
            }
            make_room(path, found, known)?;
            fs::rename(&part, path).map(|()| Placed::Here)
        });
        if !matches!(put, Ok(Placed::Here)) {
            let _ = fs::remove_file(&part);
        }
        put
    }

    /// All of a file. It is never shorter than it will be, for it may be mapped.
    fn write(&self, mut file: &File, entry: &Entry, pieces: &[Piece]) -> io::Result<()> {
        for piece in pieces {
            file.write_all(&(self.content)(piece)?)?;
        }
        file.set_len(entry.stamp.size)?;
        mark(file, entry)
    }

    /// Whether a file has this content already.
    fn holds(&self, path: &Path, found: &Metadata, pieces: &[Piece]) -> io::Result<bool> {
        if found.len() != pieces.iter().map(|piece| u64::from(piece.size)).sum::<u64>() {
            return Ok(false);
        }
        let mut file = open_plain(path)?;
        for piece in pieces {
            let mut there = vec![0; piece.size as usize];
            file.read_exact(&mut there)?;
            if (self.content)(piece)? != there {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn is_open(&self, found: &Metadata) -> bool {
        let open_files = self.open_files.get_or_init(|| self.workers.open_files());
        open_files.contains(&found.ino())
    }

    /// Lets this account write in a directory of the index for as long as the result lives.
    fn open_folder(&self, folder: &Path) -> Option<OpenFolder> {
        let mode = fs::symlink_metadata(folder).ok()?.permissions().mode() & 0o7777;
        if !self.folders.contains(folder) || mode & 0o300 == 0o300 {
            return None;
        }
        let path = self.links.existing(folder).ok()?;
        fs::set_permissions(&path, Permissions::from_mode(mode | 0o300)).ok()?;
        Some(OpenFolder { path, mode })
    }
}

struct OpenFolder {
    path: Anchored,
    mode: u32,
}

impl Drop for OpenFolder {
    fn drop(&mut self) {
        let _ = fs::set_permissions(&self.path, Permissions::from_mode(self.mode));
    }
}

pub(crate) fn open_plain(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).custom_flags(PLAIN.bits()).open(path)
}

fn found_at(path: &Path) -> io::Result<Option<Metadata>> {
    match fs::symlink_metadata(path) {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Whether nothing is lost with the file. Each connection to a database makes an empty log by itself.
fn is_known(path: &Path, found: &Metadata, known: &Known) -> bool {
    let is_empty_log = found.is_file() && found.len() == 0 && sqlite::database_of(path).is_some();
    let mut versions = known.before.iter().chain([&known.entry.stamp]);
    is_empty_log || versions.any(|version| version.is_of(found))
}

/// What is in the place of an entry may be replaced when this returns; or is away, where it could not be replaced.
fn make_room(path: &Path, found: Option<&Metadata>, known: &Known) -> io::Result<()> {
    let (Some(found), is_folder) = (found, known.entry.kind == Kind::Folder) else {
        return Ok(());
    };
    if found.is_dir() {
        return fs::remove_dir(path).or_else(|_| keep(path, true));
    }
    if is_known(path, found, known) {
        return if is_folder { fs::remove_file(path) } else { Ok(()) };
    }
    let changed = known.entry.stamp.changed;
    if changed > 0 && Stamp::of(found).changed > changed {
        return Err(io::Error::other(
            "this host has a newer file there that other hosts do not know",
        ));
    }
    keep(path, is_folder)
}

/// Gives what is at a path another name beside its own. A file stays until it is replaced, so that there always is one.
fn keep(path: &Path, moves: bool) -> io::Result<()> {
    let name = path.file_name().unwrap_or_default();
    let others = (1_u64..).map(|number| {
        let mut other = name.to_owned();
        other.push(format!("{KEPT}{number}"));
        path.with_file_name(other)
    });
    for other in others {
        if found_at(&other)?.is_some() {
            continue;
        }
        // Some file systems have no hard links.
        return match !moves && fs::hard_link(path, &other).is_ok() {
            true => Ok(()),
            false => fs::rename(path, other),
        };
    }
    Ok(())
}

/// A full disk is to say so before the file is half old and half new.
fn reserve(file: &File, found: &Metadata, size: u64) -> io::Result<()> {
    if size <= found.len() {
        return Ok(());
    }
    let length = i64::try_from(size).map_err(io::Error::other)?;
    posix_fallocate(file, 0, length).map_err(|error| {
        // As it was, its time included.
        let _ = file.set_len(found.len());
        if let Ok(modified) = found.modified() {
            let _ = file.set_modified(modified);
        }
        error.into()
    })
}

/// Mode and time.
fn mark(file: &File, entry: &Entry) -> io::Result<()> {
    file.set_permissions(Permissions::from_mode(entry.mode))?;
    let changed = Duration::from_nanos(entry.stamp.changed.unsigned_abs());
    let changed = match entry.stamp.changed < 0 {
        true => UNIX_EPOCH.checked_sub(changed),
        false => UNIX_EPOCH.checked_add(changed),
    };
    file.set_times(FileTimes::new().set_modified(changed.unwrap_or(UNIX_EPOCH)))
}

fn make_link(path: &Path, target: &[u8], entry: &Entry) -> io::Result<()> {
    symlink(std::ffi::OsStr::from_bytes(target), path)?;
    let changed = entry.stamp.changed;
    let time = TimeSpec::new(changed.div_euclid(1_000_000_000), changed.rem_euclid(1_000_000_000));
    utimensat(AT_FDCWD, path, &time, &time, UtimensatFlags::NoFollowSymlink)?;
    Ok(())
}
