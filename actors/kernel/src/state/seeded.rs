//! `Seeded`: a new kernel begins with the groups of another session.

use nbos_protocol::Version;
use serde::{Deserialize, Serialize};

use super::{Applied, Delta, KernelState};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seeded {
    pub delta: Delta,
    /// No Python process starts until a client asks for the session: a restore brings back thousands of sessions.
    pub is_asleep: bool,
}

impl KernelState {
    /// The session has never changed.
    pub(crate) fn is_new(&self) -> bool {
        self.version == Version(0)
    }

    pub(super) fn seeded(&mut self, command: &Seeded) -> Applied {
        if !self.is_new() || self.running.is_some() {
            return Applied::Stale;
        }
        self.take_in(&command.delta);
        Applied::Seeded
    }
}
