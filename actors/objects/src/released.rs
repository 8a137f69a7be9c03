//! Released items that working code no longer uses. They keep their paths and their behaviour.

use std::path::Path;

use nbos_mesh::Mesh;
use nbos_protocol::Code;
use nbos_protocol::internal::Coded;
use nbos_supervision::SupervisorHandle;

use crate::{Error, Objects, Options};

impl Error {
    /// The stable code; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> Code {
        self.error_code().into()
    }
}

impl Objects {
    /// Opens the store with the default options, see [`Objects::open_with`].
    ///
    /// # Errors
    /// [`Error::Storage`], [`Error::Supervision`].
    pub async fn open(dir: &Path, mesh: &Mesh, supervisor: &SupervisorHandle) -> Result<Self, Error> {
        Self::open_with(dir, &Options::default(), mesh, supervisor).await
    }
}
