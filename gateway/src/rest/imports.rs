//! `/api/cluster/imports`: a kernel from an export. The gateway checks hashes, sizes and limits, and never unpickles.
//!
//! The chunks wait at one host until the whole file is checked. Only then is a kernel created, so a bad file changes nothing.

use std::path::{Path, PathBuf};
use std::time::Duration;

use actix_web::{HttpRequest, HttpResponse, web};
use futures_util::{StreamExt, TryStreamExt, stream};
use nbos_objects::export::{Index, Part, Reader};
use nbos_protocol::internal::{ErrorCode, Specification};
use nbos_protocol::users::{Person, Resource};
use nbos_protocol::{KernelId, Refusal};
use nbos_web::{Caller, Error};
use serde::Deserialize;
use serde_json::json;

use super::exports::CHUNKS_AT_ONCE;
use super::forks::{self, Beginning};
use super::kernels;
use crate::app::App;
use crate::audit;

/// An upload ends when nothing of it comes for so long, which is well before its hold would end.
const SILENT_WITHIN: Duration = Duration::from_secs(60);

/// Many clients read no answer while they send. The rest of a refused file is read for so long, so that they get the reason.
const DRAIN_WITHIN: Duration = Duration::from_secs(10);

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Import {
    /// Must be `true`: loading the session runs code of the file's author as the caller.
    trust: bool,
    /// The kernelspec. The default is the one that the file names.
    kernelspec: Option<String>,
    /// The number of GPUs for each cell that may use one. The default is in the file.
    gpus: Option<u32>,
    /// The working directory, absolute or relative to the served directory.
    path: Option<String>,
    /// For admins who restore a backup: the kernel gets the id, owner and packages that the file names, and begins asleep.
    restore: bool,
}

struct Upload {
    payload: web::Payload,
    reader: Reader,
}

pub(super) async fn import(
    request: HttpRequest,
    app: web::Data<App>,
    caller: Caller,
    payload: web::Payload,
) -> Result<HttpResponse, Error> {
    let reader = Reader::default();
    let mut upload = Upload { payload, reader };
    let (beginning, packages) = match Box::pin(receive(&request, &app, caller, &mut upload)).await {
        Ok(received) => received,
        Err(error) => {
            let rest = upload.payload.try_for_each(|_| std::future::ready(Ok(())));
            let _ = tokio::time::timeout(DRAIN_WITHIN, rest).await;
            return Err(error);
        }
    };
    let id = beginning.id;
    audit::concerns(&request, id);
    let mut model = forks::begin(app, beginning).await?;
    model["packages"] = json!(packages);
    Ok(forks::created(id, &model))
}

/// Reads and checks the whole file. Also gives the packages that it names.
async fn receive(
    request: &HttpRequest,
    app: &App,
    caller: Caller,
    upload: &mut Upload,
) -> Result<(Beginning, Vec<String>), Error> {
    let asked = web::Query::<Import>::from_query(request.query_string());
    let asked = asked.map_err(|error| Error::BadRequest(error.to_string()))?.0;
    if !asked.trust {
        let why =
            "an import runs the code of the file's author with your rights; confirm with `--trust` or `trust=true`";
        return Err(bad(ErrorCode::ImportNotTrusted.refusal(why)));
    }
    if asked.restore && !caller.is_admin {
        return Err(Error::Forbidden("a restore needs the role admin".to_owned()));
    }
    let Some(Part::Index(mut index)) = upload.next_part().await? else {
        unreachable!("invariant: a reader gives the index first, or an error");
    };
    let detail = json!({"trust": true, "restore": asked.restore, "exported_from": index.kernel.to_string()});
    audit::detail(request, detail);
    let (id, owner, mut spec) = if asked.restore {
        index.image.leave_cluster();
        let owner = index.spec.person();
        let spec = restored_spec(&index, app.homes.of(&owner.name).root());
        (index.kernel, owner, spec)
    } else {
        index.image.leave_project();
        check_limits(app, &caller.person, &index)?;
        (KernelId::random(), caller.person, portable(&(&index.spec).into()))
    };
    if let Some(name) = asked.kernelspec {
        spec.kernelspec = None;
        spec.name = name;
    }
    if let Some(path) = asked.path {
        spec.project = None;
        spec.path = Some(kernels::working_directory(&app.homes.of(&owner.name), path).await);
    }
    spec.gpus = asked.gpus.unwrap_or(spec.gpus);
    forks::check_kernelspec(app, spec.kernelspec())?;
    index.image.encode().map_err(Error::Refused)?;

    let held = app.cluster.hold_arriving(&index.image).await?;
    let chunks = stream::try_unfold(upload, async |upload| match upload.next_part().await? {
        Some(Part::Chunk(id, chunk)) => Ok::<_, Error>(Some(((id, chunk), upload))),
        _ => Ok(None),
    });
    let stored = chunks.try_for_each_concurrent(CHUNKS_AT_ONCE, |(id, chunk)| held.put(id, chunk, &owner.name));
    stored.await?;
    let beginning = Beginning {
        image: index.image,
        is_asleep: asked.restore,
        id,
        owner,
        spec,
        held,
    };
    Ok((beginning, index.packages))
}

