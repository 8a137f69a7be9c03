//! How a browser's user comes in: with an address that has the token, or by typing it once.

use actix_web::http::StatusCode;
use actix_web::http::header::{CACHE_CONTROL, LOCATION, SET_COOKIE};
use actix_web::{HttpMessage, HttpRequest, HttpResponse, web};
use nbos_web::{Caller, Error};
use serde::Deserialize;

use crate::app::App;
use crate::auth::{Entrance, LOGIN, Token, local};

const PAGE: &str = include_str!("login.html");
const WRONG: &str = "<p class=\"wrong\" role=\"alert\">This is not the token of this cluster.</p>";

/// Asks for itself once more.
const AGAIN: &str =
    "<!doctype html><meta charset=\"utf-8\"><title>nbos</title><meta http-equiv=\"refresh\" content=\"0\">";

#[derive(Deserialize)]
pub(crate) struct LoginQuery {
    next: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct Form {
    #[serde(default)]
    token: String,
    #[serde(default)]
    next: String,
}

/// The answer to a browser that has to do something before it gets its page; `None` for all other requests.
pub(crate) fn enter(request: &HttpRequest, proven: &Result<Caller, Error>, app: &App) -> Option<HttpResponse> {
    if !app.lab.is_served() {
        return None;
    }
    let headers = request.headers();
    let response = match Entrance::of(proven, request.method(), request.uri(), headers) {
        Entrance::Usual => return None,
        Entrance::Token { token, then } => HttpResponse::Found()
            .insert_header((SET_COOKIE, cookie(&token, request, app)))
            .insert_header((LOCATION, then))
            .insert_header((CACHE_CONTROL, "no-store"))
            .finish(),
        Entrance::LogIn { at } => HttpResponse::Found()
            .insert_header((LOCATION, at))
            .insert_header((CACHE_CONTROL, "no-store"))
            .finish(),
        Entrance::Again => HttpResponse::Ok()
            .content_type("text/html; charset=utf-8")
            .insert_header((CACHE_CONTROL, "no-store"))
            .body(AGAIN),
    };
    Some(response)
}

/// `GET /login`
pub(crate) async fn login(query: web::Query<LoginQuery>) -> HttpResponse {
    page(StatusCode::OK, query.next.as_deref().unwrap_or("/"))
}

/// `POST /login`
pub(crate) async fn log_in(
    request: HttpRequest,
    form: web::Form<Form>,
    app: web::Data<App>,
) -> Result<HttpResponse, Error> {
    let token = form.token.trim();
    let caller = match app.authenticators.holder(Some(token), &request).await {
        Ok(Some(caller)) => caller,
        Ok(None) | Err(Error::Unauthorized) => return Ok(page(StatusCode::UNAUTHORIZED, &form.next)),
        Err(error) => return Err(error),
    };
    request.extensions_mut().insert(caller);
    Ok(HttpResponse::SeeOther()
        .insert_header((SET_COOKIE, cookie(token, &request, &app)))
        .insert_header((LOCATION, local(&form.next)))
        .finish())
}

fn cookie(token: &str, request: &HttpRequest, app: &App) -> String {
    let secure = if app.options.tls.is_some() { "; Secure" } else { "" };
    app.authenticators.token.cookie(token, request.headers()) + secure
}

/// `GET /logout`, where JupyterLab sends its users.
pub(crate) async fn log_out(request: HttpRequest) -> HttpResponse {
    HttpResponse::Found()
        .insert_header((SET_COOKIE, Token::no_cookie(request.headers())))
        .insert_header((LOCATION, LOGIN))
        .finish()
}

fn page(status: StatusCode, next: &str) -> HttpResponse {
    let next = local(next)
        .replace('&', "&amp;")
        .replace('"', "&quot;")
        .replace('<', "&lt;");
    let wrong = if status == StatusCode::OK { "" } else { WRONG };
    HttpResponse::build(status)
        .content_type("text/html; charset=utf-8")
        .insert_header((CACHE_CONTROL, "no-store"))
        .body(PAGE.replace("{wrong}", wrong).replace("{next}", &next))
}
