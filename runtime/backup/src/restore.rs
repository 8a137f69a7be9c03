//! Fills a new, running cluster from a backup.
//!
//! Every step only adds what is missing, so the whole restore can be repeated. Named tokens come last: users cannot log in before their
//! sessions and files are there.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use nbos_client::{Client, ImportOptions};
use nbos_objects::export::{self, Index};
use nbos_protocol::Refusal;
use nbos_protocol::backup::{self, Overview, PIECE, Piece};
use nbos_protocol::internal::ErrorCode;

use crate::contents::{Backup, Id, Session};
use crate::gateway::{self, patiently, quoted, shown};
use crate::repository::Repository;
use crate::{AT_ONCE, Progress};

/// Sessions that are created at once.
const SESSIONS_AT_ONCE: usize = 4;

/// The most pieces in one request. The gateway flushes each file.
const PIECES: usize = 256;

/// The outcome of a restore.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Restored {
    /// An earlier restore of this backup had ended already, and nothing was changed.
    pub was_done: bool,
    /// The files that were there with another content, and stayed as they were.
    pub kept: Vec<String>,
    /// The parts that the cluster did not take, each with the reason. The restore can be repeated for them.
    pub failures: Vec<String>,
}

/// Verifies the whole backup, and then brings it into a cluster that has no kernels and no named tokens.
///
/// # Errors
/// NB0180, NB0181 and NB0184 before anything is changed. NB0182, and those of the client.
pub async fn restore(
    client: &Client,
    repository: &Arc<Repository>,
    backup: &Backup,
    progress: Progress<'_>,
) -> anyhow::Result<Restored> {
    let chunk = |id| repository.chunk(&backup.name, id);
    let control = backup::join(&backup.overview, &chunk(backup.control).await?);
    let step = |step: &str| format!("{step}?backup={}", quoted(&backup.name));
    let mut restored = Restored::default();
    // The verification may take an hour, so the cluster is asked first whether it would take the backup.
    (restored.was_done, _) = gateway::split(&gateway::put(client, &step("check"), control.clone()).await?)?;
    if restored.was_done {
        return Ok(restored);
    }
    repository.verify(backup, progress).await?;
    for session in &backup.sessions {
        Index::from_json(&chunk(session.state.list).await?)?;
    }
    gateway::put(client, &step("begin"), control.clone()).await?;
    gateway::put(client, "usage", chunk(backup.usage).await?).await?;
    files(client, repository, backup, &mut restored, progress).await?;
    if let Some(index) = &backup.index {
        progress("restoring the files that hosts share".to_owned());
        let answer = gateway::put(client, "index", chunk(index.list).await?).await?;
        // A cluster on one machine has no index. The gateway's directories had these files too.
        if gateway::split::<bool>(&answer)?.0 {
            let put = |id: Id| async move { gateway::put(client, "chunk", chunk(id).await?).await.map(drop) };
            let putting = stream::iter(index.chunks.iter().copied()).map(put);
            putting.buffer_unordered(AT_ONCE).try_collect::<()>().await?;
        }
    }
    let all = backup.sessions.len();
    let importing =
        stream::iter(&backup.sessions).map(|it| async move { (it, import(client, repository, backup, it).await) });
    let mut importing = importing.buffer_unordered(SESSIONS_AT_ONCE).enumerate();
    while let Some((done, (session, imported))) = importing.next().await {
        progress(format!("restoring sessions: {} of {all}", done + 1));
        if let Err(error) = imported {
            let (kernel, error) = (&session.kernel.name, gateway::refusal(error)?);
            restored.failures.push(format!("{kernel}: {}", gateway::reason(&error)));
        }
    }
    gateway::put(client, &step("people"), control).await?;
    if restored.failures.is_empty() {
        gateway::put(client, &step("end"), Bytes::new()).await?;
    }
    Ok(restored)
}

/// Brings one kernel of a backup, with its shares and notebook sessions, into a cluster that lacks it. `kernel` is the beginning of its id.
/// Returns the kernel's name.
///
/// # Errors
/// As [`restore`].
pub async fn restore_kernel(
    client: &Client,
    repository: &Arc<Repository>,
    backup: &Backup,
    kernel: &str,
    progress: Progress<'_>,
) -> anyhow::Result<String> {
    let refused = |why: String| ErrorCode::RestoreRefused.refusal(why).into();
    let meant = backup.sessions.iter().filter(|it| it.kernel.id.starts_with(kernel));
    let meant: Vec<&Session> = meant.collect();
    let [session] = meant[..] else {
        let (name, count) = (&backup.name, meant.len());
        return Err(refused(format!(
            "backup {name} has {count} kernels whose id begins with `{kernel}`"
        )));
    };
    let chunks = session
        .state
        .chunks
        .iter()
        .copied()
        .chain([session.state.list, backup.control]);
    repository.verify_chunks(backup, chunks.collect(), progress).await?;
    let overview = Overview {
        kernels: vec![session.kernel.clone()],
        ..backup.overview.clone()
    };
    let control = backup::join(&overview, &repository.chunk(&backup.name, backup.control).await?);
    gateway::put(client, "check-kernel", control.clone()).await?;
    own_directory(client, repository, backup, session).await?;
    import(client, repository, backup, session).await?;
    gateway::put(client, "kernel", control).await?;
    Ok(session.kernel.name.clone())
}