impl Upload {
    /// None when the file has ended, and is complete.
    async fn next_part(&mut self) -> Result<Option<Part>, Error> {
        loop {
            if self.reader.is_ready() {
                // Hashing and parsing would hold up the other connections of this thread.
                let mut reader = std::mem::take(&mut self.reader);
                let read = web::block(move || (reader.next_part(), reader)).await;
                let (part, reader) = read.map_err(|error| Error::Server(error.to_string()))?;
                self.reader = reader;
                if let Some(part) = part.map_err(bad)? {
                    return Ok(Some(part));
                }
            }
            let unreadable = |why: String| Error::BadRequest(format!("request body cannot be read: {why}"));
            let piece = tokio::time::timeout(SILENT_WITHIN, self.payload.next()).await;
            match piece.map_err(|_| unreadable("nothing has come for a minute".to_owned()))? {
                Some(piece) => self.reader.push(&piece.map_err(|error| unreadable(error.to_string()))?),
                None => return self.reader.finish().map(|()| None).map_err(bad),
            }
        }
    }
}

/// The control nodes and the accounts decide in the end. This spares the caller an upload that cannot succeed.
fn check_limits(app: &App, person: &Person, index: &Index) -> Result<(), Error> {
    let (rules, bytes) = (app.rules.get(), index.image.stored_bytes());
    let kernels = rules.users.limits_of(person, Resource::Kernels);
    let exceeded = rules
        .users
        .tightest(person, Resource::StoredBytes)
        .filter(|limit| bytes > limit.most);
    let refusal =
        exceeded.map(|limit| ErrorCode::LimitReached.refusal(format!("this would be {}", limit.share(bytes))));
    let refusal = refusal.or_else(|| app.cluster.view().one_too_many(KernelId::random(), &kernels));
    refusal.map_or(Ok(()), |refusal| Err(Error::Refused(refusal)))
}

/// The part of a specification that an export has. Owner, directory and variables may hold secrets, and a file's author must not choose them.
pub(super) fn portable(spec: &Specification) -> Specification {
    Specification {
        name: spec.kernelspec().to_owned(),
        gpus: spec.gpus,
        vram: spec.vram,
        memory: spec.memory,
        ..Specification::default()
    }
}

/// The owner's home may be another directory in this cluster, and limits are those of this cluster.
fn restored_spec(index: &Index, home: &Path) -> Specification {
    let mut spec = Specification::from(&index.spec);
    spec.memory_limit = None;
    for path in spec
        .path
        .iter_mut()
        .chain(spec.env.get_mut(super::notebook::SESSION_NAME))
    {
        let below = index
            .spec
            .home()
            .and_then(|old| Path::new(path.as_str()).strip_prefix(old).ok());
        if let Some(below) = below {
            *path = home.iter().chain(below).collect::<PathBuf>().display().to_string();
        }
    }
    spec
}

fn bad(refusal: Refusal) -> Error {
    Error::BadRequest(refusal.message)
}
