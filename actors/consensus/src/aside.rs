//! Puts stored state that cannot be used aside, so that its replica can learn the state again from the others. Nothing is deleted: the
//! directory `aside` keeps it until an admin removes it.
//!
//! The mark of a loss is always written first. So a crash at any step leaves either the same damage, or a replica that knows of its loss.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use nbos_protocol::internal::Coded;
use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;

use crate::error::Error;
use crate::groups::{LOG, SNAPSHOTS};
use crate::mark::{Loss, Mark};
use crate::snapshot::SnapshotFile;
use crate::types::{Entry, LogId, SnapshotMeta};
use crate::wal::record::{self, Kind, Owner};
use crate::wal::{Log, salvage_owners};

/// Whether other nodes have a replica's state too.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Copies {
    Elsewhere,
    OnlyHere,
}

/// Moves a node's damaged log (`NB0301`) and its snapshots aside, and returns where they are. `dir` is that of [`crate::Groups::open`],
/// which then finds an empty log. No replica that the log had begins empty: each waits until it has learned its state from the others.
///
/// # Errors
/// When files cannot be moved.
pub fn put_log_aside(dir: &Path) -> io::Result<PathBuf> {
    let owners = salvage_owners(&dir.join(LOG))?;
    let place = place(dir, "all")?;
    move_into(&dir.join(SNAPSHOTS), &place)?;
    for owner in &owners {
        Mark::new(&dir.join(SNAPSHOTS), owner).set(Loss::Entries)?;
    }
    move_into(&dir.join(LOG), &place)?;
    Ok(place)
}

/// Checks a replica's snapshot before the replica starts, and puts aside what it cannot start from. Returns the last entry of the snapshot
/// that stays.
///
/// # Errors
/// [`Error::SnapshotDamaged`] when the damaged snapshot is the only copy, or cannot be moved.
pub(crate) async fn mend(dir: &Path, log: &Log, owner: &Owner, copies: Copies) -> Result<Option<LogId>, Error> {
    let failed = |error: io::Error| Error::LogFailed { why: error.to_string() };
    let snapshots = dir.join(SNAPSHOTS);
    let (file, mark) = (SnapshotFile::new(&snapshots, owner), Mark::new(&snapshots, owner));
    let mut store = log.store(owner);
    let state = store.get_log_state().await.map_err(failed)?;
    let is_forked = mark.read().map_err(failed)? == Some(Loss::History);
    let error = match read_meta(&file)
        .await
        .map(|meta| meta.and_then(|meta| meta.last_log_id))
    {
        _ if is_forked => Error::forked(&owner.0, owner.1),
        Ok(last) if last >= state.last_purged_log_id => return Ok(last),
        Ok(_) => file.damaged("it is missing, or older than the beginning of the log"),
        Err(error) => error,
    };
    // A log that still has all its entries needs no snapshot.
    let is_enough = !is_forked && state.last_purged_log_id.is_none();
    if !is_enough && copies == Copies::OnlyHere {
        return Err(error);
    }
    let entries = store.try_get_log_entries(..).await.map_err(failed)?;
    let (dir, moved, marked) = (dir.to_owned(), (owner.clone(), file.clone()), mark.clone());
    let moving = tokio::task::spawn_blocking(move || {
        let (owner, file) = moved;
        if !is_forked && !is_enough {
            marked.set(Loss::Entries)?;
        }
        let place = place(&dir, &format!("{}-{}", owner.0, owner.1))?;
        keep_entries(&place, &owner, &entries)?;
        move_into(file.path(), &place).map(|()| place)
    });
    let place = moving.await.map_err(io::Error::other).flatten();
    let place = place.map_err(|why| file.damaged(&format!("{error}; it cannot be put aside: {why}")))?;
    tracing::warn!(code = %error.error_code(), %error, place = %place.display(), "stored state of a replica is put aside");
    if !is_enough {
        log.forget(owner).await?;
        mark.set(Loss::Entries).map_err(failed)?;
    }
    Ok(None)
}

pub(crate) async fn read_meta(file: &SnapshotFile) -> Result<Option<SnapshotMeta>, Error> {
    let reading = file.clone();
    let read = tokio::task::spawn_blocking(move || Ok(reading.read()?.map(|(meta, _)| meta)));
    read.await.map_err(|error| file.damaged(&error.to_string()))?
}

/// Makes a directory that says when and what was put aside.
fn place(dir: &Path, what: &str) -> io::Result<PathBuf> {
    let aside = dir.join("aside");
    let place = aside.join(format!("{}-{what}", nbos_protocol::time::now_ms()));
    nbos_private::make_dir(&aside)?;
    nbos_private::make_dir(&place)?;
    File::open(aside)?.sync_all()?;
    File::open(dir)?.sync_all()?;
    Ok(place)
}

/// Writes a replica's entries as records of the log, which it shares with other replicas and therefore cannot move.
fn keep_entries(place: &Path, owner: &Owner, entries: &[Entry]) -> io::Result<()> {
    let mut file = nbos_private::create(&place.join("entries"))?;
    for entry in entries {
        let mut bytes = Vec::new();
        record::write(&mut bytes, Kind::Entry, owner, |out| record::put_entry(out, entry));
        file.write_all(&bytes)?;
    }
    file.sync_all()?;
    File::open(place)?.sync_all()
}

/// Moves a file or directory if it exists, and returns when that is durable.
fn move_into(path: &Path, place: &Path) -> io::Result<()> {
    let (Some(from), Some(name), true) = (path.parent(), path.file_name(), path.try_exists()?) else {
        return Ok(());
    };
    fs::rename(path, place.join(name))?;
    File::open(place)?.sync_all()?;
    File::open(from)?.sync_all()
}
