//! A node's log on disk, bounded in size.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use nbos_private::RotatingFile;

/// Above this the log becomes `node.log.1`, replacing the one before: a node takes at most twice as much.
const MAX_BYTES: u64 = 16 * 1024 * 1024;

/// Opens `node.log`, which is there afterwards.
pub(super) fn open_log(path: &Path) -> io::Result<RotatingFile> {
    let mut log = RotatingFile::new(path.to_owned(), MAX_BYTES, 1);
    log.append(b"").map(|()| log)
}

/// The last lines of a log, at most `max_bytes` of it; empty when there is none.
pub(super) fn tail(path: &Path, max_bytes: u64) -> String {
    let read = || -> io::Result<Vec<u8>> {
        let mut file = File::open(path)?;
        let start = file.metadata()?.len().saturating_sub(max_bytes);
        file.seek(SeekFrom::Start(start))?;
        let mut bytes = Vec::new();
        file.take(max_bytes).read_to_end(&mut bytes)?;
        if start > 0 {
            let whole_line = bytes.iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1);
            bytes.drain(..whole_line);
        }
        Ok(bytes)
    };
    String::from_utf8_lossy(&read().unwrap_or_default())
        .trim_end()
        .to_owned()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn other_accounts_cannot_read_it() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let (new, released) = (dir.path().join("new.log"), dir.path().join("node.log"));
        fs::write(&released, "from before\n").unwrap();
        fs::set_permissions(&released, fs::Permissions::from_mode(0o644)).unwrap();
        for path in [new, released] {
            open_log(&path).unwrap();
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        }
    }

    #[test]
    fn tail_begins_with_a_whole_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.log");
        assert_eq!(tail(&path, 100), "");
        fs::write(&path, "first line\nsecond\nthird\n").unwrap();
        assert_eq!(tail(&path, 16), "second\nthird");
        assert_eq!(tail(&path, 100), "first line\nsecond\nthird");
    }
}
