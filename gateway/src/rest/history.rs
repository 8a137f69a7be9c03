//! `/api/cluster/kernels/{id}/history`, `variables`, `checkout` and `marks`: the earlier states of a session.
//!
//! A change is sent as a cell with one magic. So it has its place among the other cells, and acts once for each request id.

use std::time::Duration;

use actix_web::{HttpRequest, HttpResponse, web};
use nbos_control::KernelRecord;
use nbos_protocol::Level;
use nbos_protocol::history::{Report, VariablesQuery};
use nbos_protocol::internal::{ErrorCode, KernelReply, KernelRequest};
use nbos_web::{Body, Error};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::app::App;
use crate::audit;
use crate::cluster::unexpected_answer;

/// A replica answers from memory, but one that hibernates reads its log first.
const READ_WITHIN: Duration = Duration::from_secs(8);

/// A checkout may have to start Python and to fetch gigabytes. It goes on after this time, and the same request gets its answer.
const CHANGE_WITHIN: Duration = Duration::from_secs(600);

/// Bytes of a point's name and of a request id.
const MAX_WORD: usize = 128;

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Checkout {
    /// The point to go to: a mark, an id such as `v12`, or a cell's number as a string for the state before that cell.
    point: Option<String>,
    /// The number of cells to undo. Give exactly one of `point`, `undo` and `redo`.
    undo: Option<u32>,
    /// Whether to return to the state that the last undo has left.
    redo: bool,
    /// Whether to go on although that ends pinned variables or background work.
    force: bool,
    /// Any text without spaces. Repeating a request with the same id acts only once, and gives the same answer.
    request_id: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Mark {
    /// The point to keep; the present state by default.
    point: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Forget {
    /// Whether the marked points go too.
    all: bool,
}

/// Other keys are ignored, because JupyterLab adds the time to each query.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct At {
    /// The point or mark. The default is the present state.
    at: Option<String>,
}

pub(super) async fn list(id: web::Path<String>, app: web::Data<App>) -> Result<HttpResponse, Error> {
    match ask(&app, &id, KernelRequest::History).await? {
        KernelReply::History(history) => Ok(HttpResponse::Ok().json(history)),
        _ => Err(unexpected_answer()),
    }
}

pub(super) async fn variables(
    id: web::Path<String>,
    query: web::Query<VariablesQuery>,
    app: web::Data<App>,
) -> Result<HttpResponse, Error> {
    if query.cell.is_some() && (query.at.is_some() || query.since.is_some()) {
        return Err(Error::BadRequest("`cell` excludes `at` and `since`".to_owned()));
    }
    match ask(&app, &id, KernelRequest::Variables(query.into_inner())).await? {
        KernelReply::Variables(variables) => Ok(HttpResponse::Ok().json(variables)),
        _ => Err(unexpected_answer()),
    }
}

pub(super) async fn gaps(
    id: web::Path<String>,
    query: web::Query<At>,
    app: web::Data<App>,
) -> Result<HttpResponse, Error> {
    if app.cluster.view().level() < Level::GAPS {
        let why = format!("the gaps of a session are known from level {} on", Level::GAPS);
        return Err(Error::Refused(ErrorCode::LevelTooLow.refusal(why)));
    }
    match ask(&app, &id, KernelRequest::Gaps { at: query.0.at }).await? {
        KernelReply::Gaps(gaps) => Ok(HttpResponse::Ok().json(gaps)),
        _ => Err(unexpected_answer()),
    }
}

pub(super) async fn checkout(
    request: HttpRequest,
    id: web::Path<String>,
    app: web::Data<App>,
    body: Body,
) -> Result<HttpResponse, Error> {
    let wanted: Checkout = body.json().await?;
    let magic = match (&wanted.point, wanted.undo, wanted.redo) {
        (Some(point), None, false) => format!("%checkout {}", word(point)?),
        (None, Some(cells), false) => format!("%undo {cells}"),
        (None, None, true) => "%redo".to_owned(),
        _ => {
            let why = "give exactly one of `point`, `undo` and `redo`";
            return Err(Error::BadRequest(why.to_owned()));
        }
    };
    let magic = if wanted.force { magic + " --force" } else { magic };
    let request_id = wanted.request_id.as_deref().map(word).transpose()?;
    change(&request, &app, &id, &magic, request_id).await
}

pub(super) async fn mark(
    request: HttpRequest,
    path: web::Path<(String, String)>,
    app: web::Data<App>,
    body: Body,
) -> Result<HttpResponse, Error> {
    let ((id, name), Mark { point }) = (path.into_inner(), body.json().await?);
    let point = point.as_deref().map(word).transpose()?.unwrap_or_default();
    let magic = format!("%mark {} {point}", word(&name)?);
    change(&request, &app, &id, magic.trim_end(), None).await
}

pub(super) async fn forget_one(
    request: HttpRequest,
    path: web::Path<(String, String)>,
    app: web::Data<App>,
) -> Result<HttpResponse, Error> {
    let (id, name) = path.into_inner();
    change(&request, &app, &id, &format!("%forget {}", word(&name)?), None).await
}

pub(super) async fn forget(
    request: HttpRequest,
    id: web::Path<String>,
    query: web::Query<Forget>,
    app: web::Data<App>,
) -> Result<HttpResponse, Error> {
    let magic = if query.all { "%forget --all" } else { "%forget" };
    change(&request, &app, &id, magic, None).await
}

async fn ask(app: &App, id: &str, request: KernelRequest) -> Result<KernelReply, Error> {
    let kernel = replicated(app, id).await?;
    app.cluster.ask_executor(&kernel, &request, READ_WITHIN).await
}

async fn change(
    request: &HttpRequest,
    app: &App,
    id: &str,
    magic: &str,
    request_id: Option<&str>,
) -> Result<HttpResponse, Error> {
    let kernel = replicated(app, id).await?;
    audit::detail(request, json!({"magic": magic}));
    let request_id = request_id.map_or_else(|| uuid::Uuid::new_v4().to_string(), str::to_owned);
    let msg_id = format!("nbos-history-{request_id}");
    refuse_while_busy(app, &kernel, &msg_id).await?;
    let running = app.bridges.run(kernel.id, &msg_id, magic);
    let late = |_| Error::KernelUnreachable {
        kernel: kernel.id.to_string(),
        waited: CHANGE_WITHIN,
    };
    let (text, reply) = tokio::time::timeout(CHANGE_WITHIN, running).await.map_err(late)??;
    let metadata: Value = serde_json::from_slice(&reply.metadata).unwrap_or_default();
    Ok(HttpResponse::Ok().json(Report::new(text, metadata["nbos"]["history"].clone())))
}

/// An undo that waited behind a long cell would take that cell back, hours after the request.
async fn refuse_while_busy(app: &App, kernel: &KernelRecord, msg_id: &str) -> Result<(), Error> {
    let cells = app.cluster.cells(kernel, None).await?;
    let is_this = |header: &[u8]| serde_json::from_slice::<Value>(header).is_ok_and(|it| it["msg_id"] == msg_id);
    if cells.is_empty() || cells.iter().any(|cell| is_this(&cell.header)) {
        return Ok(());
    }
    let why = "a cell of this kernel runs or waits; let it end, or interrupt it";
    Err(Error::Refused(ErrorCode::SessionBusy.refusal(why)))
}

/// A kernel in another language has no stored state.
async fn replicated(app: &App, id: &str) -> Result<KernelRecord, Error> {
    let kernel = app.cluster.kernel(id).await?;
    let refusal = app.cluster.view().fixed(&kernel);
    refusal.map_or(Ok(kernel), |refusal| Err(Error::Refused(refusal)))
}

/// A caller's text becomes one argument of a magic, and must not become an option or a line of Python.
fn word(text: &str) -> Result<&str, Error> {
    let is_plain = !text.starts_with(['-', '#']) && !text.contains(|c: char| c.is_whitespace() || c.is_control());
    if is_plain && (1..=MAX_WORD).contains(&text.len()) {
        return Ok(text);
    }
    Err(Error::BadRequest(format!(
        "a point, a mark or a request id has 1 to {MAX_WORD} bytes and no spaces, and does not begin with `-` or `#`"
    )))
}
