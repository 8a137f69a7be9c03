//! Released items that working code no longer uses. They keep their paths and their behaviour.

use std::path::Path;

pub use crate::{IndexClient as Register, IndexService as Registrar, SharedDirectoryProbe as Lookout};

impl crate::Files {
    /// What the user of a directory is to be told: what is not as it should be, and which files were changed in two places after `since`.
    pub fn news(&self, folder: &Path, since: u64) -> Vec<String> {
        self.notices(folder, since).iter().map(ToString::to_string).collect()
    }
}
