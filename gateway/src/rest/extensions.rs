//! The requests that go to the caller's own Jupyter server: exports, the routes of extensions, and notebooks that need jupytext.

use std::collections::BTreeMap;
use std::time::Duration;

use actix_web::body::BoxBody;
use actix_web::dev::{Payload, ServiceRequest, ServiceResponse};
use actix_web::http::header::CONTENT_TYPE;
use actix_web::http::{Method, StatusCode};
use actix_web::middleware::Next;
use actix_web::web::Bytes;
use actix_web::{FromRequest, HttpRequest, HttpResponse, ResponseError, web};
use nbos_contents::{ApiPath, Disk, OutputSource};
use nbos_protocol::internal::Specification;
use nbos_web::{Body, Caller, Error};
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value, json};

use super::permission::Permission;
use super::{login_page, middleware, owner};
use crate::app::App;

/// The formats that need no program beside nbconvert, with their media types. A page asks for them at each load, which starts no server.
const FORMATS: [(&str, &str); 3] = [("html", "text/html"), ("markdown", "text/markdown"), ("script", "")];

/// Programs use this name too. It is not offered, because `script` gives the same.
const PYTHON: &str = "python";

/// The beginnings of paths that are the gateway's own, also where it has no route.
const OWN_PATHS: [&str; 11] = [
    "/api/cluster",
    "/api/config",
    "/api/contents",
    "/api/kernel",
    "/api/sessions",
    "/favicon",
    "/git-pull",
    "/lab/",
    "/nbconvert",
    "/proxy",
    "/static",
];

/// The ends of jupyterlab-git's paths that take a `POST`, but change no file that travels. The panel asks for some every few seconds.
const GIT_QUERIES: [&str; 13] = [
    "/branch",
    "/changed_files",
    "/content",
    "/detailed_log",
    "/diff",
    "/diffnotebook",
    "/log",
    "/remote/fetch",
    "/show_prefix",
    "/show_top_level",
    "/status",
    "/tags",
    "/upstream",
];

/// Files of other hosts that take longer are used as they are here.
const BRING_WITHIN: Duration = Duration::from_secs(60);

pub(super) async fn formats() -> HttpResponse {
    let formats = FORMATS.map(|(name, kind)| (name.to_owned(), json!({"output_mimetype": kind})));
    HttpResponse::Ok().json(Value::Object(Map::from_iter(formats)))
}

/// `GET /nbconvert/{format}/{path}` and `POST /nbconvert/{format}`
pub(super) async fn export(
    request: HttpRequest,
    payload: web::Payload,
    app: web::Data<App>,
    caller: Caller,
    disk: Disk,
) -> Result<HttpResponse, Error> {
    let format = request.match_info().get("format").unwrap_or_default();
    if format != PYTHON && FORMATS.iter().all(|(name, _)| *name != format) {
        return Err(Error::NoSuchPage(format!(
            "the format {format}; notebooks are exported to html, markdown and script"
        )));
    }
    if request.method() == Method::GET {
        let path = path_of(&request)?;
        disk.bring(BRING_WITHIN).await;
        if disk.saved_at(&path).await?.is_none() {
            return Err(Error::NoSuchFile(path.to_string()));
        }
        app.output_saver.update(caller.name(), &path).await;
    }
    forward(&request, payload, &app, &caller, &disk).await
}

/// `GET /git-pull`, where the links of nbgitpuller lead.
pub(super) async fn ask_to_pull(request: HttpRequest, app: web::Data<App>) -> Result<HttpResponse, Error> {
    // Each name goes on once, so that the user's server acts on the values that the page has shown.
    let pairs = form_urlencoded::parse(request.query_string().as_bytes());
    let link: BTreeMap<String, String> = pairs.map(|(name, value)| (name.to_lowercase(), value.into())).collect();
    let repository = link
        .get("repo")
        .ok_or_else(|| Error::BadRequest("the link has no `repo`".to_owned()))?;
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(&link)
        .finish();
    Ok(login_page::pull_question(
        &app,
        repository,
        link.get("targetpath").map(String::as_str),
        &query,
    ))
}

/// `POST /api/git-pull`, which `user_server/pull.py` answers.
pub(super) async fn pull(
    request: HttpRequest,
    payload: web::Payload,
    app: web::Data<App>,
    caller: Caller,
    disk: Disk,
) -> Result<HttpResponse, Error> {
    disk.share_changes_of(forward(&request, payload, &app, &caller, &disk))
        .await
}

