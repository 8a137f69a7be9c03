//! Ends the kernel that has the most memory, in the place of Linux.

use std::collections::BTreeMap;
use std::fs;
use std::sync::{Arc, OnceLock};

use nbos_isolation::internal::Family;
use parking_lot::Mutex;

/// A smaller kernel is hardly more than a fresh Python, whose end frees nothing for long.
const SMALLEST: u64 = 100 << 20;

static RUNNING: Mutex<BTreeMap<u32, Arc<Entry>>> = Mutex::new(BTreeMap::new());

/// A process can be chosen as long as this value lives.
pub(crate) struct Candidate(Arc<Entry>);

struct Entry {
    family: Family,
    ended_at: OnceLock<u64>,
}

impl Candidate {
    pub(crate) fn new(family: Family) -> Self {
        let ended_at = OnceLock::new();
        let entry = Arc::new(Entry { family, ended_at });
        RUNNING.lock().insert(entry.family.kernel, Arc::clone(&entry));
        Self(entry)
    }

    /// The bytes that the kernel had, if it was chosen.
    pub(crate) fn ended_at(&self) -> Option<u64> {
        self.0.ended_at.get().copied()
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        RUNNING.lock().remove(&self.0.family.kernel);
    }
}

/// Blocks. A kernel of another node in the same cgroup is left to that node.
pub fn end_largest_kernel() {
    let running = RUNNING.lock().clone();
    let mut members = Family::all_in_own_cgroup();
    for (pid, entry) in running.iter().filter(|(_, it)| it.family.helper.is_some()) {
        members.insert(*pid, entry.family.children().into_iter().chain([*pid]).collect());
    }
    let sizes = members
        .into_iter()
        .map(|(pid, all)| (all.into_iter().map(held_by).sum::<u64>(), pid));
    if let Some((bytes, pid)) = sizes.max().filter(|(bytes, _)| *bytes >= SMALLEST)
        && let Some(entry) = running.get(&pid)
    {
        entry.ended_at.get_or_init(|| bytes);
        match entry.family.kill() {
            Ok(()) => tracing::warn!(pid, mib = bytes >> 20, "memory is running out, the largest kernel ends"),
            Err(error) => tracing::warn!(pid, %error, "the largest kernel cannot be ended"),
        }
    }
}

/// The bytes of a process that Linux cannot drop.
fn held_by(pid: u32) -> u64 {
    let status = fs::read(format!("/proc/{pid}/status")).unwrap_or_default();
    let kib = |line: &str| {
        let rest = line
            .strip_prefix("RssAnon:")
            .or_else(|| line.strip_prefix("RssShmem:"))?;
        rest.split_whitespace().next()?.parse::<u64>().ok()
    };
    String::from_utf8_lossy(&status).lines().filter_map(kib).sum::<u64>() << 10
}
