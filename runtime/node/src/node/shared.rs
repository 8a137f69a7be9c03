//! The shared folders as this machine has them.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use nbos_control::ControlHandle;
use nbos_isolation::internal::{SharedFolder, SharedFolders};
use nbos_protocol::Refusal;
use nbos_protocol::internal::{ADMIN, ErrorCode};

use super::Boot;

impl Boot<'_> {
    /// Refuses a folder that would give its users more than its own files. A folder may be missing, as when its file server is down.
    pub(super) fn shared_folders(&self, control: &ControlHandle) -> Result<SharedFolders, Refusal> {
        let (kernels, mut folders) = (self.kernels(), self.config.shared.clone());
        let homes = self
            .config
            .users
            .options
            .homes
            .as_deref()
            .unwrap_or_else(|| Path::new("users"));
        let homes = real(&kernels.notebooks.join(homes));
        let mut taken = vec![
            ("the state directory".to_owned(), real(&kernels.state)),
            ("the notebook directory".to_owned(), real(&kernels.notebooks)),
            ("the home folders".to_owned(), homes.clone()),
            ("the node's sockets".to_owned(), real(self.sockets)),
        ];
        for (name, folder) in &mut folders {
            folder.path = real(&folder.path);
            let (path, code) = (&folder.path, ErrorCode::SharedFolderUnusable);
            let refusal = |why| code.refusal(format!("[shared.{name}]: {} cannot be shared: {why}", path.display()));
            if let Some((other, _)) = taken
                .iter()
                .find(|(_, it)| it.starts_with(path) || path.starts_with(it))
            {
                return Err(refusal(format!("it overlaps {other}")));
            }
            let checked = match kernels.is_isolated() && !folder.write.is_empty() {
                true => SharedFolder::check_for_writers(path),
                false => path.read_dir().map(drop),
            };
            match checked {
                Err(error) if error.kind() == ErrorKind::Other => return Err(refusal(error.to_string())),
                Err(error) => tracing::warn!(%code, folder = name, %error, "shared folder cannot be read"),
                Ok(()) => {}
            }
            taken.push((format!("[shared.{name}]"), path.clone()));
        }
        let rules = self.rules(control);
        Ok(SharedFolders::new(folders, homes.join(ADMIN), move |person| {
            rules.get().users.groups_of(person)
        }))
    }
}

/// The path without links, as far as it exists.
fn real(path: &Path) -> PathBuf {
    let below_parent = || Some(real(path.parent()?).join(path.file_name()?));
    path.canonicalize()
        .ok()
        .or_else(below_parent)
        .unwrap_or_else(|| path.to_owned())
}
