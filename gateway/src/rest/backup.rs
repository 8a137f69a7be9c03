//! `/api/cluster/backup/…`: the parts of a cluster that `nbos backup` reads and `nbos restore` writes. Sessions have the routes of holds
//! and imports.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use actix_web::http::header::CACHE_CONTROL;
use actix_web::{HttpResponse, web};
use bytes::Bytes;
use futures_util::future::join_all;
use nbos_control::internal::Backup;
use nbos_control::{ControlState, KernelRecord};
use nbos_files::internal::{restore_own_directory, staying_elsewhere};
use nbos_files::{Files, Folders};
use nbos_objects::BlobId;
use nbos_protocol::backup::{KernelName, Overview, Piece, join, split};
use nbos_protocol::internal::{ADMIN, Coded, ErrorCode};
use nbos_protocol::{KernelId, Level, Refusal};
use nbos_web::{Body, Caller, Error};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::app::App;

/// The name of the notebook directory among the [`Folders`].
const NOTEBOOKS: &str = "notebooks";

/// The control state of hundreds of people, and the index of 200 000 files, have tens of megabytes.
const MAX_BODY: usize = 128 << 20;

/// A disk that takes longer has gone away, as file servers do. Files of other hosts that take longer go on coming.
const DISK_WITHIN: Duration = Duration::from_secs(60);

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Asked {
    /// The folder or file, beginning with the name of one of the gateway's directories.
    path: String,
    /// The position in the file.
    at: u64,
    /// The chunk's name, or the kernel's id.
    id: String,
    /// The name of the backup that is restored.
    backup: String,
}

