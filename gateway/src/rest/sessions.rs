//! `/api/sessions`: notebook paths bound to kernels, kept in the control state so that every gateway knows them.

use std::collections::BTreeMap;

use actix_web::http::header::LOCATION;
use actix_web::{HttpRequest, HttpResponse, web};
use nbos_contents::{ApiPath, Disk};
use nbos_control::{KernelRecord, PeopleCommand, SessionChange, SessionRecord};
use nbos_protocol::KernelId;
use nbos_protocol::internal::{Coded, Specification};
use nbos_protocol::users::{Access, Person};
use nbos_web::{Body, Caller, Error};
use serde::Deserialize;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{kernels, kernelspecs, notebook};
use crate::app::App;
use crate::{audit, model};

/// Bytes of a session's path, name or type: every node keeps them.
const MAX_TEXT: usize = 4_096;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Wanted {
    /// The notebook's path.
    path: Option<String>,
    /// The name that front ends show.
    name: Option<String>,
    /// The kind of session, such as `notebook` or `console`.
    #[serde(rename = "type")]
    kind: Option<String>,
    /// The session's kernel.
    kernel: WantedKernel,
    /// The form in which old clients give `path` and `name`.
    notebook: WantedNotebook,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct WantedKernel {
    /// An existing kernel to use.
    id: Option<String>,
    /// The kernelspec of a new kernel.
    name: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct WantedNotebook {
    /// The old form of `path`.
    path: Option<String>,
    /// The old form of `name`.
    name: Option<String>,
}

impl Wanted {
    async fn read(body: Body) -> Result<Self, Error> {
        let wanted: Self = body.json().await?;
        let texts = [
            &wanted.path,
            &wanted.name,
            &wanted.kind,
            &wanted.notebook.path,
            &wanted.notebook.name,
        ];
        if texts.into_iter().flatten().any(|text| text.len() > MAX_TEXT) {
            return Err(Error::BadRequest(format!(
                "a session's path, name and type have at most {MAX_TEXT} bytes"
            )));
        }
        Ok(wanted)
    }
}

/// The caller's own, for admins too: front ends find a notebook's session by its path alone.
pub(super) async fn list(app: web::Data<App>, caller: Caller) -> Result<HttpResponse, Error> {
    let view = app.cluster.current_view().await?;
    let records = view
        .sessions_of(caller.name())
        .filter_map(|session| view.kernels.get(&session.kernel));
    let infos = app.cluster.infos(records).await;
    let models = view.sessions_of(caller.name()).filter_map(|session| {
        let record = view.kernels.get(&session.kernel)?;
        let infos = infos.get(&session.kernel).map(Vec::as_slice).unwrap_or_default();
        Some(describe(session, model::kernel(record, infos)))
    });
    Ok(HttpResponse::Ok().json(models.collect::<Vec<Value>>()))
}

pub(super) async fn create(
    request: HttpRequest,
    app: web::Data<App>,
    caller: Caller,
    body: Body,
) -> Result<HttpResponse, Error> {
    let wanted = Wanted::read(body).await?;
    let Some(path) = wanted.path.or(wanted.notebook.path) else {
        return Err(Error::BadRequest("a session needs a path".to_owned()));
    };
    let kind = wanted.kind.unwrap_or_else(|| "notebook".to_owned());
    app.renames.look(caller.name()).await;
    let existing = app
        .cluster
        .current_view()
        .await?
        .sessions_of(caller.name())
        .find(|session| session.path == path && session.kind == kind)
        .cloned();
    let session = match existing {
        Some(session) => session,
        None => {
            let Some(kernel) = first_kernel(&app, &caller, &wanted.kernel, &path).await? else {
                return Ok(no_such_spec(wanted.kernel.name.as_deref().unwrap_or_default()));
            };
            let name = wanted.name.or(wanted.notebook.name).unwrap_or_default();
            let session = SessionRecord {
                id: Uuid::new_v4().to_string(),
                path,
                name,
                kind,
                kernel,
            };
            let put = PeopleCommand::PutSession {
                owner: caller.name().to_owned(),
                session: session.clone(),
            };
            app.cluster.change_people(put).await?;
            app.renames.session_is_at(caller.name(), &session, None).await;
            session
        }
    };
    audit::concerns(&request, session.kernel);
    let model = session_model(&app, &session).await?;
    Ok(HttpResponse::Created()
        .insert_header((LOCATION, format!("/api/sessions/{}", session.id)))
        .json(model))
}

pub(super) async fn get(path: web::Path<String>, app: web::Data<App>) -> Result<HttpResponse, Error> {
    let session = find(&app, &path).await?;
    Ok(HttpResponse::Ok().json(session_model(&app, &session).await?))
}

pub(super) async fn patch(
    path: web::Path<String>,
    app: web::Data<App>,
    mut caller: Caller,
    body: Body,
) -> Result<HttpResponse, Error> {
    let wanted = Wanted::read(body).await?;
    let before = find(&app, &path).await?;
    let owner = app.cluster.view().owner_of(&before).to_owned();
    if owner != caller.name() {
        // An admin changes another user's session in that user's name, and with their rights.
        (caller.person, caller.is_admin) = (
            Person {
                name: owner,
                groups: Vec::new(),
            },
            false,
        );
    }
    let mut change = SessionChange {
        path: wanted.path.or(wanted.notebook.path),
        name: wanted.name.or(wanted.notebook.name),
        kind: wanted.kind,
        kernel: None,
    };
    if wanted.kernel.id.is_some() || wanted.kernel.name.is_some() {
        let path = change.path.as_deref().unwrap_or(&before.path);
        let Some(kernel) = kernel_for(&app, &caller, &wanted.kernel, path).await? else {
            return Ok(no_such_spec(wanted.kernel.name.as_deref().unwrap_or_default()));
        };
        change.kernel = Some(kernel);
    }
    let session = app.cluster.change_session(&before.id, change).await?;
    if session.path != before.path {
        let (_, mut env) = beside(&app.homes.of_person(&caller.person), &session.path).await;
        // A console may share the kernel of a notebook.
        let file = env.remove(notebook::SESSION_NAME).filter(|_| session.kind != "console");
        app.renames.session_is_at(caller.name(), &session, file).await;
    }
    if session.kernel != before.kernel && !is_guest(&app, &before) {
        match app.cluster.delete_kernel(before.kernel).await {
            Ok(()) | Err(Error::NoSuchKernel(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(HttpResponse::Ok().json(session_model(&app, &session).await?))
}

/// Ends the session, and its kernel unless that is another user's.
pub(super) async fn delete(path: web::Path<String>, app: web::Data<App>) -> Result<HttpResponse, Error> {
    let session = find(&app, &path).await?;
    if is_guest(&app, &session) {
        app.cluster.delete_session(&session.id).await?;
        return Ok(HttpResponse::NoContent().finish());
    }
    match app.cluster.shut_down(session.kernel).await {
        // Its sessions go with the kernel.
        Ok(()) => Ok(HttpResponse::NoContent().finish()),
        Err(Error::NoSuchKernel(kernel)) => {
            match app.cluster.delete_session(&session.id).await {
                Ok(()) | Err(Error::NoSuchSession(_)) => {}
                Err(error) => return Err(error),
            }
            Err(Error::KernelGone(kernel))
        }
        Err(error) => Err(error),
    }
}

/// Whether the session's kernel belongs to another user. A session that has gone meanwhile counts so too, since its owner is not known.
fn is_guest(app: &App, session: &SessionRecord) -> bool {
    let view = app.cluster.view();
    let kernel = view.kernels.get(&session.kernel);
    kernel
        .is_some_and(|kernel| !view.sessions.contains_key(&session.id) || kernel.spec.owner() != view.owner_of(session))
}

async fn find(app: &App, id: &str) -> Result<SessionRecord, Error> {
    app.cluster
        .current_view()
        .await?
        .sessions
        .get(id)
        .cloned()
        .ok_or_else(|| Error::NoSuchSession(id.to_owned()))
}

/// As [`kernel_for`], for a new session, whose client may choose the id of a new kernel.
async fn first_kernel(
    app: &web::Data<App>,
    caller: &Caller,
    wanted: &WantedKernel,
    notebook: &str,
) -> Result<Option<KernelId>, Error> {
    let found = kernel_for(app, caller, wanted, notebook).await;
    let id = wanted.id.as_deref().and_then(KernelId::parse);
    match (found, id.filter(|id| !app.cluster.view().kernels.contains_key(id))) {
        (Err(Error::NoSuchKernel(_)), Some(id)) => new_kernel(app, caller, wanted, notebook, id).await,
        (found, _) => found,
    }
}

/// The kernel asked for: an existing one by its id, else a new one that works beside the notebook; `None` when there is no such kernelspec.
async fn kernel_for(
    app: &web::Data<App>,
    caller: &Caller,
    wanted: &WantedKernel,
    notebook: &str,
) -> Result<Option<KernelId>, Error> {
    if let Some(id) = &wanted.id {
        let kernel = app.cluster.kernel(id).await?;
        caller.require(Access::Read, &app.cluster.view(), &kernel)?;
        return Ok(Some(kernel.id));
    }
    new_kernel(app, caller, wanted, notebook, KernelId::random()).await
}

async fn new_kernel(
    app: &App,
    caller: &Caller,
    wanted: &WantedKernel,
    notebook: &str,
    id: KernelId,
) -> Result<Option<KernelId>, Error> {
    let name = wanted
        .name
        .clone()
        .filter(|name| !name.is_empty())
        .unwrap_or_else(|| kernelspecs::DEFAULT.to_owned());
    if kernelspecs::find(app, &name).await.is_err() {
        return Ok(None);
    }
    let (path, env) = beside(&app.homes.of_person(&caller.person), notebook).await;
    let spec = Specification {
        had_directory: path.is_some(),
        name,
        path,
        env,
        ..Specification::default()
    };
    kernels::start(app, &caller.person, id, spec, None).await?;
    Ok(Some(id))
}

/// The directory of a notebook, and the variable by which jupyter_server tells a kernel its file.
async fn beside(disk: &Disk, notebook: &str) -> (Option<String>, BTreeMap<String, String>) {
    let notebook = notebook.to_owned();
    let found = disk.run(move |contents| {
        let path = ApiPath::parse(&notebook)?;
        let directory = contents.working_directory(&path);
        Ok(directory.map(|directory| (directory.join(path.name()), directory)))
    });
    // The kernel starts in any case; a disk that does not answer is its user's next trouble.
    let Ok(Some((file, directory))) = found.await else {
        return Default::default();
    };
    let file = file.into_os_string().into_string().ok();
    let env = file.map(|file| (notebook::SESSION_NAME.to_owned(), file));
    (directory.into_os_string().into_string().ok(), env.into_iter().collect())
}

/// jupyter_server answers an unknown kernelspec of a session in a shape of its own; JupyterLab shows both messages.
fn no_such_spec(name: &str) -> HttpResponse {
    let error = Error::NoSuchKernelSpec(name.to_owned());
    HttpResponse::NotImplemented().json(json!({
        "message": format!("The '{name}' kernel is not available. {error}"),
        "short_message": format!("The '{name}' kernel is not available."),
        "reason": "Not Implemented",
        "code": error.error_code().general().as_str(),
        "traceback": "",
    }))
}

async fn session_model(app: &App, session: &SessionRecord) -> Result<Value, Error> {
    let gone = || Error::KernelGone(session.kernel.to_string());
    let record: KernelRecord = app
        .cluster
        .kernel(&session.kernel.to_string())
        .await
        .map_err(|_| gone())?;
    let infos = app.cluster.known_infos(&record).await;
    Ok(describe(session, model::kernel(&record, &infos)))
}

fn describe(session: &SessionRecord, kernel: Value) -> Value {
    json!({
        "id": session.id,
        "path": session.path,
        "name": session.name,
        "type": session.kind,
        "kernel": kernel,
        "notebook": {"path": session.path, "name": session.name},
    })
}
