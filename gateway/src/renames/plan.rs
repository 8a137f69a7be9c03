//! The changes of kernels and sessions that a rename causes. Pure.

use std::path::{Path, PathBuf};

use nbos_contents::{ApiPath, Homes};
use nbos_control::internal::ControlCommand;
use nbos_control::{ControlState, SessionChange, SessionRecord};
use nbos_mesh::internal::Extensible;
use nbos_protocol::KernelId;
use nbos_protocol::internal::Specification;
use serde_json::json;

use super::projects::moved;
use crate::rest::SESSION_NAME;

const WORKING_DIR: &str = "KERNEL_WORKING_DIR";

/// The bytes of a kernel's list of renames, which every node has in memory: about a hundred renames.
const MAX_RENAMES: usize = 12 << 10;

/// The old and the new place of a file or folder.
pub(super) struct Rename {
    /// The places as the served directory spells them.
    pub(super) served: [PathBuf; 2],
    /// The same places without links.
    pub(super) real: [PathBuf; 2],
}

impl Rename {
    pub(super) fn relocation(&self, state: &ControlState, homes: &Homes) -> Vec<ControlCommand> {
        let mut commands = Vec::new();
        for record in state.kernels.values() {
            commands.extend(self.kernel(&state.spec_of(record)).map(|it| respecify(record.id, it)));
        }
        for session in state.sessions.values() {
            let change = self.session(session, homes.of(state.owner_of(session)).root());
            let id = session.id.clone();
            commands.extend(change.map(|change| ControlCommand::ChangeSession { id, change }));
        }
        commands
    }

    fn session(&self, session: &SessionRecord, root: &Path) -> Option<SessionChange> {
        let before = ApiPath::parse(&session.path).ok()?;
        let after = self.moved(&before.below(root))?;
        let after = ApiPath::parse(after.strip_prefix(root).ok()?.to_str()?).ok()?;
        Some(SessionChange {
            path: Some(after.to_string()),
            name: (session.name == before.name()).then(|| after.name().to_owned()),
            ..SessionChange::default()
        })
    }

    /// None for a kernel that the rename does not concern. A user's kernel follows nothing out of the user's home.
    fn kernel(&self, before: &Specification) -> Option<Specification> {
        let follow = |path: &Path| {
            let path = self
                .moved(path)
                .filter(|path| before.home().is_none_or(|home| path.starts_with(home)))?;
            path.into_os_string().into_string().ok()
        };
        let mut spec = before.clone();
        if let Some(directory) = before.directory().and_then(follow) {
            let [from, to] = self.spelling(before.directory()?)?;
            let project = moved(before.directory()?, from, &self.real[0])?;
            set_directory(&mut spec, directory, &project);
            spec.renamed = Some([from, to].map(|path| path.display().to_string()));
            self.record(&mut spec);
        }
        if let Some(notebook) = notebook(before).and_then(follow) {
            set_notebook(&mut spec, before, notebook);
        }
        (spec != *before).then_some(spec)
    }

    /// Adds this rename to those of a kernel, in both spellings.
    fn record(&self, spec: &mut Specification) {
        let all = &mut spec.renames;
        let number = all.last().map_or(1, |(number, ..)| number.saturating_add(1));
        all.extend(
            [&self.real, &self.served].map(|[from, to]| (number, from.display().to_string(), to.display().to_string())),
        );
        all.dedup();
        while json!(all).to_string().len() > MAX_RENAMES {
            all.remove(0);
        }
    }

    fn moved(&self, place: &Path) -> Option<PathBuf> {
        let [from, to] = self.spelling(place)?;
        moved(place, from, to)
    }

    fn spelling(&self, place: &Path) -> Option<&[PathBuf; 2]> {
        [&self.served, &self.real]
            .into_iter()
            .find(|[from, _]| place.starts_with(from))
    }
}

pub(super) fn respecify(kernel: KernelId, spec: Specification) -> ControlCommand {
    let spec = Extensible(spec.into());
    ControlCommand::Respecify { kernel, spec }
}

/// Gives a kernel its notebook's new path. Running code keeps its directory until a restart, as in Jupyter.
pub(super) fn set_notebook(spec: &mut Specification, before: &Specification, path: String) {
    spec.env.insert(SESSION_NAME.to_owned(), path);
    let is_beside =
        |spec: &Specification| spec.directory().is_some() && notebook(spec).and_then(Path::parent) == spec.directory();
    if is_beside(spec) {
        spec.is_left_behind = false;
    } else if is_beside(before) {
        spec.is_left_behind = true;
    }
}

/// The folder to which a kernel's notebook has gone without it.
pub(super) fn folder_to_join(spec: &Specification) -> Option<&Path> {
    notebook(spec)?.parent().filter(|_| spec.is_left_behind)
}

/// The kernel works beside its notebook again, and keeps the packages of `project`.
pub(super) fn join_notebook(spec: &mut Specification, project: &Path) {
    if let Some(folder) = folder_to_join(spec).map(|folder| folder.display().to_string()) {
        set_directory(spec, folder, project);
        (spec.is_left_behind, spec.renamed) = (false, None);
    }
}

/// `project` is that of the old directory, and counts unless the kernel has one already.
fn set_directory(spec: &mut Specification, directory: String, project: &Path) {
    match spec.env.get_mut(WORKING_DIR) {
        Some(asked) => *asked = directory,
        None => spec.path = Some(directory),
    }
    spec.project.get_or_insert_with(|| project.display().to_string());
}

fn notebook(spec: &Specification) -> Option<&Path> {
    spec.env.get(SESSION_NAME).map(Path::new)
}
