//! The processes that would end with a kernel's process, whether it is isolated or not.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

use rustix::process::{Signal, pidfd_send_signal};
use serde::{Deserialize, Serialize};

use crate::protocol::Request;
use crate::{Cgroup, Helper, lineage};

/// A kernel's process with all that it has started, also after `nohup` or `setsid`. Its methods block.
#[derive(Clone, Debug)]
pub struct Family {
    pub kernel: u32,
    /// The socket of the helper that has started the kernel.
    pub helper: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Pace {
    Stopped,
    Running,
}

impl Family {
    /// The kernel of a process that is not isolated.
    pub fn kernel_of(pid: u32) -> Option<u32> {
        lineage::ancestor_of(pid)
    }

    /// The members of all families that are not isolated and share this process's cgroup, by their kernels.
    pub fn all_in_own_cgroup() -> BTreeMap<u32, Vec<u32>> {
        let cgroup = |pid: u32| std::fs::read(format!("/proc/{pid}/cgroup")).ok();
        let (own, mut families) = (cgroup(std::process::id()), BTreeMap::<u32, Vec<u32>>::new());
        for pid in lineage::all() {
            if let Some(kernel) = Self::kernel_of(pid).filter(|_| cgroup(pid) == own) {
                families.entry(kernel).or_default().push(pid);
            }
        }
        families
    }

    pub fn kill(&self) -> io::Result<()> {
        if let Some(socket) = self.helper.clone() {
            return Helper { socket }.order(&Request::Kill { pid: self.kernel });
        }
        lineage::kill(&[self.kernel]);
        Ok(())
    }

    /// All members but the kernel's own process.
    pub fn children(&self) -> BTreeSet<u32> {
        let mut members = match self.helper {
            Some(_) => Cgroup::of(self.kernel).map(|job| job.members()).unwrap_or_default(),
            None => lineage::members(self.kernel),
        };
        members.remove(&self.kernel);
        members
    }

    /// Stops one member, or lets it go on. Any other process is left alone.
    pub fn set_pace(&self, pid: u32, pace: Pace) -> io::Result<()> {
        if let Some(socket) = self.helper.clone() {
            let job = self.kernel;
            return Helper { socket }.order(&Request::SetPace { job, pid, pace });
        }
        // The look after the hold proves that the held process is still the member.
        let process = lineage::hold(pid)?;
        if self.children().contains(&pid) {
            pidfd_send_signal(process, pace.signal())?;
        }
        Ok(())
    }
}

impl Pace {
    pub(crate) fn signal(self) -> Signal {
        match self {
            Self::Stopped => Signal::STOP,
            Self::Running => Signal::CONT,
        }
    }
}
