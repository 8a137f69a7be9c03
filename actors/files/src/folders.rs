//! Reads a node's directories for a backup, and writes them back. Every method waits for the disk.
//!
//! Users' cells can change these directories meanwhile, so no path follows a link. A restore never replaces what is there.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, DirBuilder, Metadata, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt, PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use nbos_isolation::Links;
use nbos_objects::BlobId;
use nbos_protocol::backup::{File, Kind, NO_BACKUP, PIECE};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};

use crate::entry::{Stamp, is_missing};
use crate::mark::PREFIX;
use crate::write_files::{PLAIN, open_plain};

const ENCODED: &AsciiSet = &CONTROLS.add(b'%');

/// Python makes the first again, and only root can read the second.
const LEFT_OUT: [&str; 2] = ["__pycache__", "lost+found"];

/// Directories by the names with which paths in a backup begin.
#[derive(Clone, Debug)]
pub struct Folders {
    roots: BTreeMap<&'static str, PathBuf>,
    closed: Vec<PathBuf>,
}

impl Folders {
    /// No path leads into `closed`, unless its root is in there.
    pub fn new(roots: impl IntoIterator<Item = (&'static str, PathBuf)>, closed: Vec<PathBuf>) -> Self {
        let roots = roots.into_iter().collect();
        Self { roots, closed }
    }

    pub fn roots(&self) -> &BTreeMap<&'static str, PathBuf> {
        &self.roots
    }

