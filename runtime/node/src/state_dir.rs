//! The directory that holds everything a cluster keeps on this machine.
//!
//! ```text
//! up.lock            held by the running `nbos up`, whose process id it has
//! connection.json    while it runs: addresses, token, process ids
//! running.toml       the configuration that the running nodes were started with
//! ports.json         the ports that `nbos up` found by itself, for the next start
//! python.json        the interpreter and shim that the nodes use
//! python/            the shim, and the private environment where no cache directory can be used
//! secrets/           token and mesh secret
//! nodes/NAME/        a node's own: node.log, node.lock, connection.json, members.json, cluster.toml if it has joined, and what its parts keep
//! ```
//!
//! All of it is for its owner alone: the logs and chunks have what all users of the cluster computed.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nbos_protocol::internal::{Coded, ErrorCode};

/// How often a lock that is expected to come free is tried again.
const LOCK_POLL: Duration = Duration::from_millis(50);

/// What a cluster keeps here, and beside it a configuration that was put there and what a file system of its own has.
const DIRECTORIES: [&str; 5] = ["environments", "nodes", "projects", "python", "secrets"];
const FILES: [&str; 8] = [
    "up.lock",
    "connection.json",
    "running.toml",
    "one-machine.toml",
    "ports.json",
    "python.json",
    "cluster.toml",
    "lost+found",
];

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{holder} already uses the state directory {dir}; stop it or choose another --state-dir")]
    InUse { holder: String, dir: String },
    #[error("cannot use {path} in the state directory")]
    Io {
        path: String,
        #[source]
        source: io::Error,
    },
    #[error(
        "{path} is missing or empty; copy `secrets` from the state directory of another node: with a secret of its own this one would be refused"
    )]
    NoSecret { path: String },
    #[error("{what} is too weak: {why}")]
    WeakSecret { what: String, why: String },
}

impl Coded for Error {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::InUse { .. } => ErrorCode::StateInUse,
            Self::Io { .. } => ErrorCode::StateUnusable,
            Self::NoSecret { .. } => ErrorCode::SecretMissing,
            Self::WeakSecret { .. } => ErrorCode::SecretWeak,
        }
    }
}

/// A state directory that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateDir {
    root: PathBuf,
}

/// Held while it lives; the kernel lets go of it when the process dies, however it dies.
#[derive(Debug)]
pub struct Lock {
    _file: File,
}

impl StateDir {
    /// Where a cluster's state is when `--state-dir` is not given: `.nbos` in the current directory.
    pub const DEFAULT: &str = ".nbos";

    /// Opens the directory, creating it where it is missing, and closes it to other accounts.
    pub fn open(root: &Path) -> Result<Self, Error> {
        let io_error = |source| io_error(root, source);
        if !root.is_dir() {
            nbos_private::make_dir(root).map_err(io_error)?;
        }
        let root = fs::canonicalize(root).map_err(io_error)?;
        if holds_only_state(&root).map_err(io_error)? {
            nbos_private::narrow(&root);
        }
        DIRECTORIES
            .iter()
            .for_each(|name| nbos_private::narrow(&root.join(name)));
        Ok(Self { root })
    }