/// The directories of a gateway that a backup has. `own` are those of its node.
pub(crate) fn folders(contents: &nbos_contents::Options, own: Vec<(&'static str, PathBuf)>) -> Folders {
    let root = contents.root.clone().unwrap_or_else(|| ".".into());
    let root = root
        .canonicalize()
        .or_else(|_| std::path::absolute(&root))
        .unwrap_or(root);
    let homes = contents.homes.as_ref().map(|homes| root.join(homes));
    let homes = homes.map(|homes| homes.canonicalize().unwrap_or(homes));
    let homes = homes
        .filter(|homes| !homes.starts_with(&root))
        .map(|homes| ("homes", homes));
    let roots = own.into_iter().chain(homes).chain([(NOTEBOOKS, root)]);
    Folders::new(roots, contents.closed.clone())
}

pub(super) async fn read(
    part: web::Path<String>,
    asked: web::Query<Asked>,
    caller: Caller,
    app: web::Data<App>,
) -> Result<HttpResponse, Error> {
    check_caller(&caller)?;
    let Asked { path, at, id, .. } = asked.into_inner();
    let body = match part.as_str() {
        "control" => {
            let state = app.cluster.control.newest().await?;
            join(&overview(&app, &state), &state.copy())
        }
        "usage" => app.accounts.copy().await.map_err(Error::Refused)?,
        "index" => {
            let (copy, chunks) = index(&app)?.copy_index().await.map_err(unanswered)?;
            join(&chunks.iter().map(BlobId::to_string).collect::<Vec<_>>(), &copy)
        }
        "staying" => {
            let files = index(&app)?.clone();
            join(
                &on_disk(&app, path, move |_, _| Ok(staying_elsewhere(&files))).await?,
                &[],
            )
        }
        "chunk" => {
            let id = BlobId::from_hex(&id).ok_or_else(|| Error::BadRequest("this is no chunk's name".to_owned()))?;
            index(&app)?.copy_chunk(id).await.map_err(|error| match error {
                nbos_objects::Error::NotFound(id) => Error::NoSuchFile(id.to_string()),
                error => Error::Refused(error.refusal()),
            })?
        }
        "folder" => {
            // The gateway's disk gets what cells have written on other hosts, so that a cluster without an index can be restored too.
            if let (Some(files), Some(root)) = (&app.files, app.folders.roots().get(path.as_str()))
                && root.is_dir()
                && tokio::time::timeout(DISK_WITHIN, files.bring(root)).await.is_err()
            {
                return Err(Error::DiskSilent(DISK_WITHIN));
            }
            join(&on_disk(&app, path, |folders, path| folders.list(path)).await?, &[])
        }
        "file" => {
            let (file, piece) = on_disk(&app, path, move |folders, path| folders.read(path, at)).await?;
            join(&file, &piece)
        }
        other => return Err(Error::NoSuchPage(other.to_owned())),
    };
    Ok(HttpResponse::Ok().insert_header((CACHE_CONTROL, "no-store")).body(body))
}

pub(super) async fn write(
    part: web::Path<String>,
    asked: web::Query<Asked>,
    caller: Caller,
    app: web::Data<App>,
    body: Body,
) -> Result<HttpResponse, Error> {
    check_caller(&caller)?;
    let (body, control) = (body.bytes(MAX_BODY).await?, &app.cluster.control);
    let mut answer = Bytes::new();
    match part.as_str() {
        "check" => {
            let state = control.newest().await?;
            answer = join(&state.has_restored(&asked.backup).map_err(refused)?, &[]);
            copy_of(&app, &body)?;
        }
        "begin" => {
            let ((_, copy), state) = (copy_of(&app, &body)?, control.newest().await?);
            state.has_restored(&asked.backup).map_err(refused)?;
            control.begin_restore(&asked.backup).await?;
            control.change_each(copy.documents(&state)).await?;
        }
        "usage" => app.accounts.restore(&body).await.map_err(refused)?,
        "files" => answer = join(&write_files(&app, &body).await?, &[]),
        "index" => {
            if let Some(files) = &app.files {
                files.restore_index(&body).await.map_err(unanswered)?;
            }
            answer = join(&app.files.is_some(), &[]);
        }
        "own-directory" => {
            let id =
                KernelId::parse(&asked.id).ok_or_else(|| Error::BadRequest("this is no kernel's id".to_owned()))?;
            let (state, mut chunks) = (control.newest().await?, BTreeSet::new());
            // A fork that works in the directory has kept it, and may have changed it.
            let is_unused = state.kernels.values().all(|it| it.spec.directory_of(it.id) != id);
            if let Some(files) = app.files.as_ref().filter(|_| is_unused) {
                chunks = restore_own_directory(files, &body, &id.to_string())
                    .await
                    .map_err(unanswered)?;
            }
            answer = join(&chunks.iter().map(BlobId::to_string).collect::<Vec<_>>(), &[]);
        }
        "chunk" => {
            let stored = index(&app)?.restore_chunk(BlobId::of(&body), body).await;
            stored.map_err(|error| Error::Refused(error.refusal()))?;
        }
        "people" => {
            let ((overview, copy), state) = (copy_of(&app, &body)?, control.newest().await?);
            if !overview.has_index {
                share_directories(&app, &state).await;
            }
            control.change_each(copy.sessions(&state, &kernels(&overview))).await?;
            control.change_each(copy.people(&state)).await?;
        }
        "end" => control.end_restore(&asked.backup).await?,
        "check-kernel" => drop(copy_of(&app, &body)?),
        "kernel" => {
            let ((overview, copy), state) = (copy_of(&app, &body)?, control.newest().await?);
            control.change_each(copy.sessions(&state, &kernels(&overview))).await?;
        }
        other => return Err(Error::NoSuchPage(other.to_owned())),
    }
    Ok(HttpResponse::Ok().body(answer))
}

/// Other admins do not see the files of all users.
fn check_caller(caller: &Caller) -> Result<(), Error> {
    match caller.name() == ADMIN {
        true => Ok(()),
        false => Err(Error::Forbidden("backups need a token of the user admin".to_owned())),
    }
}

fn overview(app: &App, state: &ControlState) -> Overview {
    let replicated = state.kernels.values().filter(|it| !state.foreign.contains(&it.id));
    Overview {
        // The release before can read the backup for as long as the cluster can go back to it.
        level: state.level().max(Level::RULES).0,
        notebooks: notebooks(app),
        folders: app.folders.roots().keys().map(|name| (*name).to_owned()).collect(),
        has_index: app.files.is_some(),
        kernels: replicated.map(|record| kernel(state, record)).collect(),
    }
}

pub(super) fn kernel(state: &ControlState, record: &KernelRecord) -> KernelName {
    let (id, owner) = (record.id.to_string(), record.spec.owner());
    let session = state.sessions.values().find(|session| session.kernel == record.id);
    let notebook = session.map(|session| format!(" ({:?})", session.path));
    let name = format!("kernel {id} of {owner}{}", notebook.unwrap_or_default());
    KernelName { id, name }
}

fn kernels(overview: &Overview) -> BTreeSet<KernelId> {
    let ids = overview.kernels.iter().filter_map(|it| KernelId::parse(&it.id));
    ids.collect()
}

fn notebooks(app: &App) -> String {
    app.folders.roots()[NOTEBOOKS].display().to_string()
}

/// Reads a backup's control state, if this cluster can take the backup.
fn copy_of(app: &App, body: &Bytes) -> Result<(Overview, Backup), Error> {
    let (overview, bytes): (Overview, _) = parts(body)?;
    if overview.level > Level::NEWEST.0 {
        let why = "the backup was made by a newer version of nbos than this cluster runs";
        return Err(refused(ErrorCode::BackupNewer.refusal(why)));
    }
    let (there, here) = (&overview.notebooks, notebooks(app));
    if *there != here {
        return Err(refused(ErrorCode::RestoreRefused.refusal(format!(
            "the backup's sessions and packages know their notebooks in {there}, and this cluster has them in {here}; set `[gateway] notebooks = {there:?}`"
        ))));
    }
    Ok((overview, Backup::read(&bytes).map_err(|it| refused(it.into()))?))
}

/// For each piece: whether the disk has its file now or another one, or why it was not written.
async fn write_files(app: &App, body: &Bytes) -> Result<Vec<Result<bool, String>>, Error> {
    let (pieces, mut content): (Vec<Piece>, _) = parts(body)?;
    let sizes = pieces.iter().try_fold(0_usize, |sum, it| sum.checked_add(it.size));
    if sizes != Some(content.len()) {
        return Err(Error::BadRequest("the pieces have other sizes than listed".to_owned()));
    }
    on_disk(app, String::new(), move |folders, _| {
        let write = |piece: &Piece| folders.write(&piece.file, piece.at, &content.split_to(piece.size));
        let outcomes = pieces.iter().map(write);
        Ok(outcomes.map(|it| it.map_err(|error| error.to_string())).collect())
    })
    .await
}

/// Files that one machine had alone are brought to the other hosts of the new cluster.
async fn share_directories(app: &App, state: &ControlState) {
    let Some(files) = &app.files else { return };
    let specs = state.kernels.values().map(|record| &record.spec);
    let dirs: BTreeSet<PathBuf> = specs.filter_map(|it| it.path.clone().map(PathBuf::from)).collect();
    let is_restored = |dir: &&PathBuf| app.folders.roots().values().any(|root| dir.starts_with(root));
    let sharing = dirs.iter().filter(is_restored);
    join_all(sharing.map(|dir| files.share(dir, vec![dir.clone()]))).await;
}

async fn on_disk<T: Send + 'static>(
    app: &App,
    path: String,
    work: impl FnOnce(&Folders, &str) -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    let (folders, asked) = (app.folders.clone(), path.clone());
    let working = tokio::task::spawn_blocking(move || work(&folders, &asked));
    match tokio::time::timeout(DISK_WITHIN, working).await {
        Ok(Ok(Ok(outcome))) => Ok(outcome),
        Ok(Ok(Err(error))) if error.kind() == io::ErrorKind::NotFound => Err(Error::NoSuchFile(path)),
        Ok(Ok(Err(source))) => Err(Error::FileFailed { path, source }),
        Ok(Err(_)) => Err(Error::Server("a request was given up".to_owned())),
        Err(_) => Err(Error::DiskSilent(DISK_WITHIN)),
    }
}

fn index(app: &App) -> Result<&Files, Error> {
    let none = || Error::BadRequest("the hosts of this cluster copy no files".to_owned());
    app.files.as_ref().ok_or_else(none)
}

fn parts<T: DeserializeOwned>(body: &Bytes) -> Result<(T, Bytes), Error> {
    split(body).map_err(|error| Error::BadRequest(format!("request body is not usable: {error}")))
}

/// A refusal with a code of its own is final, so its status must not invite the client to try again.
pub(super) fn refused(refusal: Refusal) -> Error {
    match refusal.error_code().is_special() {
        true => Error::BadRequest(refusal.message),
        false => Error::Refused(refusal),
    }
}

fn unanswered(why: String) -> Error {
    Error::Refused(ErrorCode::NoControlNode.refusal(why))
}
