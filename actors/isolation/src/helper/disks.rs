//! Watches the room on the disks of the users' homes, and ends the jobs that [`Shortage`] names.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::jobs::Jobs;
use super::reserve::{Shortage, Writer};
use crate::protocol::Offence;

/// Bytes a second. The helper looks again before a writer of this speed has taken an eighth of the room.
const FASTEST: f64 = 4e9;
const SHORTEST: Duration = Duration::from_millis(10);
const LONGEST: Duration = Duration::from_secs(1);

/// The file system of a job's home.
#[derive(Clone)]
pub(super) struct Disk {
    pub(super) device: u64,
    home: PathBuf,
    reserve: u64,
}

impl Disk {
    /// A small disk keeps a quarter of its size at most.
    pub(super) fn of(home: &Path, reserve: u64) -> io::Result<Self> {
        let size = rustix::fs::statvfs(home)?;
        Ok(Self {
            device: fs::metadata(home)?.dev(),
            home: home.to_owned(),
            reserve: reserve.min(size.f_blocks.saturating_mul(size.f_frsize) / 4),
        })
    }
}

pub(super) fn watch(jobs: &Jobs) -> ! {
    let mut shortages = BTreeMap::<u64, Shortage>::new();
    loop {
        let mut pause = LONGEST;
        for disk in jobs.disks() {
            let Ok(found) = rustix::fs::statvfs(&disk.home) else {
                continue;
            };
            let room = found.f_bavail.saturating_mul(found.f_frsize);
            pause = pause.min(Duration::from_secs_f64(room as f64 / 8.0 / FASTEST));
            if room >= disk.reserve {
                shortages.remove(&disk.device);
                continue;
            }
            let shortage = shortages.entry(disk.device).or_insert_with(|| {
                tracing::warn!(room_mib = room >> 20, home = %disk.home.display(), "the disk of the homes is nearly full");
                Shortage::default()
            });
            if shortage.room != room {
                for job in shortage.step(room, &writers(jobs, &disk)) {
                    jobs.stop(job, Offence::FilledDisk { room });
                }
            }
        }
        std::thread::sleep(pause.max(SHORTEST));
    }
}

fn writers(jobs: &Jobs, disk: &Disk) -> Vec<Writer> {
    let mut all = jobs.all();
    all.retain(|_, entry| entry.disk.as_ref().is_some_and(|its| its.device == disk.device));
    let writers = all.into_iter().map(|(job, entry)| Writer {
        job,
        user: entry.tenant.user,
        written: entry.cgroup.members().into_iter().filter_map(written).sum(),
    });
    writers.collect()
}

/// With what the children wrote that it has reaped: proc_pid_io(5).
fn written(pid: u32) -> Option<u64> {
    let counts = fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
    counts
        .lines()
        .find_map(|line| line.strip_prefix("write_bytes: "))?
        .parse()
        .ok()
}