    /// A state directory, and each thing in it that is a cluster's.
    pub(crate) fn parts(root: &Path) -> Vec<PathBuf> {
        let put_there = ["cluster.toml", "lost+found"];
        let names = DIRECTORIES.iter().chain(&FILES);
        let own = names
            .filter(|name| !put_there.contains(*name))
            .map(|name| root.join(name));
        own.chain([root.to_path_buf()]).collect()
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn connection_file(&self) -> PathBuf {
        self.root.join("connection.json")
    }

    /// The certificate of the running gateways, in DER.
    pub fn certificate_file(&self) -> PathBuf {
        self.root.join("nodes/gateway.der")
    }

    pub fn running_config(&self) -> PathBuf {
        self.root.join("running.toml")
    }

    pub fn ports_file(&self) -> PathBuf {
        self.root.join("ports.json")
    }

    /// The configuration of a cluster that found real GPUs and no `cluster.toml`.
    pub fn layout_file(&self) -> PathBuf {
        self.root.join("one-machine.toml")
    }

    pub fn python_file(&self) -> PathBuf {
        self.root.join("python.json")
    }

    pub fn python_dir(&self) -> PathBuf {
        self.root.join("python")
    }

    pub fn secret_file(&self, name: &str) -> Result<PathBuf, Error> {
        let dir = self.root.join("secrets");
        make_dir(&dir)?;
        Ok(dir.join(name))
    }

    /// A node's own directory, created where it is missing.
    pub fn node_dir(&self, name: &str) -> Result<PathBuf, Error> {
        let dir = self.root.join("nodes").join(name);
        make_dir(&dir)?;
        Ok(dir)
    }

    /// Whether a node has kept a log here.
    pub fn has_log_of(&self, name: &str) -> bool {
        self.root.join("nodes").join(name).join("consensus").exists()
    }

    /// The lock of the one `nbos up` that may use this directory.
    pub fn lock_up(&self) -> Result<Lock, Error> {
        self.lock(&self.root.join("up.lock"), "another `nbos up`", Duration::ZERO)
    }

    /// The lock of a node. Nodes whose `nbos up` was killed are still ending for a moment: waits up to `patience`.
    pub fn lock_node(&self, name: &str, patience: Duration) -> Result<Lock, Error> {
        let path = self.node_dir(name)?.join("node.lock");
        self.lock(&path, &format!("another process of node {name}"), patience)
    }

    /// The names of the nodes that have a directory here.
    pub fn nodes(&self) -> Vec<String> {
        let entries = fs::read_dir(self.root.join("nodes")).into_iter().flatten().flatten();
        let dirs = entries.filter(|entry| entry.path().is_dir());
        let mut names: Vec<_> = dirs.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.sort();
        names
    }

    /// The process id of the `nbos up` that runs here.
    pub fn up_pid(&self) -> Option<u32> {
        holder(&self.root.join("up.lock"))
    }

    /// The process id of a node that runs here.
    pub fn node_pid(&self, name: &str) -> Option<u32> {
        holder(&self.root.join("nodes").join(name).join("node.lock"))
    }

    fn lock(&self, path: &Path, holder: &str, patience: Duration) -> Result<Lock, Error> {
        let file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(0o600)
            .open(path);
        let file = file.map_err(|source| io_error(path, source))?;
        let deadline = Instant::now() + patience;
        loop {
            match file.try_lock() {
                Ok(()) => {
                    // A full disk costs only `nbos stop`, and must not keep a node from starting.
                    let _ = file.set_len(0).and_then(|()| write!(&file, "{}", std::process::id()));
                    return Ok(Lock { _file: file });
                }
                Err(TryLockError::WouldBlock) if Instant::now() < deadline => std::thread::sleep(LOCK_POLL),
                Err(TryLockError::WouldBlock) => {
                    let dir = self.root.display().to_string();
                    return Err(Error::InUse {
                        holder: holder.to_owned(),
                        dir,
                    });
                }
                Err(TryLockError::Error(source)) => return Err(io_error(path, source)),
            }
        }
    }
}

/// Replaces a file by one that only its owner can read; readers see the old or the new content, never half of it.
pub fn write_private(path: &Path, content: &[u8]) -> Result<(), Error> {
    nbos_private::write(path, content).map_err(|source| io_error(path, source))
}

/// The process that has a lock's file open. Trying the lock itself could make a start at this moment fail.
fn holder(lock: &Path) -> Option<u32> {
    let pid = fs::read_to_string(lock).ok()?.parse().ok()?;
    let mut open = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten();
    open.any(|fd| fs::read_link(fd.path()).is_ok_and(|file| file == lock))
        .then_some(pid)
}

/// Whether everything in a directory is a cluster's. Where people keep other things too (`--state-dir .`), their directory stays as
/// open as they made it, and what is the cluster's in it is closed.
fn holds_only_state(root: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(root)? {
        let name = entry?.file_name();
        let name = name.to_string_lossy();
        // Files that are being written begin with `.tmp`.
        if !DIRECTORIES.contains(&&*name) && !FILES.contains(&&*name) && !name.starts_with(".tmp") {
            return Ok(false);
        }
    }
    Ok(true)
}

fn make_dir(path: &Path) -> Result<(), Error> {
    nbos_private::make_dir(path).map_err(|source| io_error(path, source))
}

fn io_error(path: &Path, source: io::Error) -> Error {
    Error::Io {
        path: path.display().to_string(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn only_one_up_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDir::open(&dir.path().join("deep/state")).unwrap();
        let held = state.lock_up().unwrap();
        let refused = state.lock_up().unwrap_err();
        assert_eq!(refused.code(), "NB0121");
        assert!(refused.to_string().contains("deep/state"), "{refused}");
        drop(held);
        state.lock_up().unwrap();
    }

    #[test]
    fn a_node_lock_is_waited_for() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDir::open(dir.path()).unwrap();
        let held = state.lock_node("h1", Duration::ZERO).unwrap();
        state.lock_node("h2", Duration::ZERO).unwrap();
        assert!(state.lock_node("h1", Duration::ZERO).is_err());
        let waiter = std::thread::spawn(move || state.lock_node("h1", Duration::from_secs(20)));
        drop(held);
        waiter.join().unwrap().unwrap();
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    fn open_to_all(path: &Path) {
        fs::create_dir_all(path).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    #[test]
    fn an_open_state_directory_is_closed() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("state");
        open_to_all(&root);
        open_to_all(&root.join("nodes"));
        let state = StateDir::open(&root).unwrap();
        assert_eq!((mode(&root), mode(&root.join("nodes"))), (0o700, 0o700));
        state.node_dir("h1").unwrap();
        assert_eq!(mode(&root.join("nodes/h1")), 0o700);
    }

    #[test]
    fn a_directory_with_other_things_stays_open_and_the_state_in_it_is_closed() {
        let dir = tempfile::tempdir().unwrap();
        let project = dir.path().join("project");
        open_to_all(&project);
        open_to_all(&project.join("nodes"));
        fs::write(project.join("a.ipynb"), "").unwrap();
        StateDir::open(&project).unwrap();
        assert_eq!((mode(&project), mode(&project.join("nodes"))), (0o755, 0o700));
    }

    #[test]
    fn private_files_are_replaced_whole() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        write_private(&path, b"one, and longer").unwrap();
        write_private(&path, b"two").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"two");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_file_in_the_way_is_one_clear_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        fs::write(&path, b"").unwrap();
        let error = StateDir::open(&path).unwrap_err();
        assert_eq!(error.code(), "NB0122");
        assert!(error.to_string().contains(&path.display().to_string()), "{error}");
    }
}
