//! `/api`, `/api/status`, `/api/me`, and what is not there.

use actix_web::{HttpRequest, HttpResponse, web};
use nbos_protocol::internal::ADMIN;
use nbos_protocol::time::iso8601;
use nbos_web::{Body, Caller, Error};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::app::App;

pub(super) async fn api() -> HttpResponse {
    let version = env!("CARGO_PKG_VERSION");
    HttpResponse::Ok().json(json!({"version": version, "gateway_version": version}))
}

/// A browser has kept an answer of the API from loading something. Its report has addresses, perhaps with tokens, and is not logged.
pub(super) async fn policy_report(body: Body) -> Result<HttpResponse, Error> {
    body.ignore().await?;
    tracing::debug!("a browser reports a violation of the content security policy");
    Ok(HttpResponse::NoContent().finish())
}

pub(super) async fn status(app: web::Data<App>, caller: Caller) -> HttpResponse {
    let view = app.cluster.view();
    let seen = view
        .kernels
        .values()
        .filter(|record| caller.access(&view, record).is_some());
    let infos = app.cluster.infos(seen.clone()).await;
    let created = seen.clone().map(|record| record.created_us);
    let active = infos.values().flatten().map(|info| info.last_activity_us);
    let activity = created.chain(active).fold(app.started_us, u64::max);
    HttpResponse::Ok().json(json!({
        "started": iso8601(app.started_us),
        "last_activity": iso8601(activity),
        "kernels": seen.count(),
        "connections": app.metrics.connections.get(),
    }))
}

#[derive(Deserialize)]
pub(super) struct MeQuery {
    /// A JSON object that maps resources to the actions to check.
    permissions: Option<String>,
}

/// Users may do everything with what is theirs. Clients with the cluster's own token know themselves as `nbos`.
pub(super) async fn me(query: web::Query<MeQuery>, caller: Caller) -> Result<HttpResponse, Error> {
    let name = if caller.name() == ADMIN { "nbos" } else { caller.name() };
    let asked = query.permissions.as_deref().unwrap_or("{}");
    let permissions: Value = serde_json::from_str(asked)
        .ok()
        .filter(Value::is_object)
        .ok_or_else(|| Error::BadRequest("permissions should be a JSON dict of {resource: [action]}".to_owned()))?;
    Ok(HttpResponse::Ok().json(json!({
        "identity": {
            "username": name, "name": name, "display_name": name, "initials": name[..1].to_uppercase(),
            "avatar_url": null, "color": null,
        },
        "permissions": permissions,
        "updatable_fields": [],
    })))
}

pub(super) async fn method_not_allowed(request: HttpRequest) -> Result<HttpResponse, Error> {
    Err(Error::MethodNotAllowed {
        method: request.method().to_string(),
        path: request.path().to_owned(),
    })
}
