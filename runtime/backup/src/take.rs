//! Takes a backup of a running cluster.
//!
//! The control state comes first and says which sessions there are. Each session is then one committed state of its own log. The files come
//! last, so they are at least as new as the sessions that wrote them.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use nbos_client::{Client, Error};
use nbos_objects::export::Index;
use nbos_protocol::Level;
use nbos_protocol::backup::{KernelName, Overview};
use nbos_protocol::internal::{ErrorCode, Gaps};
use nbos_protocol::time::{iso8601, now_us};

use crate::contents::{Backup, Id, Part, Session};
use crate::gateway::{self, patiently};
use crate::repository::{Repository, Writer, Written};
use crate::{AT_ONCE, Progress, take_files};

/// Sessions that are copied at once. Most are small, and wait for their logs longer than for their bytes.
const SESSIONS_AT_ONCE: usize = 4;

/// A list is read again this often when one of its chunks is gone. The chunks that have arrived stay, so each attempt has less to do.
const ATTEMPTS: usize = 3;

/// Whether a backup relies on what its repository has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reuse {
    /// Chunks that are there are not copied, and files whose size and time have not changed are not read.
    Unchanged,
    /// Everything is copied again, which replaces damaged chunks.
    Nothing,
}

/// Adds a backup to the repository. A session or file that the cluster cannot give is named in [`Backup::gaps`].
///
/// # Errors
/// NB0181, NB0182, and those of the client. The repository then has no new backup, and the next call reuses what was copied.
pub async fn take(
    client: &Client,
    repository: &Repository,
    reuse: Reuse,
    progress: Progress<'_>,
) -> anyhow::Result<(Backup, Written)> {
    let name = format!(
        "{}Z",
        iso8601(now_us())[.."2026-01-01T00:00:00.000".len()].replace(':', "-")
    );
    let newest = match repository.names().await?.last() {
        Some(newest) => repository.readable(newest).await?,
        None => None,
    };
    // A wrong address or token is told at once, and before a directory is made.
    let (overview, control): (Overview, _) = match client.backup_part("control").await {
        Err(error) if error.status() == Some(503) => gateway::split(&gateway::get(client, "control").await?)?,
        answer => gateway::split(&answer?)?,
    };
    if overview.level > Level::NEWEST.0 {
        let why = "the cluster runs a newer version of nbos; take the backup with that version";
        return Err(ErrorCode::BackupNewer.refusal(why).into());
    }
    let writer = repository.writer()?;
    if reuse == Reuse::Unchanged {
        writer.reuse_chunks().await?;
    }
    let mut backup = Backup {
        name,
        gaps: Vec::new(),
        notes: Vec::new(),
        control: writer.put(control).await?,
        usage: writer.put(gateway::get(client, "usage").await?).await?,
        overview,
        sessions: Vec::new(),
        index: None,
        files: Vec::new(),
    };
    sessions(client, &writer, &mut backup, progress).await?;
    if backup.overview.has_index {
        progress("copying the files that hosts share".to_owned());
        index(client, &writer, &mut backup).await?;
        if backup.overview.level >= Level::GAPS.0 {
            let (staying, _): (Vec<(String, String)>, _) = gateway::split(&gateway::get(client, "staying").await?)?;
            let note = |(path, host)| {
                format!("the backup lacks the newest version of {path:?}, which is on {host} alone (NB0914)")
            };
            backup.notes.extend(staying.into_iter().map(note));
        }
    }
    let before = newest.filter(|_| reuse == Reuse::Unchanged);
    let before = before.map(|(_, backup)| backup.files).unwrap_or_default();
    take_files::copy(client, &writer, before, &mut backup, progress).await?;
    let written = writer.commit(&backup).await?;
    Ok((backup, written))
}

