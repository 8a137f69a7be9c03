//! The processes that a node has started and that are not gone yet, so that it can end them all before it stops.

use std::os::fd::{AsFd, OwnedFd};

use nbos_isolation::{Helper, lineage};
use rustix::process::{WaitId, WaitIdOptions, waitid};

use crate::process::{Process, has_exited, kill_group};

/// A process, held by a descriptor that means it even after its number has gone to another.
pub(crate) struct Watched {
    pub(crate) pid: u32,
    descriptor: OwnedFd,
    /// Only the helper may signal an isolated process.
    helper: Option<Helper>,
}

impl Watched {
    /// None when the process is gone already.
    pub(crate) fn of(process: &Process) -> Option<Self> {
        Some(Self {
            pid: process.id(),
            descriptor: lineage::hold(process.id()).ok()?,
            helper: process.helper().map(|socket| Helper { socket: socket.into() }),
        })
    }

    /// Whether the process has ended and is no zombie of this program.
    pub(crate) fn is_gone(&self) -> bool {
        has_exited(&self.descriptor) && self.wait(WaitIdOptions::NOWAIT).is_err()
    }

    /// Kills the process if it runs, and reaps it if it has ended. Does not wait.
    pub(crate) fn end(&self) {
        match &self.helper {
            _ if has_exited(&self.descriptor) => drop(self.wait(WaitIdOptions::empty())),
            Some(helper) => drop(helper.kill(self.pid)),
            None => kill_group(self.pid.cast_signed()),
        }
    }

    /// The call fails for a process that is reaped, or the child of a zygote or of the helper.
    fn wait(&self, options: WaitIdOptions) -> std::io::Result<()> {
        let options = options | WaitIdOptions::EXITED | WaitIdOptions::NOHANG;
        waitid(WaitId::PidFd(self.descriptor.as_fd()), options)?;
        Ok(())
    }
}
