//! The kernel that a killed relay left in the cluster, noted beside its connection file.

use std::fs;
use std::path::{Path, PathBuf};

use crate::client::Client;

pub(super) struct Orphan {
    note: PathBuf,
}

impl Orphan {
    pub(super) fn beside(connection_file: &Path) -> Self {
        Self {
            note: connection_file.with_extension("nbos-kernel"),
        }
    }

    pub(super) fn note(&self, kernel: &str) {
        if let Err(error) = fs::write(&self.note, kernel) {
            tracing::warn!(path = %self.note.display(), %error, "cannot note the kernel");
        }
    }

    /// Ends the noted kernel, if there is one. The note stays where the cluster cannot be asked.
    pub(super) async fn end(&self, client: &Client) {
        let Ok(kernel) = fs::read_to_string(&self.note) else {
            return;
        };
        match client.delete_kernel(&kernel).await {
            Err(error) if error.status() != Some(404) => tracing::warn!(kernel, %error, "cannot end the kernel"),
            _ => drop(fs::remove_file(&self.note)),
        }
    }
}