/// JupyterLab asks at each load, also without jupyterlab-lsp.
pub(super) async fn language_servers(
    request: HttpRequest,
    payload: web::Payload,
    app: web::Data<App>,
    caller: Caller,
    disk: Disk,
) -> Result<HttpResponse, Error> {
    match app.user_servers.parts.has_language_servers() {
        true => forward(&request, payload, &app, &caller, &disk).await,
        false => Ok(HttpResponse::Ok().json(json!({"version": 2, "sessions": {}, "specs": {}}))),
    }
}

/// A path without a route may be one of an extension.
pub(super) async fn other(
    request: HttpRequest,
    payload: web::Payload,
    app: web::Data<App>,
) -> Result<HttpResponse, Error> {
    let path = request.path();
    let missing = || Error::NoSuchPage(path.to_owned());
    if app.user_servers.parts.modules().is_empty() || OWN_PATHS.iter().any(|own| path.starts_with(own)) {
        return Err(missing());
    }
    Permission::User.check(&request, &app).await?;
    let caller = Caller::extract(&request).await?;
    let disk = app.homes.of_person(&caller.person);
    let is_git_query =
        path.starts_with("/git/") && GIT_QUERIES.iter().any(|end| path.ends_with(end)) || path == "/nbdime/api/isgit";
    let answer = forward(&request, payload, &app, &caller, &disk);
    let answer = match request.method().is_safe() || is_git_query {
        true => answer.await?,
        false => disk.share_changes_of(answer).await?,
    };
    let kind = answer.headers().get(CONTENT_TYPE);
    let is_page = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"));
    match answer.status() == StatusCode::NOT_FOUND && is_page {
        true => Err(missing()),
        false => Ok(answer),
    }
}

/// Stands before the handlers of the contents API.
pub(super) async fn jupytext(
    mut request: ServiceRequest,
    next: Next<BoxBody>,
) -> Result<ServiceResponse<BoxBody>, actix_web::Error> {
    let app = middleware::app(request.request());
    if app.user_servers.parts.has_jupytext() && [Method::GET, Method::PUT, Method::POST].contains(request.method()) {
        match Box::pin(by_jupytext(&mut request, &app)).await {
            Ok(Some(answer)) => return Ok(request.into_response(answer)),
            Ok(None) => {}
            Err(error) => return Ok(request.into_response(error.error_response())),
        }
    }
    next.call(request).await
}

/// None if the gateway is to answer itself. The request then has its body again.
async fn by_jupytext(request: &mut ServiceRequest, app: &App) -> Result<Option<HttpResponse>, Error> {
    let Ok(path) = path_of(request.request()) else {
        return Ok(None);
    };
    let unreadable = |error: actix_web::Error| Error::BadRequest(error.to_string());
    let caller = Caller::extract(request.request()).await?;
    let (disk, is_read) = (app.homes.of_person(&caller.person), request.method() == Method::GET);
    let mut body = Bytes::new();
    if !is_read {
        let unread = request.extract::<Body>().await.map_err(unreadable)?;
        body = app.homes.read_body(request.request(), unread).await?;
        request.set_payload(Payload::from(body.clone()));
    }
    if !disk.needs_jupytext(request.request(), &path, body).await? {
        return Ok(None);
    }
    let payload = request.extract::<web::Payload>().await.map_err(unreadable)?;
    let answer = forward(request.request(), payload, app, &caller, &disk);
    if !is_read {
        return disk.share_changes_of(answer).await.map(Some);
    }
    app.output_saver.update(caller.name(), &path).await;
    match answer.await {
        // A server that cannot be used must not keep a notebook from opening.
        Err(_) if path.name().ends_with(".ipynb") => Ok(None),
        answer => answer.map(Some),
    }
}

async fn forward(
    request: &HttpRequest,
    payload: web::Payload,
    app: &App,
    caller: &Caller,
    disk: &Disk,
) -> Result<HttpResponse, Error> {
    // This makes a new user's home, and brings what other hosts have written.
    disk.run(|_| Ok(())).await?;
    let mut spec = Specification::default();
    owner::assign(&mut spec, &caller.person, disk.root(), &app.rules.get().users);
    Box::pin(
        app.user_servers
            .forward(request, payload, caller, &spec, disk.root().to_owned()),
    )
    .await
}

fn path_of(request: &HttpRequest) -> Result<ApiPath, Error> {
    let path = request.match_info().get("path").unwrap_or_default();
    ApiPath::parse(&percent_decode_str(path).decode_utf8_lossy())
}