    /// The content of a folder, without sockets, pipes and devices.
    pub fn list(&self, folder: &str) -> io::Result<Vec<File>> {
        let dir = Links::Refused.existing(&self.place(folder)?)?;
        let mut files = Vec::new();
        for entry in fs::read_dir(&dir)? {
            let name = entry?.file_name();
            let (place, name) = (dir.join(&name), encode(name));
            let path = format!("{folder}/{name}");
            let is_left_out = name.starts_with(PREFIX) || LEFT_OUT.contains(&&*name) || self.place(&path).is_err();
            let file = fs::symlink_metadata(&place).and_then(|found| describe(path, &place, &found));
            match file {
                Ok(Some(file)) if file.kind == Kind::Folder && place.join(NO_BACKUP).exists() => {}
                Ok(file) => files.extend(file.filter(|_| !is_left_out)),
                Err(error) if is_left_out || is_missing(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(files)
    }

    /// A piece of a file, and the file as it is after the reading. A short piece is the last one.
    pub fn read(&self, path: &str, at: u64) -> io::Result<(File, Vec<u8>)> {
        let place = Links::Refused.entry(&self.place(path)?)?;
        let (mut opened, mut piece) = (open_plain(&place)?, Vec::new());
        opened.seek(SeekFrom::Start(at))?;
        (&opened).take(PIECE as u64).read_to_end(&mut piece)?;
        let file = describe(path.to_owned(), &place, &opened.metadata()?)?;
        Ok((file.ok_or(ErrorKind::NotFound)?, piece))
    }

    /// Writes a piece of a file. The file gets its name with its last piece. False when something else has that name, which then stays.
    pub fn write(&self, file: &File, at: u64, piece: &[u8]) -> io::Result<bool> {
        let place = self.place(&file.path)?;
        Links::Refused.make_dir(place.parent().unwrap_or(&place))?;
        let place = Links::Refused.entry(&place)?;
        match fs::symlink_metadata(&place) {
            Ok(found) => return Ok(is_same(file, &place, &found)),
            Err(error) if is_missing(&error) => {}
            Err(error) => return Err(error),
        }
        match &file.kind {
            // The folder's files have yet to be written.
            Kind::Folder => DirBuilder::new().mode(file.mode & 0o777 | 0o700).create(&place)?,
            Kind::Link(target) => symlink(decode(target), &place)?,
            Kind::File => {
                let part = place.with_file_name(format!("{PREFIX}part-{}", BlobId::of(file.path.as_bytes())));
                let mut options = OpenOptions::new();
                options.write(true).create(at == 0).truncate(at == 0);
                let opened = options.mode(0o600).custom_flags(PLAIN.bits()).open(&part)?;
                if opened.metadata()?.len() < at {
                    return Err(io::Error::other("an earlier piece of it is missing"));
                }
                opened.write_all_at(piece, at)?;
                if at + piece.len() as u64 >= file.size {
                    opened.set_modified(UNIX_EPOCH + Duration::from_nanos(file.changed.max(0).cast_unsigned()))?;
                    opened.set_permissions(Permissions::from_mode(file.mode & 0o777))?;
                    opened.sync_all()?;
                    fs::rename(&part, &place)?;
                }
            }
        }
        Ok(true)
    }

    fn place(&self, path: &str) -> io::Result<PathBuf> {
        let (root, below) = path.split_once('/').unwrap_or((path, ""));
        let (root, below) = (self.roots.get(root), decode(below));
        let is_plain = below.components().all(|step| matches!(step, Component::Normal(_)));
        let refused = || io::Error::new(ErrorKind::InvalidInput, "a backup has no such path");
        let root = root.filter(|_| is_plain).ok_or_else(refused)?;
        let root = root.canonicalize().unwrap_or_else(|_| root.clone());
        let place = root.join(below);
        let closes = |dir: &PathBuf| place.starts_with(dir) && !root.starts_with(dir);
        match self.closed.iter().any(closes) {
            true => Err(refused()),
            false => Ok(place),
        }
    }
}

fn describe(path: String, place: &Path, found: &Metadata) -> io::Result<Option<File>> {
    let (kind, Stamp { size, changed }) = match found.file_type() {
        kind if kind.is_file() => (Kind::File, Stamp::of(found)),
        kind if kind.is_dir() => (Kind::Folder, Stamp::default()),
        kind if kind.is_symlink() => (Kind::Link(encode(fs::read_link(place)?.into())), Stamp::default()),
        _ => return Ok(None),
    };
    Ok(Some(File {
        path,
        kind,
        mode: found.permissions().mode() & 0o777,
        size,
        changed,
    }))
}

fn is_same(file: &File, place: &Path, found: &Metadata) -> bool {
    let (size, changed) = (file.size, file.changed);
    match &file.kind {
        Kind::File => found.is_file() && Stamp { size, changed }.is_of(found),
        Kind::Folder => found.is_dir(),
        Kind::Link(target) => fs::read_link(place).is_ok_and(|there| there == decode(target)),
    }
}

fn encode(name: OsString) -> String {
    percent_encode(&name.into_vec(), ENCODED).to_string()
}

fn decode(path: &str) -> PathBuf {
    OsString::from_vec(percent_decode_str(path).collect()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folders(dir: &Path) -> Folders {
        let root = dir.canonicalize().unwrap();
        Folders::new([("n", root.clone())], vec![root.join("state")])
    }

    fn listed(folders: &Folders) -> Vec<File> {
        let mut files = folders.list("n").unwrap();
        files.sort_by(|one, other| one.path.cmp(&other.path));
        files
    }

    #[test]
    fn a_directory_is_written_as_it_was_read_and_nothing_is_replaced() {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let odd = OsString::from_vec(b"a %41\n\xff".to_vec());
        fs::write(from.path().join(&odd), vec![7; PIECE + 3]).unwrap();
        fs::write(from.path().join("empty"), "").unwrap();
        symlink("/nowhere", from.path().join("link")).unwrap();
        for dir in ["folder", "state", "__pycache__", ".nbos-1", "data"] {
            fs::create_dir(from.path().join(dir)).unwrap();
        }
        fs::write(from.path().join("data").join(NO_BACKUP), "").unwrap();
        let (source, target) = (folders(from.path()), folders(to.path()));
        let files = listed(&source);
        let paths: Vec<&str> = files.iter().map(|file| &*file.path).collect();
        assert_eq!(paths, ["n/a %2541%0A%FF", "n/empty", "n/folder", "n/link"]);
        for file in files.iter().chain(&files) {
            for at in (0..=file.size).step_by(PIECE) {
                let piece = (file.kind == Kind::File).then(|| source.read(&file.path, at).unwrap().1);
                assert!(target.write(file, at, &piece.unwrap_or_default()).unwrap());
            }
        }
        assert_eq!(listed(&target), files);
        assert!(fs::read(to.path().join(&odd)).unwrap() == vec![7; PIECE + 3]);
        fs::write(to.path().join("empty"), "newer").unwrap();
        assert!(!target.write(&files[1], 0, b"").unwrap());
        assert_eq!(fs::read(to.path().join("empty")).unwrap(), b"newer");
    }

    #[test]
    fn no_path_leads_out_of_its_root_or_into_the_state() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::create_dir(dir.path().join("state")).unwrap();
        fs::write(dir.path().join("state/file"), "x").unwrap();
        fs::write(outside.path().join("file"), "x").unwrap();
        symlink(outside.path(), dir.path().join("out")).unwrap();
        let folders = folders(dir.path());
        let file = listed(&self::folders(outside.path())).remove(0);
        let absolute = format!("n/{}", outside.path().display());
        for folder in ["n/out", "n/..", "n/%2E%2E", "n/state", "other", &absolute] {
            assert!(folders.list(folder).is_err(), "{folder}");
            assert!(folders.read(&format!("{folder}/file"), 0).is_err(), "{folder}");
            let path = format!("{folder}/new");
            assert!(folders.write(&File { path, ..file.clone() }, 0, b"x").is_err());
        }
    }
}
