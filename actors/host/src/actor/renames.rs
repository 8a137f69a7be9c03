//! Lets the kernels of this host follow their renamed notebooks and folders.

use std::fs;
use std::io;
use std::path::Path;

use nbos_control::ControlState;
use nbos_protocol::internal::Specification;

use super::State;
use crate::plan;

impl State {
    /// Tells kernels whose paths have changed. A hibernating replica reads its paths when it wakes.
    pub(super) fn follow_renames(&mut self, view: &ControlState) {
        self.specs.retain(|kernel, _| view.kernels.contains_key(kernel));
        let host = self.arguments.services.mesh.local().clone();
        for record in plan::placed(view, &host) {
            let spec = view.spec_of(record);
            let Some(before) = self.specs.insert(record.id, spec.clone()).filter(|it| *it != spec) else {
                continue;
            };
            if let Err(error) = self.rename_own_copy(&before, &spec) {
                tracing::info!(%error, kernel = %record.id, "folder not renamed on this host");
            }
            match self.replica(record.id) {
                Some(replica) => replica.set_spec((*spec).clone()),
                None => self.foreign.set_spec(record.id, (*spec).clone()),
            }
        }
    }

    /// Renames the folder on a disk of this host's own, so that running cells and the files that only this host has go along.
    fn rename_own_copy(&self, before: &Specification, after: &Specification) -> io::Result<()> {
        let services = &self.arguments.services;
        let Some([from, to]) = after.renamed.as_ref().map(|it| it.each_ref().map(Path::new)) else {
            return Ok(());
        };
        let works_in = |spec: &Specification, folder: &Path| spec.directory().is_some_and(|it| it.starts_with(folder));
        let is_due = services.files.is_some() && works_in(before, from) && works_in(after, to);
        if !is_due || !from.is_dir() || to.exists() {
            return Ok(());
        }
        let links = services.options.links();
        links.make_dir(to.parent().unwrap_or(to))?;
        fs::rename(&links.entry(from)?, &links.entry(to)?)
    }
}
