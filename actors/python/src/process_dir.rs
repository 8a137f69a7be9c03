//! The directory that a node shares with one process: its connection file, its sockets and its log.
//!
//! An isolated process can put links there, so the node follows none and keeps the log open.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nbos_isolation::{Anchored, Links};
use parking_lot::Mutex;
use tokio::net::UnixListener;
use uuid::Uuid;

use crate::enclosure::Enclosure;

const LOG: &str = "log";

/// The end of what a process wrote that people are shown.
const TAIL: usize = 2_000;

/// A longer log is emptied.
const MAX_LOG: u64 = 1 << 20;

/// It is removed when it is dropped.
pub struct ProcessDir {
    path: PathBuf,
    links: Links,
    log: File,
    /// ZeroMQ may connect to an endpoint again, which must still mean the same socket then.
    sockets: Mutex<Vec<Anchored>>,
}

impl ProcessDir {
    /// A new one in the enclosure's directory, or without an enclosure in that of the node's sockets.
    pub fn create(sockets: &Path, enclosure: Option<&Arc<Enclosure>>) -> io::Result<Self> {
        let (below, links) = enclosure.map_or((sockets, Links::Followed), |enclosure| {
            (enclosure.dir(), Links::Refused)
        });
        let path = below.join(&Uuid::new_v4().simple().to_string()[..12]);
        DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
        let log = new_file(&links.entry(&path.join(LOG))?)?;
        Ok(Self {
            path,
            links,
            log,
            sockets: Mutex::default(),
        })
    }

    /// What the process calls a file there.
    pub fn path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Returns the path of the new file.
    pub fn write(&self, name: &str, content: &serde_json::Value) -> io::Result<PathBuf> {
        let path = self.path(name);
        new_file(&self.links.entry(&path)?)?.write_all_at(content.to_string().as_bytes(), 0)?;
        Ok(path)
    }

    pub(crate) fn listen(&self, name: &str) -> io::Result<UnixListener> {
        UnixListener::bind(&self.links.entry(&self.path(name))?)
    }

    /// The ZeroMQ endpoint of a socket that the process has made.
    pub fn endpoint(&self, name: &str) -> io::Result<String> {
        let socket = self.existing(name)?;
        let endpoint = format!("ipc://{}", socket.display());
        self.sockets.lock().push(socket);
        Ok(endpoint)
    }

    pub(crate) fn existing(&self, name: &str) -> io::Result<Anchored> {
        self.links.existing(&self.path(name))
    }

    pub(crate) fn log(&self) -> io::Result<File> {
        self.log.try_clone()
    }

    pub(crate) fn log_path(&self) -> PathBuf {
        self.path(LOG)
    }

    /// ipykernel copies all that subprocesses print to the log, and a cell may print without end.
    pub fn trim_log(&self) {
        if self.log_size() > MAX_LOG {
            let _ = self.log.set_len(0);
        }
    }

    /// How a process ended after it was ready. Users read the first line; what the process wrote follows on lines of its own.
    pub fn above_log(&self, why: String) -> String {
        let tail = self.log_tail();
        if tail.is_empty() { why } else { format!("{why}\n{tail}") }
    }

    /// Why a process did not start, with the end of what it wrote.
    pub(crate) fn with_log(&self, why: String) -> String {
        let tail = self.log_tail();
        if tail.is_empty() { why } else { format!("{why}: {tail}") }
    }

    fn log_tail(&self) -> String {
        let mut tail = [0; TAIL];
        let read = self.log.read_at(&mut tail, self.log_size().saturating_sub(TAIL as u64));
        String::from_utf8_lossy(&tail[..read.unwrap_or(0)]).trim().to_owned()
    }

    fn log_size(&self) -> u64 {
        self.log.metadata().map_or(0, |found| found.len())
    }
}

impl Drop for ProcessDir {
    fn drop(&mut self) {
        // The removal does not descend: a user may have made a tree there that is deeper than the node's stack. What stays goes with the node.
        if let Ok(dir) = self.links.existing(&self.path) {
            for entry in fs::read_dir(&dir).into_iter().flatten().flatten() {
                let _ = fs::remove_file(entry.path());
            }
        }
        let _ = fs::remove_dir(&self.path);
    }
}

fn new_file(path: &Path) -> io::Result<File> {
    File::options()
        .read(true)
        .append(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
}
