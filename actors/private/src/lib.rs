//! Files and directories that only the account of the node can use: they have what all users of the cluster computed.
//!
//! What an earlier version, a service manager or a careless copy left open to other accounts is closed, and logged. Where the file system
//! does not allow that (a volume of another owner, or one without modes), the node says so and goes on.

mod rotating;

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

pub use rotating::RotatingFile;

/// The rights of the group and of all other accounts.
const OTHERS: u32 = 0o077;
/// Those of accounts that are neither the owner nor in the group.
const STRANGERS: u32 = 0o007;
const FILE: u32 = 0o600;
const DIR: u32 = 0o700;

/// Creates a directory where it is missing, its parents too, and narrows one that is there.
///
/// # Errors
/// The directory is missing and cannot be created.
pub fn make_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(DIR).create(path)?;
    narrow(path);
    Ok(())
}

/// An empty file to read and write, whatever was there.
///
/// # Errors
/// As [`File::create`].
pub fn create(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(true);
    options.mode(FILE).open(path)
}

/// A file to write that is not there yet.
///
/// # Errors
/// As [`File::create_new`].
pub fn create_new(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(FILE).open(path)
}

/// Replaces a file in one step: after a crash or a loss of power the old content is there or the new, whole.
///
/// # Errors
/// The directory takes no new file, or the disk did not take the content.
pub fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let dir = path.parent().unwrap_or_else(|| Path::new("."));
    // A temporary file has mode 0600 from the start.
    let mut file = tempfile::NamedTempFile::new_in(dir)?;
    file.write_all(content)?;
    file.as_file().sync_all()?;
    file.persist(path).map_err(|error| error.error)?;
    File::open(dir)?.sync_all()
}

/// Takes the rights of other accounts to a file or directory away.
pub fn narrow(path: &Path) {
    let Ok(before) = fs::metadata(path).map(|found| found.permissions().mode()) else {
        return;
    };
    if before & OTHERS == 0 {
        return;
    }
    let mode = format!("{:03o}", before & 0o777);
    let narrowed = fs::set_permissions(path, Permissions::from_mode(before & !OTHERS));
    let path = path.display();
    match narrowed {
        Ok(()) => tracing::warn!(%path, mode, "was open to other accounts, now its owner alone can use it"),
        Err(error) => tracing::warn!(%path, mode, %error, "is open to other accounts and cannot be changed"),
    }
}

/// [`narrow`] for a directory and the files directly in it.
///
/// # Errors
/// The directory cannot be listed.
pub fn narrow_files(dir: &Path) -> io::Result<()> {
    narrow(dir);
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            narrow(&entry.path());
        }
    }
    Ok(())
}

/// Whether every account of the machine has some right to a path.
pub fn is_open_to_all(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|found| found.permissions().mode() & STRANGERS != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    fn open(path: &Path, mode: u32) {
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn only_the_rights_of_others_are_taken_away() {
        let dir = tempfile::tempdir().unwrap();
        let (shared, file) = (dir.path().join("shared"), dir.path().join("file"));
        fs::create_dir(&shared).unwrap();
        fs::write(&file, "").unwrap();
        for (path, before, after) in [(&shared, 0o2775, 0o2700), (&file, 0o644, 0o600), (&file, 0o400, 0o400)] {
            open(path, before);
            narrow(path);
            assert_eq!(mode(path), after, "{before:o}");
            assert!(!is_open_to_all(path));
        }
        narrow(&dir.path().join("missing"));
    }

    #[test]
    fn what_is_made_here_is_closed_from_the_start() {
        let above = tempfile::tempdir().unwrap();
        let dir = above.path().join("a/b");
        make_dir(&dir).unwrap();
        drop((
            create(&dir.join("log")).unwrap(),
            create_new(&dir.join("chunk")).unwrap(),
        ));
        write(&dir.join("secret"), b"content").unwrap();
        assert_eq!((mode(&above.path().join("a")), mode(&dir)), (0o700, 0o700));
        for name in ["log", "chunk", "secret"] {
            assert_eq!(mode(&dir.join(name)), 0o600, "{name}");
        }
    }

    #[test]
    fn what_others_could_read_they_cannot_any_more() {
        let above = tempfile::tempdir().unwrap();
        let dir = above.path().join("old");
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("log"), "content").unwrap();
        open(&dir.join("log"), 0o644);
        open(&dir, 0o755);
        narrow_files(&dir).unwrap();
        assert_eq!((mode(&dir), mode(&dir.join("log"))), (0o700, 0o600));
        assert_eq!(fs::read(dir.join("log")).unwrap(), b"content");
    }
}
