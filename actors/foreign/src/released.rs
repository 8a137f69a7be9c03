//! Released items that working code no longer uses. They keep their paths and their behaviour.

use nbos_protocol::{KernelId, KernelSpec};

pub use crate::Reconciler as Keeper;

impl crate::Reconciler {
    /// The kernel's directory or notebook has another path, with which its next process begins.
    pub fn relocate(&self, kernel: KernelId, spec: KernelSpec) {
        self.set_spec(kernel, (&spec).into());
    }
}
