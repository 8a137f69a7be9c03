//! The probes, the cluster's status and overview, its page, and the logs of its nodes.

use actix_web::http::StatusCode;
use actix_web::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY};
use actix_web::{HttpRequest, HttpResponse, web};
use nbos_control::ControlState;
use nbos_control::internal::Locations;
use nbos_protocol::KernelId;
use nbos_protocol::health::{KernelRow, MonitorRequest, Overview};
use nbos_web::{Caller, Error};
use serde::Deserialize;

use super::admin::as_seen_by;
use crate::app::App;
use crate::health::{count, diagnosis};

const PAGE: &str = include_str!("cluster.html");
const SCRIPT: &str = include_str!("cluster.js");

/// The page loads nothing, and talks to its gateway alone.
const POLICY: &str = "default-src 'none'; connect-src 'self'; img-src data:; script-src 'unsafe-inline'; \
                      style-src 'unsafe-inline'; frame-ancestors 'self'";

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct LogQuery {
    /// The only node to ask.
    node: Option<String>,
    /// A text that each line must contain, such as a kernel's id.
    containing: String,
    /// The `at_us` of the last line that was read.
    after: u64,
    /// The most lines of each node: 100 by default, and at most 1000.
    lines: Option<usize>,
}

pub(super) async fn probe(request: HttpRequest, app: web::Data<App>) -> HttpResponse {
    let answer = app.cluster.readiness().answer(request.path(), request.query_string());
    let (status, text) = answer.unwrap_or((404, ""));
    HttpResponse::build(StatusCode::from_u16(status).unwrap_or(StatusCode::NOT_FOUND))
        .content_type("text/plain")
        .body(text)
}

pub(super) async fn status(app: web::Data<App>, caller: Caller) -> HttpResponse {
    let all = &app.observer.picture(&app).await.overview;
    match caller.is_admin {
        true => {
            let (view, mut status) = (app.cluster.view(), serde_json::json!(all.summary));
            status["warnings"] = serde_json::json!(diagnosis::warnings(&view, &app.cluster.control.voters()));
            status["locations"] = serde_json::json!(Locations::of(&view));
            HttpResponse::Ok().json(status)
        }
        false => HttpResponse::Ok().json(part_of(&caller, all, &app.cluster.view()).summary),
    }
}

pub(super) async fn overview(app: web::Data<App>, caller: Caller) -> HttpResponse {
    let picture = app.observer.picture(&app).await;
    match caller.is_admin {
        true => HttpResponse::Ok().content_type("application/json").body(picture.json()),
        false => {
            let view = app.cluster.view();
            let mut part = serde_json::json!(part_of(&caller, &picture.overview, &view));
            (part["hosts"], part["partial"]) = (as_seen_by(&caller, &picture.overview.hosts, &view), true.into());
            HttpResponse::Ok().json(part)
        }
    }
}

pub(super) async fn page(caller: Caller) -> HttpResponse {
    HttpResponse::Ok()
        .content_type("text/html; charset=utf-8")
        .insert_header((CACHE_CONTROL, "no-store"))
        .insert_header((CONTENT_SECURITY_POLICY, POLICY))
        .body(PAGE.replace("{user}", caller.name()).replace("{script}", SCRIPT))
}

pub(super) async fn logs(query: web::Query<LogQuery>, app: web::Data<App>) -> Result<HttpResponse, Error> {
    let LogQuery {
        node,
        containing,
        after,
        lines,
    } = query.into_inner();
    if let Some(node) = node
        .as_deref()
        .filter(|node| !app.cluster.nodes().contains(&(*node).into()))
    {
        return Err(Error::NoSuchHost(node.to_owned()));
    }
    let request = MonitorRequest::Log {
        containing,
        after_us: after,
        most: lines.unwrap_or(100),
    };
    Ok(HttpResponse::Ok().json(app.cluster.log(&request, node.as_deref()).await))
}

/// A user sees their own kernels and those shared with them, and the problems that stop these.
fn part_of(caller: &Caller, all: &Overview, view: &ControlState) -> Overview {
    let is_seen = |row: &&KernelRow| {
        let kernel = KernelId::parse(&row.id).and_then(|id| view.kernels.get(&id));
        kernel.is_some_and(|kernel| caller.access(view, kernel).is_some())
    };
    let kernels: Vec<_> = all.kernels.iter().filter(is_seen).cloned().collect();
    let mut summary = all.summary.clone();
    summary.problems.retain(|problem| problem.critical);
    summary.problems.extend(diagnosis::too_few_replicas(&kernels));
    for problem in &mut summary.problems {
        "Tell your admin if this lasts.".clone_into(&mut problem.advice);
    }
    summary.kernels = count(kernels.iter().map(|kernel| kernel.state.as_str()));
    Overview {
        summary,
        hosts: Vec::new(),
        kernels,
        ..*all
    }
}
