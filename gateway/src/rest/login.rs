//! How a browser's user comes in: with an address that has the token, by typing it once, or through the provider of `[login]`.

use actix_web::http::StatusCode;
use actix_web::http::header::{CACHE_CONTROL, LOCATION, SET_COOKIE};
use actix_web::{HttpMessage, HttpRequest, HttpResponse, web};
use nbos_protocol::Subcode;
use nbos_web::{Caller, Error};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::Deserialize;

use crate::app::App;
use crate::auth::{Attempt, Entrance, LOGIN, Token, cookies, local};

const PAGE: &str = include_str!("login.html");
const WRONG: &str = "This is not the token of this cluster.";

/// The cookie that a browser has on its way to the provider and back, and the seconds for which it is kept.
const ATTEMPT: &str = "nbos_attempt";
const ATTEMPT_KEPT_FOR: u32 = 600;

/// Asks for itself once more.
const AGAIN: &str =
    "<!doctype html><meta charset=\"utf-8\"><title>nbos</title><meta http-equiv=\"refresh\" content=\"0\">";

#[derive(Deserialize)]
pub(crate) struct LoginQuery {
    /// The page to open afterwards.
    next: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct Callback {
    /// The provider's code for this login.
    code: Option<String>,
    /// The value that the provider was given.
    state: Option<String>,
    /// The provider's reason for a refusal.
    error: Option<String>,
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
    if !app.lab.is_served() && request.path() != "/cluster" {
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
pub(crate) async fn login(query: web::Query<LoginQuery>, app: web::Data<App>) -> HttpResponse {
    page(&app, None, query.next.as_deref().unwrap_or("/"))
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
        Ok(None) | Err(Error::Unauthorized) => return Ok(page(&app, Some(WRONG), &form.next)),
        Err(error) => return Err(error),
    };
    request.extensions_mut().insert(caller);
    Ok(HttpResponse::SeeOther()
        .insert_header((SET_COOKIE, cookie(token, &request, &app)))
        .insert_header((LOCATION, local(&form.next)))
        .finish())
}

/// `GET /login/provider`
pub(crate) async fn to_provider(
    request: HttpRequest,
    query: web::Query<LoginQuery>,
    app: web::Data<App>,
) -> Result<HttpResponse, Error> {
    let logins = app.authenticators.logins.as_ref();
    let logins = logins.ok_or_else(|| Error::NoSuchPage(request.path().to_owned()))?;
    let (attempt, next) = (Attempt::new()?, query.next.as_deref().unwrap_or("/"));
    let url = match logins.begin(&attempt, &callback_url(&request, &app)).await {
        Ok(url) => url,
        Err(why) => return Ok(failed(&app, &why, next)),
    };
    // The browser comes back from another site, and would leave a strict cookie out.
    let kept = format!(
        "{ATTEMPT}={}.{}; HttpOnly; SameSite=Lax; Max-Age={ATTEMPT_KEPT_FOR}{}",
        attempt.verifier,
        utf8_percent_encode(local(next), NON_ALPHANUMERIC),
        scope(&request, &app)
    );
    Ok(HttpResponse::Found()
        .insert_header((SET_COOKIE, kept))
        .insert_header((LOCATION, url))
        .insert_header((CACHE_CONTROL, "no-store"))
        .finish())
}

/// `GET /login/callback`
pub(crate) async fn from_provider(
    request: HttpRequest,
    query: web::Query<Callback>,
    app: web::Data<App>,
) -> HttpResponse {
    let kept = cookies(request.headers()).find_map(|(name, value)| value.split_once('.').filter(|_| name == ATTEMPT));
    let (verifier, next) = kept.unwrap_or_default();
    let next = percent_decode_str(next).decode_utf8_lossy();
    let token = match admit(verifier, &query, &request, &app).await {
        Ok(token) => token,
        Err(why) => return failed(&app, &why, &next),
    };
    // After a redirect the browser would still count the request as one from the provider's site.
    let target = escaped(&format!("{}{}", app.base_url.prefix(), local(&next)));
    HttpResponse::Ok()
        .append_header((SET_COOKIE, cookie(&token, &request, &app)))
        .append_header((SET_COOKIE, format!("{ATTEMPT}=; Max-Age=0{}", scope(&request, &app))))
        .insert_header((CACHE_CONTROL, "no-store"))
        .content_type("text/html; charset=utf-8")
        .body(AGAIN.replace("content=\"0", &format!("content=\"0; url={target}")))
}

/// The token of the login with which a browser comes back.
async fn admit(verifier: &str, query: &Callback, request: &HttpRequest, app: &App) -> Result<String, String> {
    let attempt = Attempt {
        verifier: verifier.to_owned(),
    };
    let logins = app.authenticators.logins.as_ref();
    let logins = logins.filter(|_| !verifier.is_empty() && query.state == Some(attempt.state()));
    let logins = logins.ok_or("this browser has not begun the login, or too long ago")?;
    let refusal = || format!("the provider says {}", query.error.as_deref().unwrap_or("nothing"));
    let code = query.code.as_deref().ok_or_else(refusal)?;
    let token = logins.finish(code, &attempt, &callback_url(request, app)).await?;
    let caller = app.authenticators.holder(Some(&token), request).await;
    let caller = caller
        .map_err(|error| error.to_string())?
        .ok_or("the login has ended")?;
    request.extensions_mut().insert(caller);
    Ok(token)
}

/// The provider takes only the address that it knows, so a forged `Host` leads nowhere.
fn callback_url(request: &HttpRequest, app: &App) -> String {
    let seen = request.connection_info();
    format!(
        "{}://{}{}{LOGIN}/callback",
        seen.scheme(),
        seen.host(),
        app.base_url.prefix()
    )
}

fn cookie(token: &str, request: &HttpRequest, app: &App) -> String {
    app.authenticators.token.cookie(token, request.headers()) + &scope(request, app)
}

/// The attributes that say with which requests a browser sends a cookie. A proxy in front may be the one that has TLS.
fn scope(request: &HttpRequest, app: &App) -> String {
    let is_secure = app.options.tls.is_some() || request.connection_info().scheme() == "https";
    format!(
        "; Path={}/{}",
        app.base_url.prefix(),
        if is_secure { "; Secure" } else { "" }
    )
}

/// `GET /logout`, where JupyterLab sends its users.
pub(crate) async fn log_out(request: HttpRequest, app: web::Data<App>) -> HttpResponse {
    HttpResponse::Found()
        .insert_header((SET_COOKIE, Token::no_cookie(request.headers()) + &scope(&request, &app)))
        .insert_header((LOCATION, LOGIN))
        .finish()
}

fn failed(app: &App, why: &str, next: &str) -> HttpResponse {
    page(
        app,
        Some(&format!("{}: the login has failed: {why}", Subcode::LoginFailed)),
        next,
    )
}

fn page(app: &App, trouble: Option<&str>, next: &str) -> HttpResponse {
    let (next, login) = (local(next), format!("{}{LOGIN}", app.base_url.prefix()));
    let wrong = trouble.map(|text| format!("<p class=\"wrong\" role=\"alert\">{}</p>", escaped(text)));
    let provider = app.authenticators.logins.as_ref().map(|logins| {
        let next = utf8_percent_encode(next, NON_ALPHANUMERIC);
        format!(
            "<p><a class=\"provider\" href=\"{login}/provider?next={next}\">{}</a></p>",
            logins.label()
        )
    });
    let page = PAGE
        .replace("{login}", &login)
        .replace("{provider}", &provider.unwrap_or_default())
        .replace("{wrong}", &wrong.unwrap_or_default());
    HttpResponse::build(trouble.map_or(StatusCode::OK, |_| StatusCode::UNAUTHORIZED))
        .content_type("text/html; charset=utf-8")
        .insert_header((CACHE_CONTROL, "no-store"))
        .body(page.replace("{next}", &escaped(next)))
}

/// Braces are escaped too, because they mark the gaps of the page.
fn escaped(text: &str) -> String {
    let marks = [('&', "&amp;"), ('"', "&quot;"), ('<', "&lt;"), ('{', "&#123;")];
    marks
        .into_iter()
        .fold(text.to_owned(), |text, (mark, entity)| text.replace(mark, entity))
}