async fn sessions(
    client: &Client,
    writer: &Writer<'_>,
    backup: &mut Backup,
    progress: Progress<'_>,
) -> anyhow::Result<()> {
    let kernels = backup.overview.kernels.clone();
    let all = kernels.len();
    let copying = stream::iter(kernels).map(|kernel| async { (session(client, writer, &kernel).await, kernel) });
    let mut copying = copying.buffer_unordered(SESSIONS_AT_ONCE).enumerate();
    progress(format!("copying sessions: 0 of {all}"));
    while let Some((done, (state, kernel))) = copying.next().await {
        progress(format!("copying sessions: {} of {all}", done + 1));
        match state.map_err(gateway::refusal) {
            Ok((state, gaps)) => {
                // A backup is complete if it has all that the cluster has.
                let list = if gaps.is_pending {
                    &mut backup.gaps
                } else {
                    &mut backup.notes
                };
                list.extend(
                    (!gaps.is_empty()).then(|| format!("{}: {}: {gaps}", kernel.name, ErrorCode::StateHasGaps)),
                );
                backup.sessions.push(Session { kernel, state });
            }
            Err(Ok(error)) if is_shut_down(&error) => {}
            Err(Ok(error)) => backup
                .gaps
                .push(format!("{}: {}", kernel.name, gateway::reason(&error))),
            Err(Err(error)) => return Err(error),
        }
    }
    backup
        .sessions
        .sort_by(|one, other| one.kernel.id.cmp(&other.kernel.id));
    Ok(())
}

fn is_shut_down(error: &Error) -> bool {
    error.status() == Some(404) && error.is_refused_with(ErrorCode::NoSuchKernel)
}

async fn session(client: &Client, writer: &Writer<'_>, kernel: &KernelName) -> anyhow::Result<(Part, Gaps)> {
    let mut attempt = 1;
    loop {
        let held = patiently(|| client.hold_session(&kernel.id)).await?;
        let image = Index::from_json(&held.index)?.image;
        let chunks: Vec<Id> = image.chunks().into_iter().map(Id).collect();
        let hold = &held.hold;
        let read = |id: Id| async move { client.held_chunk(hold, &id.0.to_string()).await };
        let copied = copy_chunks(writer, &chunks, |id| patiently(move || read(id))).await;
        // A hold that is not released ends by itself.
        let _ = client.release_hold(hold).await;
        match copied.map_err(gateway::refusal) {
            Ok(()) => {
                let list = writer.put(held.index).await?;
                return Ok((Part { list, chunks }, image.gaps()));
            }
            Err(Ok(_)) if attempt < ATTEMPTS => attempt += 1,
            Err(error) => return Err(error?.into()),
        }
    }
}

/// The index is kept even if some of its chunks are lost, because the other files need it.
async fn index(client: &Client, writer: &Writer<'_>, backup: &mut Backup) -> anyhow::Result<()> {
    for attempt in 1..=ATTEMPTS {
        let (mut chunks, list): (Vec<Id>, _) = gateway::split(&gateway::get(client, "index").await?)?;
        let read = |id: Id| async move { gateway::get(client, &format!("chunk?id={}", id.0)).await };
        let copying = stream::iter(&chunks).map(|id| copy_chunks(writer, std::slice::from_ref(id), read));
        let mut copying = copying.buffer_unordered(AT_ONCE);
        while let Some(copied) = copying.next().await {
            copied.or_else(|error| gateway::refusal(error).map(drop))?;
        }
        drop(copying);
        let all = chunks.len();
        chunks.retain(|id| writer.has(id));
        let lost = all - chunks.len();
        if lost > 0 && attempt < ATTEMPTS {
            continue;
        } else if lost > 0 {
            let why = format!("files that hosts share: no host gave {lost} of their {all} chunks");
            backup.gaps.push(why);
        }
        let list = writer.put(list).await?;
        backup.index = Some(Part { list, chunks });
        break;
    }
    Ok(())
}

/// Copies the chunks that the repository lacks.
async fn copy_chunks<F>(writer: &Writer<'_>, chunks: &[Id], read: impl Fn(Id) -> F) -> anyhow::Result<()>
where
    F: Future<Output = Result<Bytes, Error>>,
{
    let read = &read;
    let copy = |id: Id| async move {
        match writer.put(read(id).await?).await? == id {
            true => anyhow::Ok(()),
            false => Err(ErrorCode::AnswerNotUnderstood
                .refusal(format!("chunk {} came damaged", id.0))
                .into()),
        }
    };
    let missing = chunks.iter().copied().filter(|id| !writer.has(id));
    stream::iter(missing)
        .map(copy)
        .buffer_unordered(AT_ONCE)
        .try_collect()
        .await
}
