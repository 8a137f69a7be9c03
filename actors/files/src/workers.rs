//! The Python processes that work in directories of this host: they may have files open, or be writing them now.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

/// By session.
#[derive(Debug, Default)]
pub(crate) struct Workers(Mutex<BTreeMap<String, Worker>>);

#[derive(Debug)]
struct Worker {
    folder: PathBuf,
    pid: u32,
    /// While a cell runs: since when, Unix time in nanoseconds.
    writes_since: Option<i64>,
    /// The paths that have come into its directory during its cell.
    arrived: BTreeSet<PathBuf>,
}

impl Workers {
    pub(crate) fn enter(&self, session: &str, folder: &Path, pid: u32) {
        let worker = Worker {
            folder: folder.to_owned(),
            pid,
            writes_since: None,
            arrived: BTreeSet::new(),
        };
        self.0.lock().insert(session.to_owned(), worker);
    }

    pub(crate) fn leave(&self, session: &str) {
        self.0.lock().remove(session);
    }

    /// A cell begins, or has ended and its files are known.
    pub(crate) fn write(&self, session: &str, since: Option<i64>) {
        if let Some(worker) = self.0.lock().get_mut(session) {
            worker.writes_since = since;
        }
    }

    /// A file of the index is on this disk from now on.
    pub(crate) fn arrive(&self, path: &Path) {
        for worker in self.0.lock().values_mut() {
            if worker.writes_since.is_some() && path.starts_with(&worker.folder) {
                worker.arrived.insert(path.to_owned());
            }
        }
    }

    pub(crate) fn take_arrived(&self, session: &str) -> BTreeSet<PathBuf> {
        let mut workers = self.0.lock();
        workers
            .get_mut(session)
            .map(|worker| std::mem::take(&mut worker.arrived))
            .unwrap_or_default()
    }

    pub(crate) fn is_writing(&self, session: &str) -> bool {
        let workers = self.0.lock();
        workers.get(session).is_some_and(|worker| worker.writes_since.is_some())
    }

    /// Whether a cell that runs here may have written the file at this time: then it tells of it when it ends.
    pub(crate) fn may_have_written(&self, path: &Path, changed: i64) -> bool {
        let workers = self.0.lock();
        let writes = |worker: &Worker| worker.writes_since.is_some_and(|since| changed >= since);
        workers
            .values()
            .any(|worker| writes(worker) && path.starts_with(&worker.folder))
    }

    /// Inodes of the files that they have open or mapped. Another file with one of these may be meant: then no harm is done.
    pub(crate) fn open_files(&self) -> BTreeSet<u64> {
        let pids: Vec<u32> = self.0.lock().values().map(|worker| worker.pid).collect();
        pids.into_iter().flat_map(open_files).collect()
    }
}

fn open_files(pid: u32) -> Vec<u64> {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let mut inodes: Vec<u64> = descriptors
        .filter_map(|entry| Some(fs::metadata(entry.path()).ok()?.ino()))
        .collect();
    let maps = fs::read(format!("/proc/{pid}/maps")).unwrap_or_default();
    // proc_pid_maps(5): address, permissions, offset, device, inode, path.
    let mapped = maps.split(|byte| *byte == b'\n').filter_map(|line| {
        let mut fields = line.split(|byte| *byte == b' ');
        std::str::from_utf8(fields.nth(4)?).ok()?.parse::<u64>().ok()
    });
    inodes.extend(mapped);
    inodes
}
