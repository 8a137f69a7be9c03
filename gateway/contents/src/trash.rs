//! The account's trash, as desktops know it (freedesktop.org's specification): what is deleted by mistake can be brought back.

use std::env;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use nix::unistd::geteuid;
use percent_encoding::percent_encode;

use crate::model::time;
use crate::path::PLAIN;

/// Moves a file or directory to the trash on its disk: that of the home directory, else one at the top of the disk.
pub(crate) fn discard(place: &Path) -> io::Result<()> {
    let place =
        fs::canonicalize(place.parent().unwrap_or_else(|| Path::new("/")))?.join(place.file_name().unwrap_or_default());
    match home().map(|trash| discard_to(&trash, &place)) {
        Some(Err(error)) if error.kind() == io::ErrorKind::CrossesDevices => {}
        Some(discarded) => return discarded,
        None => {}
    }
    let trash = top(&place)?.join(format!(".Trash-{}", geteuid()));
    discard_to(&trash, &place)
}

fn home() -> Option<PathBuf> {
    let absolute = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let data = absolute("XDG_DATA_HOME").or_else(|| Some(absolute("HOME")?.join(".local/share")));
    Some(data?.join("Trash"))
}

/// The directory at which the place's disk is mounted.
fn top(place: &Path) -> io::Result<&Path> {
    let device = fs::symlink_metadata(place)?.dev();
    let same = |path: &&Path| fs::metadata(path).is_ok_and(|known| known.dev() == device);
    let top = place.ancestors().skip(1).take_while(same).last();
    top.ok_or_else(|| io::ErrorKind::CrossesDevices.into())
}

/// The note that says where a thing was is written first, and takes the name.
pub(crate) fn discard_to(trash: &Path, place: &Path) -> io::Result<()> {
    let (notes, things) = (trash.join("info"), trash.join("files"));
    let mut private = DirBuilder::new();
    private.recursive(true).mode(0o700);
    private.create(&notes)?;
    private.create(&things)?;
    let name = place.file_name().unwrap_or_default().to_string_lossy();
    let (name, mut number) = (name.chars().take(60).collect::<String>(), 1);
    let (mut note, name, path) = loop {
        let name = if number == 1 {
            name.clone()
        } else {
            format!("{name}.{number}")
        };
        let path = notes.join(format!("{name}.trashinfo"));
        match File::create_new(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            made => break (made?, name, path),
        }
    };
    let from = percent_encode(place.as_os_str().as_encoded_bytes(), PLAIN);
    let at = time(SystemTime::now());
    let written = write!(note, "[Trash Info]\nPath={from}\nDeletionDate={}\n", &at[..19]);
    let moved = written.and_then(|()| fs::rename(place, things.join(name)));
    moved.inspect_err(|_| drop(fs::remove_file(path)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_discarded_can_be_found_and_its_place_is_noted() {
        let dir = tempfile::tempdir().unwrap();
        let (trash, place) = (dir.path().join("Trash"), dir.path().join("a b.txt"));
        for content in ["one", "two"] {
            fs::write(&place, content).unwrap();
            discard_to(&trash, &place).unwrap();
            assert!(!place.exists());
        }
        assert_eq!(fs::read_to_string(trash.join("files/a b.txt")).unwrap(), "one");
        assert_eq!(fs::read_to_string(trash.join("files/a b.txt.2")).unwrap(), "two");
        let note = fs::read_to_string(trash.join("info/a b.txt.2.trashinfo")).unwrap();
        assert!(
            note.starts_with("[Trash Info]\nPath=/") && note.contains("/a%20b.txt\nDeletionDate=2"),
            "{note}"
        );
        assert!(discard_to(&trash, &dir.path().join("none")).is_err());
        assert_eq!(
            fs::read_dir(trash.join("info")).unwrap().count(),
            2,
            "a note without its thing is left"
        );
    }
}
