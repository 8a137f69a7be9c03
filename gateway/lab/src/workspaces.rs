//! `/lab/api/workspaces`: which documents are open, and how their windows lie.

use actix_web::{HttpResponse, web};
use nbos_control::{Document, Documents, MAX_DOCUMENT};
use nbos_protocol::time::iso8601;
use nbos_web::{Body, CONTROL_WITHIN, Caller, Error};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use crate::Lab;

/// Where they are in the control state.
const SHELF: &str = "workspaces";

/// `GET /lab/api/workspaces`
pub(crate) async fn list(lab: web::Data<Lab>, caller: Caller) -> Result<HttpResponse, Error> {
    let shelf = Documents::shelf_of(caller.name(), SHELF);
    let view = lab.control.current().await?;
    let values: Vec<Value> = view
        .documents
        .shelf(&shelf)
        .map(|(name, kept)| workspace(name, Some(kept)))
        .collect();
    let ids: Vec<&Value> = values.iter().map(|workspace| &workspace["metadata"]["id"]).collect();
    Ok(HttpResponse::Ok().json(json!({"workspaces": {"ids": ids, "values": values}})))
}

/// `GET /lab/api/workspaces/{name}`; one that is not there is empty.
pub(crate) async fn get(name: web::Path<String>, lab: web::Data<Lab>, caller: Caller) -> Result<HttpResponse, Error> {
    let shelf = Documents::shelf_of(caller.name(), SHELF);
    let view = lab.control.current().await?;
    let kept = view.documents.get(&format!("{shelf}/{name}"));
    Ok(HttpResponse::Ok().json(workspace(&name, kept)))
}

/// `PUT /lab/api/workspaces/{name}`
pub(crate) async fn put(
    name: web::Path<String>,
    lab: web::Data<Lab>,
    caller: Caller,
    body: Body,
) -> Result<HttpResponse, Error> {
    let shelf = Documents::shelf_of(caller.name(), SHELF);
    let body = body.text(MAX_DOCUMENT).await?;
    let value: Value =
        serde_json::from_str(&body).map_err(|error| Error::BadRequest(format!("not a workspace: {error}")))?;
    let id = value["metadata"]["id"].as_str().unwrap_or_default();
    let id = percent_decode_str(id.trim_start_matches('/')).decode_utf8_lossy();
    if id != name.as_str() || !value["data"].is_object() {
        let why = format!("not the workspace `{name}`: it needs `data`, and its name as `metadata.id`");
        return Err(Error::BadRequest(why));
    }
    let name = format!("{shelf}/{name}");
    // JupyterLab sends it every ten seconds, changed or not.
    let view = lab.control.current().await?;
    if view.documents.get(&name).is_none_or(|kept| *kept.text != *body) {
        lab.control.put_document(name, body.into(), CONTROL_WITHIN).await?;
    }
    Ok(HttpResponse::NoContent().finish())
}

/// `DELETE /lab/api/workspaces/{name}`
pub(crate) async fn delete(
    name: web::Path<String>,
    lab: web::Data<Lab>,
    caller: Caller,
) -> Result<HttpResponse, Error> {
    let shelf = Documents::shelf_of(caller.name(), SHELF);
    let name = format!("{shelf}/{name}");
    if lab.control.current().await?.documents.get(&name).is_none() {
        return Err(Error::NoSuchPage(name));
    }
    lab.control.delete_document(name, CONTROL_WITHIN).await?;
    Ok(HttpResponse::NoContent().finish())
}

fn workspace(name: &str, kept: Option<&Document>) -> Value {
    let empty = || json!({"data": {}, "metadata": {"id": name}});
    let Some(kept) = kept else {
        return empty();
    };
    let mut value: Value = serde_json::from_str(&kept.text).unwrap_or_else(|_| empty());
    value["metadata"]["last_modified"] = json!(iso8601(kept.changed_us));
    value["metadata"]["created"] = json!(iso8601(kept.created_us));
    value
}
