//! The lock under which one process at a time installs something into the cache.
//!
//! Some network file systems have no `flock`. There the lock is a file that its holder keeps growing.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use super::Progress;
use super::venv::INSTALL_WITHIN;

const POLL: Duration = Duration::from_millis(200);
const BEAT: Duration = Duration::from_secs(2);

/// A holder whose file has not grown for this long has died. NFS may show an old size for a minute.
const DEAD_AFTER: Duration = Duration::from_secs(120);

pub(super) struct Lock {
    _file: File,
    _claim: Option<Claim>,
}

pub(super) fn lock(path: &Path, report: &mut dyn FnMut(Progress<'_>)) -> io::Result<Lock> {
    let file = OpenOptions::new().create(true).truncate(false).write(true).open(path)?;
    let deadline = Instant::now() + INSTALL_WITHIN;
    let (mut claimant, mut told) = (Claimant::default(), false);
    let claim = loop {
        match file.try_lock() {
            Ok(()) => break None,
            Err(TryLockError::WouldBlock) => {}
            Err(TryLockError::Error(_)) => {
                if let Some(claim) = claimant.try_claim(path, Instant::now())? {
                    break Some(claim);
                }
            }
        }
        if Instant::now() >= deadline {
            return Err(io::ErrorKind::TimedOut.into());
        }
        if !std::mem::replace(&mut told, true) {
            report(Progress::Waiting);
        }
        std::thread::sleep(POLL);
    };
    Ok(Lock {
        _file: file,
        _claim: claim,
    })
}

/// A dead holder's file stays, and all go on to the next number. If they removed it, one could remove the new file of another.
#[derive(Default)]
struct Claimant {
    number: u32,
    /// The size of the holder's file, and the time since which it has had that size. Clocks of other machines are not compared.
    seen: Option<(u64, Instant)>,
}

struct Claim {
    path: PathBuf,
    _beating: SyncSender<()>,
}

impl Claimant {
    fn try_claim(&mut self, lock: &Path, now: Instant) -> io::Result<Option<Claim>> {
        let path = lock.with_added_extension(self.number.to_string());
        match File::create_new(&path) {
            Ok(file) => return Claim::hold(path, file).map(Some),
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            Err(_) => {}
        }
        let size = fs::metadata(&path).ok().map(|it| it.len());
        match self.seen.filter(|(seen, _)| Some(*seen) == size) {
            Some((_, since)) if now >= since + DEAD_AFTER => (self.number, self.seen) = (self.number + 1, None),
            Some(_) => {}
            None => self.seen = size.map(|size| (size, now)),
        }
        Ok(None)
    }
}

impl Claim {
    fn hold(path: PathBuf, mut file: File) -> io::Result<Self> {
        let (_beating, ended) = sync_channel(0);
        let claim = Self { path, _beating };
        std::thread::Builder::new().name("install-lock".into()).spawn(move || {
            while ended.recv_timeout(BEAT) == Err(RecvTimeoutError::Timeout) {
                // A disk that refuses one byte also fails the installation.
                let _ = file.write_all(b".").and_then(|()| file.sync_data());
            }
        })?;
        Ok(claim)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_living_holder_is_awaited_and_a_dead_one_has_one_successor() {
        let (dir, began) = (tempfile::tempdir().unwrap(), Instant::now());
        let (lock, mut claimants) = (dir.path().join("a.lock"), [Claimant::default(), Claimant::default()]);
        let mut claims = |round: u32| -> Vec<Claim> {
            let claim = |it: &mut Claimant| it.try_claim(&lock, began + DEAD_AFTER * round).unwrap();
            claimants.iter_mut().filter_map(claim).collect()
        };
        let mut holder = File::create(dir.path().join("a.lock.0")).unwrap();
        for round in 0..4 {
            holder.write_all(b".").unwrap();
            assert!(claims(round).is_empty());
        }
        assert!(claims(4).is_empty());
        assert_eq!(claims(4).len(), 1);
        assert_eq!(claims(4).len(), 1, "the claim before was given back");
    }
}