/// A kernel without a notebook works in a directory of its own, whose files the cluster deletes with the kernel.
async fn own_directory(
    client: &Client,
    repository: &Repository,
    backup: &Backup,
    session: &Session,
) -> anyhow::Result<()> {
    let chunk = |id| repository.chunk(&backup.name, id);
    let Some(files) = &backup.index else { return Ok(()) };
    let Index { kernel, spec, .. } = Index::from_json(&chunk(session.state.list).await?)?;
    let part = format!("own-directory?id={}", spec.directory_of(kernel));
    let needed: BTreeSet<Id> = match gateway::put(client, &part, chunk(files.list).await?)
        .await
        .map_err(gateway::refusal)
    {
        Ok(answer) => gateway::split(&answer)?.0,
        // The gateway of an earlier release restores the session alone.
        Err(Ok(error)) if error.status() == Some(404) => return Ok(()),
        Err(error) => return Err(error?.into()),
    };
    for id in files.chunks.iter().filter(|id| needed.contains(id)) {
        gateway::put(client, "chunk", chunk(*id).await?).await?;
    }
    Ok(())
}

async fn import(
    client: &Client,
    repository: &Arc<Repository>,
    backup: &Backup,
    session: &Session,
) -> anyhow::Result<()> {
    let index = repository.chunk(&backup.name, session.state.list).await?;
    let mut options = ImportOptions::default();
    (options.trust, options.restore) = (true, true);
    let archive = || {
        let (repository, name) = (Arc::clone(repository), backup.name.clone());
        let read = move |id: Id| {
            let (repository, name) = (Arc::clone(&repository), name.clone());
            async move { Ok::<_, Refusal>(export::entry(id.0, repository.chunk(&name, id).await?)) }
        };
        let entries = stream::iter(session.state.chunks.clone()).map(read).buffered(2);
        let entries = entries
            .map_ok(|parts| stream::iter(parts.map(Ok::<_, Refusal>)))
            .try_flatten();
        let whole = stream::iter([Ok(export::head(&index))]).chain(entries);
        whole.chain(stream::iter([Ok(export::END)])).map_err(io::Error::other)
    };
    patiently(|| client.import(archive(), &options)).await?;
    Ok(())
}

/// Sends the files in their order, many small ones in one request.
async fn files(
    client: &Client,
    repository: &Repository,
    backup: &Backup,
    restored: &mut Restored,
    progress: Progress<'_>,
) -> anyhow::Result<()> {
    let pieces = backup.files.iter().enumerate().flat_map(|(number, copied)| {
        // An empty file, a folder and a link are one piece without bytes.
        let ids = copied.pieces.iter().copied().map(Some);
        let ids = ids.chain(copied.pieces.is_empty().then_some(None));
        (0..)
            .step_by(PIECE)
            .zip(ids)
            .map(move |(at, id)| (number, copied, at, id))
    });
    let reading = stream::iter(pieces).map(|(number, copied, at, id)| async move {
        let bytes = match id {
            Some(id) => repository.chunk(&backup.name, id).await?,
            None => Bytes::new(),
        };
        let (file, size) = (copied.file.clone(), bytes.len());
        Ok::<_, Refusal>((number, Piece { file, at, size }, bytes))
    });
    let mut reading = reading.buffered(AT_ONCE);
    let (mut list, mut content) = (Vec::new(), Vec::new());
    while let Some((number, piece, bytes)) = reading.try_next().await? {
        list.push(piece);
        content.extend_from_slice(&bytes);
        if list.len() == PIECES || content.len() >= PIECE {
            progress(format!("restoring files: {number} of {}", backup.files.len()));
            write(client, &mut list, &mut content, restored).await?;
        }
    }
    write(client, &mut list, &mut content, restored).await
}

async fn write(
    client: &Client,
    list: &mut Vec<Piece>,
    content: &mut Vec<u8>,
    restored: &mut Restored,
) -> anyhow::Result<()> {
    let answer = gateway::put(client, "files", backup::join(list, content)).await?;
    let outcomes: Vec<Result<bool, String>> = gateway::split(&answer)?.0;
    for (piece, outcome) in list.drain(..).zip(outcomes) {
        match outcome {
            Ok(false) if piece.at == 0 => restored.kept.push(shown(&piece.file.path)),
            Ok(_) => {}
            Err(why) => restored.failures.push(format!("{}: {why}", shown(&piece.file.path))),
        }
    }
    restored.failures.dedup();
    content.clear();
    Ok(())
}
