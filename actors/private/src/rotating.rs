//! A log of bounded size.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

/// A file that is appended to. When it is full it becomes `NAME.1`, that one becomes `NAME.2`, and so on, and the oldest goes.
#[derive(Debug)]
pub struct RotatingFile {
    path: PathBuf,
    max_bytes: u64,
    /// The number of full files that are kept; at least 1.
    older: u32,
}

impl RotatingFile {
    /// Narrows the files that are there, and creates none.
    pub fn new(path: PathBuf, max_bytes: u64, older: u32) -> Self {
        let log = Self { path, max_bytes, older };
        (0..=older).for_each(|age| crate::narrow(&log.aged(age)));
        log
    }

    /// Writes all of the bytes into one file, or none. The file is opened each time, so that an operator's own rotation may move it away.
    ///
    /// # Errors
    /// The file cannot be renamed, created or written.
    pub fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let before = fs::metadata(&self.path).map_or(0, |known| known.len());
        if before > 0 && before + bytes.len() as u64 > self.max_bytes {
            for age in (1..self.older).rev() {
                // A young log has fewer files.
                let _ = fs::rename(self.aged(age), self.aged(age + 1));
            }
            fs::rename(&self.path, self.aged(1))?;
        }
        let mut file = File::options()
            .create(true)
            .append(true)
            .mode(crate::FILE)
            .open(&self.path)?;
        let size = file.metadata()?.len();
        // A full disk must not leave half a line.
        file.write_all(bytes).inspect_err(|_| drop(file.set_len(size)))
    }

    fn aged(&self, age: u32) -> PathBuf {
        match age {
            0 => self.path.clone(),
            _ => self.path.with_added_extension(age.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_old_file_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.log");
        let mut log = RotatingFile::new(path.clone(), 10, 1);
        for line in ["aaaa\n", "bbbb\n", "cccc\n", "dddd\n", "eeee\n"] {
            log.append(line.as_bytes()).unwrap();
        }
        assert_eq!(fs::read_to_string(&path).unwrap(), "eeee\n");
        assert_eq!(
            fs::read_to_string(dir.path().join("node.log.1")).unwrap(),
            "cccc\ndddd\n"
        );
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
        // Reopened, it knows its size.
        RotatingFile::new(path, 10, 1).append(b"ffffff\n").unwrap();
        assert_eq!(fs::read_to_string(dir.path().join("node.log.1")).unwrap(), "eeee\n");
    }

    #[test]
    fn a_full_log_is_put_aside_and_the_oldest_goes() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = RotatingFile::new(dir.path().join("audit.log"), 1, 3);
        for line in ["a", "b", "c", "d", "e", "f"] {
            log.append(line.as_bytes()).unwrap();
        }
        let kept = [0, 1, 2, 3].map(|age| fs::read_to_string(log.aged(age)).unwrap());
        assert_eq!(kept, ["f", "e", "d", "c"]);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 4);
    }
}
