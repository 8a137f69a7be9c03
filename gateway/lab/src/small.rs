//! Questions of JupyterLab that this gateway answers with "none".

use actix_web::{HttpResponse, web};
use nbos_web::Error;
use serde_json::{Value, json};

/// `GET /lab/api/listings/{path}`: extensions that users may install; none are blocked.
pub(crate) async fn listings(path: web::Path<String>) -> Result<HttpResponse, Error> {
    if path.as_str() != "@jupyterlab/extensionmanager-extension/listings.json" {
        return Err(Error::NoSuchPage(format!("listings {path}")));
    }
    let none: [Value; 0] = [];
    Ok(HttpResponse::Ok().json(json!({
        "blocked_extensions_uris": none, "allowed_extensions_uris": none, "blocked_extensions": none, "allowed_extensions": none,
    })))
}
