//! How a browser's user comes in: with an address that has the token, or by typing it once.

use actix_web::http::StatusCode;
use actix_web::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, HeaderMap, HeaderName, HeaderValue, LOCATION, REFERRER_POLICY, SET_COOKIE,
    X_CONTENT_TYPE_OPTIONS,
};
use actix_web::{HttpMessage, HttpRequest, HttpResponse, web};
use serde::Deserialize;

use crate::app::App;
use crate::auth::{Caller, Entrance, LOGIN, Token, local};
use crate::error::Error;

const PAGE: &str = include_str!("login.html");
const WRONG: &str = "<p class=\"wrong\" role=\"alert\">This is not the token of this cluster.</p>";

/// Asks for itself once more.
const AGAIN: &str =
    "<!doctype html><meta charset=\"utf-8\"><title>nbos</title><meta http-equiv=\"refresh\" content=\"0\">";

#[derive(Deserialize)]
pub(crate) struct Asked {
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

/// Whether an address is there for those who have not logged in.
pub(crate) fn is_open(path: &str) -> bool {
    path == LOGIN
}

/// `GET /login`
pub(crate) async fn login(query: web::Query<Asked>) -> HttpResponse {
    page(StatusCode::OK, query.next.as_deref().unwrap_or("/"))
}

/// `POST /login`
pub(crate) async fn log_in(
    request: HttpRequest,
    form: web::Form<Form>,
    app: web::Data<App>,
) -> Result<HttpResponse, Error> {
    let token = form.token.trim();
    let caller = match app.door.holder(token, &request).await {
        Err(Error::Unauthorized) => return Ok(page(StatusCode::UNAUTHORIZED, &form.next)),
        proven => proven?,
    };
    request.extensions_mut().insert(caller);
    Ok(HttpResponse::SeeOther()
        .insert_header((SET_COOKIE, cookie(token, &request, &app)))
        .insert_header((LOCATION, local(&form.next)))
        .finish())
}

fn cookie(token: &str, request: &HttpRequest, app: &App) -> String {
    let secure = if app.options.tls.is_some() { "; Secure" } else { "" };
    app.door.token.cookie(token, request.headers()) + secure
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

/// What keeps other sites from showing these pages inside their own, and browsers from guessing types.
pub(crate) fn protect(headers: &mut HeaderMap) {
    let all: [(HeaderName, &str); 3] = [
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (CONTENT_SECURITY_POLICY, "frame-ancestors 'self'"),
        (REFERRER_POLICY, "same-origin"),
    ];
    for (name, value) in all {
        if !headers.contains_key(&name) {
            headers.insert(name, HeaderValue::from_static(value));
        }
    }
}
