//! Writes files whole.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{OFlags, XattrFlags, fgetxattr, flistxattr, fsetxattr};
use tempfile::{Builder, NamedTempFile};

/// What a new file may be, before the account's umask takes its part.
const OPEN_TO_ALL: u32 = 0o666;

/// Bytes of a file's extended attributes on ext4.
const MAX_ATTRIBUTE: usize = 4_096;

/// Puts a text in a file's place in one step, when all of it is on the disk. Links to it stay, as do its permissions.
///
/// # Errors
/// Those of the system. The file is as it was before.
pub fn replace(path: &Path, text: &[u8]) -> io::Result<()> {
    replace_with(path, |file| file.write_all(text))
}

/// The same for content that is written piece by piece.
///
/// # Errors
/// Those of the system and of `write`. The file is as it was before.
pub fn replace_with(path: &Path, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
    let known = fs::metadata(path).ok();
    // A pipe or a terminal has no content to replace.
    if known.as_ref().is_some_and(|known| !known.is_file()) {
        return write(&mut File::options().write(true).open(path)?);
    }
    let path = target(path);
    let mut fresh = match (beside(&path), &known) {
        // Their owner allows changes of this file, and no new ones beside it.
        (Err(error), Some(_)) if error.kind() == io::ErrorKind::PermissionDenied => {
            return write(&mut File::create(&path)?);
        }
        (fresh, _) => fresh?,
    };
    if let Some(known) = known {
        fresh.as_file().set_permissions(known.permissions())?;
    }
    write(fresh.as_file_mut())?;
    fresh.as_file().sync_all()?;
    take_place(fresh.path(), &path)?;
    // The name is free by now.
    fresh.disable_cleanup(true);
    Ok(())
}

/// Puts a complete file in the place of another one, whose group, permissions, attributes and hard links stay.
///
/// A file with hard links is overwritten, so its readers may see a part. If that fails, its links are given up, and not the content.
///
/// # Errors
/// Those of the system.
pub fn take_place(fresh: &Path, path: &Path) -> io::Result<()> {
    // A cell may have put a pipe or a link there meanwhile.
    let flags = (OFlags::NONBLOCK | OFlags::NOFOLLOW).bits().cast_signed();
    let open = |path: &Path, writes: bool| {
        File::options()
            .read(!writes)
            .write(writes)
            .custom_flags(flags)
            .open(path)
    };
    if let Ok(known) = fs::symlink_metadata(path) {
        let mut new = open(fresh, false)?;
        if known.nlink() > 1 && open(path, true).and_then(|old| overwrite(old, &mut new)).is_ok() {
            return fs::remove_file(fresh);
        }
        // Only members of a group can give it a file.
        let _ = fchown(&new, None, Some(known.gid()));
        if let Ok(old) = open(path, false) {
            copy_attributes(&old, &new);
        }
        new.set_permissions(known.permissions())?;
    }
    fs::rename(fresh, path)
}

fn overwrite(mut old: File, new: &mut File) -> io::Result<()> {
    let size = io::copy(new, &mut old)?;
    old.set_len(size)?;
    // Only the file's owner may set its time.
    let _ = old.set_modified(new.metadata()?.modified()?);
    old.sync_all()
}

/// Extended attributes hold access lists and the tags of programs. Those that cannot be copied are left out.
fn copy_attributes(old: &File, new: &File) {
    let (mut names, mut value) = ([0; MAX_ATTRIBUTE], [0; MAX_ATTRIBUTE]);
    let length = flistxattr(old, &mut names[..]).unwrap_or(0);
    let is_kept = |name: &&[u8]| name.starts_with(b"user.") || name.starts_with(b"system.");
    for name in names[..length].split(|byte| *byte == 0).filter(is_kept) {
        if let Ok(length) = fgetxattr(old, name, &mut value[..]) {
            let _ = fsetxattr(new, name, &value[..length], XattrFlags::empty());
        }
    }
}

/// Whether `replace` can work.
///
/// # Errors
/// Those that it would have.
pub fn check(path: &Path) -> io::Result<()> {
    match fs::metadata(path) {
        Ok(known) if known.is_dir() => Err(io::ErrorKind::IsADirectory.into()),
        Ok(known) if !known.is_file() => Ok(()),
        Ok(_) => match beside(&target(path)) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                File::options().write(true).open(path).map(drop)
            }
            fresh => fresh.map(drop),
        },
        Err(_) => beside(&target(path)).map(drop),
    }
}

/// The file that a link leads to, also where there is none yet.
fn target(path: &Path) -> PathBuf {
    let linked = |_| fs::read_link(path).map(|target| path.with_file_name("").join(target));
    let found = fs::canonicalize(path).or_else(linked);
    found.unwrap_or_else(|_| path.to_path_buf())
}

/// A new file with a name that no other program uses, on the disk of what it is to replace. It goes unless it is persisted.
///
/// # Errors
/// Those of the system.
pub fn fresh_in(directory: &Path) -> io::Result<NamedTempFile> {
    Builder::new()
        .prefix(".~nbos-")
        .permissions(fs::Permissions::from_mode(OPEN_TO_ALL))
        .tempfile_in(directory)
}

fn beside(path: &Path) -> io::Result<NamedTempFile> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    fresh_in(dir.unwrap_or_else(|| Path::new(".")))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_and_permissions_stay() {
        let dir = tempfile::tempdir().unwrap();
        let (file, link) = (dir.path().join("a"), dir.path().join("b"));
        fs::write(&file, "old").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        symlink("a", &link).unwrap();
        check(&link).unwrap();
        replace(&link, b"new").unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"new");
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "temporary files are left");
    }

    #[test]
    fn a_new_file_is_as_open_as_any_other_also_behind_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let mode = |name: &str| fs::metadata(dir.path().join(name)).unwrap().permissions().mode();
        File::create(dir.path().join("usual")).unwrap();
        symlink("behind", dir.path().join("link")).unwrap();
        replace(&dir.path().join("link"), b"x").unwrap();
        assert_eq!(mode("behind"), mode("usual"));
    }

    #[test]
    fn where_no_file_can_be_is_told_before() {
        let dir = tempfile::tempdir().unwrap();
        assert!(check(dir.path()).is_err());
        assert!(check(&dir.path().join("none/a")).is_err());
        check(Path::new("/dev/null")).unwrap();
        replace(Path::new("/dev/null"), b"x").unwrap();
    }
}
