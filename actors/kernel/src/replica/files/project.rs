//! A kernel whose Python is built from its project's files. The executor resolves them, and the standbys wait for its lock.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use nbos_protocol::internal::Specification;
use nbos_python::internal::{Project, Task};

use super::WorkingDirectory;
use crate::core::Core;
use crate::replica::context::Context;

const LOCKS: [&str; 2] = ["uv.lock", "environment.lock"];

/// A lock can also come by a disk that hosts share, of which nothing tells.
const LOOK_EVERY: Duration = Duration::from_millis(250);

impl WorkingDirectory {
    pub(in crate::replica) fn project(&self, cx: &Context, core: &Core) -> Option<Project> {
        if !cx.identity.spec.has_project_python() {
            return None;
        }
        self.note_demand(core);
        let folder = self
            .folder
            .clone()
            .or_else(|| std::env::current_dir().ok())
            .unwrap_or_default();
        let root = folder.ancestors().nth(self.depth).unwrap_or(&folder).to_owned();
        let (files, is_awaited, locks) = (
            self.files(cx),
            Arc::clone(&self.is_awaited),
            LOCKS.map(|it| root.join(it)),
        );
        let fetched = async move {
            if let Some((files, _)) = &files {
                nbos_files::internal::catch_up(files).await;
            }
            loop {
                if let Some((files, root)) = &files {
                    files.bring(root).await;
                }
                if is_awaited.load(Ordering::Relaxed) {
                    return Task::Resolve;
                }
                if locks.iter().any(|lock| lock.exists()) {
                    return Task::Follow;
                }
                tokio::time::sleep(LOOK_EVERY).await;
            }
        };
        let files = self.files(cx);
        let shared = async move {
            if let Some((files, root)) = files {
                let names = Specification::PROJECT_FILES
                    .into_iter()
                    .chain([".python-version"])
                    .chain(LOCKS);
                let paths: Vec<PathBuf> = names.map(|name| root.join(name)).filter(|it| it.exists()).collect();
                files.share(&root, paths).await;
            }
        };
        Some(Project {
            root,
            fetched: Box::pin(fetched),
            shared: Box::pin(shared),
            is_empty: core
                .state()
                .manifest()
                .in_order()
                .iter()
                .all(|group| group.names.is_empty()),
        })
    }

    pub(in crate::replica) fn note_demand(&self, core: &Core) {
        self.is_awaited
            .store(core.awaits_process() || core.cell().is_some(), Ordering::Relaxed);
    }
}

/// The number of folders from a kernel's directory up to its project. The search ends at the top of the owner's files.
pub(super) fn depth(cx: &Context, cwd: Option<&Path>) -> usize {
    let (spec, services) = (&cx.identity.spec, &cx.services);
    let Some(cwd) = cwd.filter(|_| spec.has_project_python()) else {
        return 0;
    };
    let notebooks = services
        .options
        .notebooks
        .canonicalize()
        .ok()
        .filter(|it| cwd.starts_with(it));
    let top = services
        .pythons
        .folders()
        .around(cwd)
        .or_else(|| spec.home())
        .or(notebooks.as_deref());
    let exists = |file: PathBuf| file.exists() || services.files.as_ref().is_some_and(|files| files.has(&file));
    let is_project = |dir: &Path| Specification::PROJECT_FILES.iter().any(|name| exists(dir.join(name)));
    let mut above = cwd
        .ancestors()
        .take_while(|dir| top.is_none_or(|top| dir.starts_with(top)));
    above.position(is_project).unwrap_or(0)
}
