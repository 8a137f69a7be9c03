//! A process that runs follows its renamed directory and notebook (`nbos_kernel/run/renamed.py`).

use std::path::{Path, PathBuf};

use nbos_protocol::internal::ErrorCode;
use nbos_python::Group;
use nbos_python::internal::Update;
use serde_json::{Value, json};

use super::{WorkingDirectory, working_dir};
use crate::replica::context::Context;
use crate::replica::process::Process;

/// The group that tells a standby of the rename: `KEY` in `nbos_kernel/run/renamed.py`.
const KEY: &str = "@renamed";

/// The paths of a kernel that differ from those with which its process began.
pub(super) struct Renamed {
    directory: Option<PathBuf>,
    notebook: Option<String>,
}

impl WorkingDirectory {
    /// The control state has other paths for the kernel. A new process begins with them.
    pub(in crate::replica) fn take_paths(&mut self, cx: &Context, process: &Process) {
        if process.id().is_none() {
            return;
        }
        let (directory, spec) = (working_dir(cx), &cx.identity.spec);
        self.renamed = Some(Renamed {
            // A directory that is missing here is no reason to move the process to the default one.
            directory: directory.filter(|_| spec.directory().is_some_and(Path::is_dir)),
            notebook: spec.env.get("JPY_SESSION_NAME").cloned(),
        });
        // A running cell has moved with its folder. If the folder is still there, the cell's files keep their old names.
        if self.files(cx).is_some_and(|(_, folder)| !folder.exists()) {
            self.follow_rename(cx, process);
        }
    }

    /// A change that a running cell has asked for must not move that cell to another directory.
    pub(in crate::replica) fn add_rename(&mut self, cx: &Context, process: &Process, update: &mut Update) {
        if update.need.is_none() {
            update
                .groups
                .extend(self.follow_rename(cx, process).as_ref().map(group));
        }
    }

    /// Gives the paths for the process. They go with every cell and change, because the process drops cells that follow an error.
    pub(super) fn follow_rename(&mut self, cx: &Context, process: &Process) -> Option<Value> {
        let Renamed { directory, notebook } = self.renamed.as_ref()?;
        let renames = &cx.identity.spec.renames;
        let renames = (!renames.is_empty()).then(|| json!(renames).to_string());
        let path = directory.as_ref().and_then(|it| it.to_str());
        let mut told = json!({"directory": path, "notebook": notebook, "renames": renames});
        if let Some(directory) = directory.clone() {
            self.change_folder(cx, process, directory);
        }
        told["depth"] = self.depth.into();
        Some(told)
    }
}

/// The folder of the kernel's notebook, if it was deleted, or renamed without a trace.
pub(super) fn missing_directory(cx: &Context) -> Option<PathBuf> {
    let spec = &cx.identity.spec;
    let is_gone = |path: &&Path| spec.had_directory && !path.is_dir();
    spec.directory().filter(is_gone).map(Path::to_owned)
}

fn group(told: &Value) -> Group {
    Group {
        key: KEY.to_owned(),
        names: Vec::new(),
        rank: 0,
        inline: told.to_string().into(),
        buffers: Vec::new(),
    }
}

pub(super) fn notice(gone: &Path) -> String {
    let (code, gone) = (ErrorCode::FolderGone, gone.display());
    format!("{code}: the folder '{gone}' is gone, so this kernel works in another one: see os.getcwd()")
}
