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

/// `GET /lsp/status`: language servers.
pub(crate) async fn language_servers() -> HttpResponse {
    HttpResponse::Ok().json(json!({"version": 2, "sessions": {}, "specs": {}}))
}

/// `GET /api/nbconvert`: no formats to export to, other than the notebook itself.
pub(crate) async fn nbconvert() -> HttpResponse {
    HttpResponse::Ok().json(json!({}))
}
