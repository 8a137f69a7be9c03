//! The file that exists while a replica learns again what it lost, so that half a log does not pass for a whole one after a restart.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::wal::record::Owner;

/// The loss that a replica has found in its own state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Loss {
    /// The log was empty. The replica may only have been late for its group's founding.
    Unknown,
    /// The replica had entries that it does not have now.
    Entries,
    /// The replica's stored state is not its group's history. Its next start puts that state aside.
    History,
}

#[derive(Clone, Debug)]
pub(crate) struct Mark(PathBuf);

impl Mark {
    pub(crate) fn new(snapshots: &Path, (group, replica): &Owner) -> Self {
        Self(snapshots.join(format!("{group}-{replica}.recovers")))
    }

    pub(crate) fn read(&self) -> io::Result<Option<Loss>> {
        match fs::read(&self.0).as_deref() {
            Ok(b"") => Ok(Some(Loss::Unknown)),
            Ok(b"history") => Ok(Some(Loss::History)),
            Ok(_) => Ok(Some(Loss::Entries)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        }
    }

    /// Replaces the mark as a whole, and returns when that is durable.
    pub(crate) fn set(&self, loss: Loss) -> io::Result<()> {
        let dir = self
            .0
            .parent()
            .ok_or_else(|| io::Error::other("a mark needs a directory"))?;
        nbos_private::make_dir(dir)?;
        let draft = self.0.with_extension("draft");
        let mut file = nbos_private::create(&draft)?;
        file.write_all(match loss {
            Loss::Unknown => b"",
            Loss::Entries => b"entries",
            Loss::History => b"history",
        })?;
        file.sync_all()?;
        fs::rename(&draft, &self.0)?;
        File::open(dir)?.sync_all()
    }

    pub(crate) fn remove(&self) -> io::Result<()> {
        match fs::remove_file(&self.0) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}
