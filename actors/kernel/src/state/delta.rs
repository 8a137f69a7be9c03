//! A change of the session's state: what a cell did, or what the scrub found that a cell's capture had missed.

use nbos_protocol::internal::Pin;
use nbos_python::Group;
use serde::{Deserialize, Serialize};

use super::KernelState;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Delta {
    /// Co-variables and ambient state that changed, each complete.
    pub groups: Vec<Group>,
    /// Names and group keys that are gone.
    pub deleted: Vec<String>,
    /// All that is pinned after the change.
    pub pinned: Vec<Pin>,
    pub execution_count: u64,
    /// A released version wrote it, and it has the effect that it had there.
    #[serde(skip)]
    pub is_released: bool,
}

impl KernelState {
    /// Makes the change the session's: its next version.
    pub(super) fn take_in(&mut self, delta: &Delta) {
        self.version = self.version.next();
        // A variable whose home has ended or changed keeps its group, which holds all of it that can travel. Released versions dropped it.
        let is_known = |new: &Pin| {
            self.pinned.iter().any(|old| {
                if delta.is_released {
                    old == new
                } else {
                    old.name == new.name
                }
            })
        };
        let newly_pinned: Vec<String> = delta
            .pinned
            .iter()
            .filter(|pinned| !is_known(pinned))
            .map(|pinned| pinned.name.clone())
            .collect();
        self.manifest.merge(self.version, delta, &newly_pinned);
        self.pinned.clone_from(&delta.pinned);
        self.execution_count = delta.execution_count;
    }
}
