//! `/lab/api/settings`: the schemas of all settings, each with what the users set.

use std::collections::BTreeMap;

use actix_web::{HttpResponse, web};
use nbos_control::{Document, Documents, MAX_DOCUMENT};
use nbos_protocol::time::iso8601;
use nbos_web::{Body, CONTROL_WITHIN, Caller, Error};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::Lab;
use crate::installed::Schema;

/// Where they are in the control state.
const SHELF: &str = "settings";

#[derive(Deserialize)]
pub(crate) struct Query {
    #[serde(default)]
    ids_only: String,
}

#[derive(Serialize)]
struct Setting<'a> {
    id: &'a str,
    schema: &'a RawValue,
    version: &'a str,
    /// As the user wrote it, comments included.
    raw: &'a str,
    settings: Value,
    warning: Option<&'a str>,
    last_modified: Option<String>,
    created: Option<String>,
}

#[derive(Serialize)]
struct Id<'a> {
    id: &'a str,
}

#[derive(Serialize)]
struct Settings<T> {
    settings: Vec<T>,
}

#[derive(Deserialize)]
struct Written {
    raw: String,
}

/// `GET /lab/api/settings`
pub(crate) async fn list(query: web::Query<Query>, lab: web::Data<Lab>, caller: Caller) -> Result<HttpResponse, Error> {
    let shelf = Documents::shelf_of(caller.name(), SHELF);
    let installed = lab.installed()?;
    let own = lab.schemas_of_projects(installed, caller.name()).await;
    let mut schemas: BTreeMap<&String, &Schema> = installed.schemas.iter().collect();
    schemas.extend(own.iter());
    // jupyterlab_server's order.
    let schemas = schemas.into_iter().rev();
    if query.ids_only == "true" {
        let settings = schemas.map(|(id, _)| Id { id }).collect();
        return Ok(HttpResponse::Ok().json(Settings { settings }));
    }
    let view = lab.control.current().await?;
    let kept = |id: &str| view.documents.get(&format!("{shelf}/{id}"));
    let settings = schemas.map(|(id, schema)| setting(id, schema, kept(id))).collect();
    Ok(HttpResponse::Ok().json(Settings { settings }))
}

/// `GET /lab/api/settings/{id}`
pub(crate) async fn get(id: web::Path<String>, lab: web::Data<Lab>, caller: Caller) -> Result<HttpResponse, Error> {
    let shelf = Documents::shelf_of(caller.name(), SHELF);
    let installed = lab.installed()?;
    let own = lab.schemas_of_projects(installed, caller.name()).await;
    let schema = own.get(id.as_str()).or_else(|| installed.schemas.get(id.as_str()));
    let schema = schema.ok_or_else(|| missing(&id))?;
    let view = lab.control.current().await?;
    let kept = view.documents.get(&format!("{shelf}/{id}"));
    Ok(HttpResponse::Ok().json(setting(&id, schema, kept)))
}

/// `PUT /lab/api/settings/{id}`
pub(crate) async fn put(
    id: web::Path<String>,
    lab: web::Data<Lab>,
    caller: Caller,
    body: Body,
) -> Result<HttpResponse, Error> {
    let shelf = Documents::shelf_of(caller.name(), SHELF);
    let installed = lab.installed()?;
    if !installed.schemas.contains_key(id.as_str())
        && !lab
            .schemas_of_projects(installed, caller.name())
            .await
            .contains_key(id.as_str())
    {
        return Err(missing(&id));
    }
    let body = body.text(MAX_DOCUMENT).await?;
    let bad = |why: String| Error::BadRequest(format!("settings must look like {{\"raw\": …}}: {why}"));
    let written: Written = serde_json::from_str(&body).map_err(|error| bad(error.to_string()))?;
    parse(&written.raw).map_err(bad)?;
    lab.control
        .put_document(format!("{shelf}/{id}"), written.raw.into(), CONTROL_WITHIN)
        .await?;
    Ok(HttpResponse::NoContent().finish())
}

fn missing(id: &str) -> Error {
    Error::NoSuchPage(format!("settings {id}"))
}

fn setting<'a>(id: &'a str, schema: &'a Schema, kept: Option<&'a Document>) -> Setting<'a> {
    let raw = kept.map_or("{}", |kept| &*kept.text);
    Setting {
        id,
        schema: &schema.text,
        version: &schema.version,
        raw,
        settings: parse(raw).unwrap_or_else(|_| json!({})),
        warning: None,
        last_modified: kept.map(|kept| iso8601(kept.changed_us)),
        created: kept.map(|kept| iso8601(kept.created_us)),
    }
}

/// People write comments and trailing commas into their settings. An empty text is none.
fn parse(raw: &str) -> Result<Value, String> {
    if raw.trim().is_empty() {
        return Ok(json!({}));
    }
    let value: Value = json5::from_str(raw).map_err(|error| error.to_string())?;
    if value.is_object() {
        Ok(value)
    } else {
        Err("they are no object".to_owned())
    }
}
