//! What the session has at work beside its cells. Its Python process writes that into a group of its own, so that every replica knows it, also
//! when the process is gone.

use nbos_protocol::Work;

use super::KernelState;

/// The group's key: `KEY` in `nbos_kernel/internal/session/work.py`.
const KEY: &str = "@work";

impl KernelState {
    /// What was at work in the process that reported last.
    pub(crate) fn work(&self) -> Option<Work> {
        let entry = self.manifest.get(KEY)?;
        // Work that cannot be read is from a version to come, and concerns nothing that this one decides.
        serde_json::from_slice(&entry.group.inline).ok()
    }

    /// The names of that work, such as `thread 'counter'`.
    pub(crate) fn workers(&self) -> Vec<String> {
        let items = self.work().into_iter().flat_map(|work| work.items);
        items.map(|it| format!("{} '{}'", it.kind, it.name)).collect()
    }
}
