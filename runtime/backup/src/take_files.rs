//! Copies a gateway's directories into a backup: the notebooks, and whatever lies beside them.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};
use nbos_client::Client;
use nbos_protocol::backup::{File, Kind, PIECE};

use crate::contents::{Backup, Copied};
use crate::gateway::{self, quoted, shown};
use crate::repository::Writer;
use crate::{AT_ONCE, Progress};

/// A file that changes while it is read is read this often. A log that a cell writes never rests, so the last copy is kept.
const ATTEMPTS: usize = 3;

enum Reading {
    Whole(Copied),
    Changing(Copied),
}

/// `before` has the files of an earlier backup.
pub(crate) async fn copy(
    client: &Client,
    writer: &Writer<'_>,
    before: Vec<Copied>,
    backup: &mut Backup,
    progress: Progress<'_>,
) -> anyhow::Result<()> {
    let (gaps, notes) = (backup.gaps.len(), backup.notes.len());
    if walk(client, writer, before, backup, progress).await? {
        // A listed file is gone. It may have a new name, or another gateway with its own disk may have taken over from a lost one.
        backup.gaps.truncate(gaps);
        backup.notes.truncate(notes);
        walk(client, writer, std::mem::take(&mut backup.files), backup, progress).await?;
    }
    Ok(())
}

/// Copies all that the gateway lists. Gives true when a file or folder was gone before it could be read.
async fn walk(
    client: &Client,
    writer: &Writer<'_>,
    before: Vec<Copied>,
    backup: &mut Backup,
    progress: Progress<'_>,
) -> anyhow::Result<bool> {
    let mut is_any_gone = false;
    let before: BTreeMap<&str, &Copied> = before.iter().map(|it| (it.file.path.as_str(), it)).collect();
    let unchanged = |file: &File| {
        let same = before.get(file.path.as_str()).filter(|it| it.file == *file)?;
        same.pieces.iter().all(|id| writer.has(id)).then(|| (*same).clone())
    };
    let mut folders = backup.overview.folders.clone();
    while let Some(folder) = folders.pop() {
        progress(format!("copying files: {}", backup.files.len()));
        let listed = gateway::get(client, &format!("folder?path={}", quoted(&folder))).await;
        let files: Vec<File> = match listed {
            Ok(answer) => gateway::split(&answer)?.0,
            Err(error) => {
                is_any_gone |= note_gap(backup, &folder, error.into())?;
                continue;
            }
        };
        let unchanged = &unchanged;
        let copying = stream::iter(files).map(|file| async move {
            let copied = match unchanged(&file) {
                Some(copied) => Ok(Reading::Whole(copied)),
                None => read(client, writer, &file).await,
            };
            (file, copied)
        });
        let mut copying = copying.buffer_unordered(AT_ONCE);
        while let Some((file, copied)) = copying.next().await {
            match copied {
                Ok(Reading::Whole(copied)) => backup.files.push(copied),
                Ok(Reading::Changing(copied)) => {
                    backup
                        .notes
                        .push(format!("{} changed while it was copied", shown(&file.path)));
                    backup.files.push(copied);
                }
                Err(error) => is_any_gone |= note_gap(backup, &file.path, error)?,
            }
            folders.extend((file.kind == Kind::Folder).then_some(file.path));
        }
    }
    backup.files.sort_by(|one, other| one.file.path.cmp(&other.file.path));
    Ok(is_any_gone)
}

/// A file that was deleted meanwhile is no gap, and gives true.
fn note_gap(backup: &mut Backup, path: &str, error: anyhow::Error) -> anyhow::Result<bool> {
    let error = gateway::refusal(error)?;
    let is_gone = error.status() == Some(404);
    if !is_gone {
        backup
            .gaps
            .push(format!("{}: {}", shown(path), gateway::reason(&error)));
    }
    Ok(is_gone)
}

async fn read(client: &Client, writer: &Writer<'_>, listed: &File) -> anyhow::Result<Reading> {
    let mut copied = Copied {
        file: listed.clone(),
        pieces: Vec::new(),
    };
    if listed.kind != Kind::File {
        return Ok(Reading::Whole(copied));
    }
    let mut newest = listed.clone();
    for _ in 0..ATTEMPTS {
        let (expected, mut size) = (newest.clone(), 0);
        copied.pieces.clear();
        // The size bounds the reading, because a cell may append faster than this reads.
        for at in (0..expected.size).step_by(PIECE) {
            let answer = gateway::get(client, &format!("file?path={}&at={at}", quoted(&listed.path))).await?;
            let (after, piece): (File, _) = gateway::split(&answer)?;
            let length = piece.len();
            (newest, size) = (after, size + length as u64);
            copied.pieces.push(writer.put(piece).await?);
            if length < PIECE {
                break;
            }
        }
        copied.file = File { size, ..expected };
        if copied.file == newest {
            return Ok(Reading::Whole(copied));
        }
    }
    Ok(Reading::Changing(copied))
}
