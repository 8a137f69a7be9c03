//! How a browser's user comes in: with an address that has the token, by typing it once, or through the provider of `[login]`.
//!
//! Anybody can send a link. So a link changes a login, or begins one with a personal token, only after a question.

use actix_web::http::header::{AUTHORIZATION, CACHE_CONTROL, LOCATION, SET_COOKIE};
use actix_web::http::{Method, StatusCode};
use actix_web::{HttpMessage, HttpRequest, HttpResponse, web};
use nbos_protocol::Level;
use nbos_protocol::internal::ErrorCode;
use nbos_web::{Caller, Error, Proof};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::Deserialize;

use super::login_page::{form as page, logout_question, onward, question};
use crate::app::App;
use crate::auth::{Attempt, Entrance, HOST_ONLY, LOGIN, Source, cookies, from_own_form, local};

const WRONG: &str = "This is not the token of this cluster.";

/// The cookie that a browser has on its way to the provider and back, and the seconds for which it is kept.
const ATTEMPT: &str = "nbos_attempt";
const ATTEMPT_KEPT_FOR: u32 = 600;

/// Stands in that cookie for the user of a browser that may have a login which it has not shown. No user has this name.
const SOMEBODY: &str = "?";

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
pub(crate) async fn enter(request: &HttpRequest, proven: &Result<Caller, Error>, app: &App) -> Option<HttpResponse> {
    if !app.lab.is_served() && request.path() != "/cluster" {
        return None;
    }
    let headers = request.headers();
    let of = |proven| Entrance::of(proven, request.method(), request.uri(), headers);
    let nobody = Err(Error::Unauthorized);
    let entrance = match of(proven) {
        // Pages that are open go on with such a cookie, and name their user. Only a new page needs a new login.
        Entrance::Usual if is_doubtful(request, app) => of(&nobody),
        entrance => entrance,
    };
    Some(match entrance {
        Entrance::Usual => match (proven, of(&nobody)) {
            // The next person at this browser needs a way in.
            (Err(Error::Forbidden(why)), Entrance::LogIn { .. }) => forbidden(page(app, Some(why), "/")),
            _ => return None,
        },
        Entrance::Token { token, then } => Box::pin(by_link(proven.as_ref().ok()?, &token, &then, request, app)).await,
        Entrance::LogIn { at } => redirect(StatusCode::FOUND, &at),
        Entrance::Again => onward(app, None),
    })
}

async fn by_link(caller: &Caller, token: &str, then: &str, request: &HttpRequest, app: &App) -> HttpResponse {
    let present = present_user(request, app).await;
    match present
        .as_deref()
        .map_or_else(|| caller.has_cluster_token(), |name| name == caller.name())
    {
        true => logged_in(redirect(StatusCode::FOUND, then), token, request, app),
        false => question(
            app,
            caller.name(),
            present.as_deref().filter(|name| *name != SOMEBODY),
            token,
            then,
        ),
    }
}

/// The user as whom a browser is logged in, whatever token its request names.
async fn present_user(request: &HttpRequest, app: &App) -> Option<String> {
    let kept = app.authenticators.token.of_browser(request.headers());
    let is_hidden = kept.is_none() && Source::of(request.headers()) == Source::Unknown;
    match app.authenticators.holder(kept.as_deref(), request).await {
        Ok(Some(caller)) if !is_doubtful(request, app) => Some(caller.person.name),
        Ok(None) | Err(Error::Unauthorized | Error::Forbidden(_)) if !is_hidden => None,
        Ok(_) | Err(_) => Some(SOMEBODY.to_owned()),
    }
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
    if !from_own_form(request.headers()) {
        return Ok(forbidden(question(&app, caller.name(), None, token, &form.next)));
    }
    request.extensions_mut().insert(caller);
    Ok(logged_in(
        redirect(StatusCode::SEE_OTHER, local(&form.next)),
        token,
        &request,
        &app,
    ))
}

/// `GET /login/provider`
pub(crate) async fn to_provider(
    request: HttpRequest,
    query: web::Query<LoginQuery>,
    app: web::Data<App>,
) -> Result<HttpResponse, Error> {
    let logins = app.authenticators.logins.as_ref();
    let logins = logins.ok_or_else(|| Error::NoSuchPage(request.path().to_owned()))?;
    if Source::of(request.headers()) == Source::OtherSite {
        return Ok(onward(&app, None));
    }
    let (attempt, next) = (Attempt::new()?, query.next.as_deref().unwrap_or("/"));
    let url = match logins.begin(&attempt, &callback_url(&request, &app)).await {
        Ok(url) => url,
        Err(why) => return Ok(failed(&app, &why, next)),
    };
    // The browser comes back from another site, and leaves strict cookies out. So this one also names the user of its present login.
    let present = present_user(&request, &app).await.map(|name| format!(".{name}"));
    let kept = format!(
        "{ATTEMPT}={}.{}{}; HttpOnly; SameSite=Lax; Max-Age={ATTEMPT_KEPT_FOR}",
        attempt.verifier,
        utf8_percent_encode(local(next), NON_ALPHANUMERIC),
        present.unwrap_or_default()
    );
    Ok(with_cookie(redirect(StatusCode::FOUND, &url), &kept, &request, &app))
}

/// `GET /login/callback`
pub(crate) async fn from_provider(
    request: HttpRequest,
    query: web::Query<Callback>,
    app: web::Data<App>,
) -> HttpResponse {
    let wanted = format!(
        "{}{ATTEMPT}",
        if needs_host_only(&request, &app) { HOST_ONLY } else { "" }
    );
    let kept = cookies(request.headers()).find_map(|(name, value)| (name == wanted).then_some(value));
    let mut parts = kept.unwrap_or_default().splitn(3, '.');
    let (verifier, next, present) = (
        parts.next().unwrap_or_default(),
        parts.next().unwrap_or_default(),
        parts.next(),
    );
    let next = percent_decode_str(next).decode_utf8_lossy();
    let (caller, token) = match Box::pin(admit(verifier, &query, &request, &app)).await {
        Ok(admitted) => admitted,
        Err(why) => return failed(&app, &why, &next),
    };
    let response = match present.is_none_or(|name| name == caller.name()) {
        true => logged_in(onward(&app, Some(&next)), &token, &request, &app),
        false => question(
            &app,
            caller.name(),
            present.filter(|name| *name != SOMEBODY),
            &token,
            &next,
        ),
    };
    request.extensions_mut().insert(caller);
    with_cookie(response, &format!("{ATTEMPT}=; Max-Age=0"), &request, &app)
}

/// The user and the token of the login with which a browser comes back.
async fn admit(verifier: &str, query: &Callback, request: &HttpRequest, app: &App) -> Result<(Caller, String), String> {
    let attempt = Attempt {
        verifier: verifier.to_owned(),
    };
    let logins = app.authenticators.logins.as_ref();
    let logins = logins.filter(|_| !verifier.is_empty() && query.state == Some(attempt.state()));
    let logins = logins.ok_or("this browser has not begun the login, or too long ago")?;
    let refusal = || format!("the provider says {}", query.error.as_deref().unwrap_or("nothing"));
    let code = query.code.as_deref().ok_or_else(refusal)?;
    let state = app.cluster.current_view().await.map_err(|error| error.to_string())?;
    let (back, users) = (callback_url(request, app), app.rules.get().users);
    let (token, subject) = logins.finish(code, &attempt, &back, &state, &users).await?;
    let caller = app.authenticators.holder(Some(&token), request).await;
    let caller = caller
        .map_err(|error| error.to_string())?
        .ok_or("the login has ended")?;
    // Only a person who may use the cluster takes a name.
    if let Some(subject) = &subject {
        let claimed = app.cluster.registrar(caller.name()).claim(subject).await;
        claimed.map_err(|error| error.to_string())?;
    }
    let regrouped = app
        .cluster
        .registrar(caller.name())
        .regroup(&caller.person.groups)
        .await;
    regrouped.map_err(|error| error.to_string())?;
    Ok((caller, token))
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

/// `GET /logout` and `POST /logout`
pub(crate) async fn log_out(request: HttpRequest, app: web::Data<App>, caller: Caller) -> HttpResponse {
    let (headers, all, is_button) = (request.headers(), &app.authenticators, request.method() == Method::POST);
    if !is_button && Source::of(headers) != Source::Direct {
        return logout_question(&app, caller.name());
    }
    let mut next = None;
    if let Some((logins, token)) = all.logins.as_ref().zip(all.token.of_browser(headers)) {
        all.end_login(&token).await;
        if is_button && matches!(caller.proof, Proof::Plugin(_)) {
            next = logins.options.logout_url().await;
        }
    }
    let response = redirect(StatusCode::FOUND, next.as_deref().unwrap_or(LOGIN));
    let cookies = all.token.no_cookies(headers).into_iter();
    cookies.fold(response, |response, cookie| {
        with_cookie(response, &cookie, &request, &app)
    })
}

fn logged_in(response: HttpResponse, token: &str, request: &HttpRequest, app: &App) -> HttpResponse {
    with_cookie(
        response,
        &app.authenticators.token.cookie(token, request.headers()),
        request,
        app,
    )
}

/// Sets a cookie under its plain name, which older gateways read, and as one of this host alone where browsers allow that.
fn with_cookie(mut response: HttpResponse, cookie: &str, request: &HttpRequest, app: &App) -> HttpResponse {
    let (path, secure) = (
        app.base_url.prefix(),
        if is_secure(request, app) { "; Secure" } else { "" },
    );
    let plain = format!("{}; Path={path}/{secure}", cookie.trim_start_matches(HOST_ONLY));
    let host_only = allows_host_only(request, app).then(|| format!("{HOST_ONLY}{plain}"));
    for line in [plain]
        .into_iter()
        .chain(host_only)
        .filter_map(|line| line.parse().ok())
    {
        response.headers_mut().append(SET_COOKIE, line);
    }
    response
}

/// A proxy in front may be the one that has TLS.
fn is_secure(request: &HttpRequest, app: &App) -> bool {
    app.options.tls.is_some() || request.connection_info().scheme() == "https"
}

fn allows_host_only(request: &HttpRequest, app: &App) -> bool {
    app.base_url.prefix().is_empty() && is_secure(request, app)
}

/// Older gateways set plain cookies alone.
fn needs_host_only(request: &HttpRequest, app: &App) -> bool {
    allows_host_only(request, app) && app.cluster.view().level() >= Level::GAPS
}

/// Whether another host of the domain may have given the browser its login. A proxy's header counts more than any cookie.
fn is_doubtful(request: &HttpRequest, app: &App) -> bool {
    let headers = request.headers();
    let is_by_cookie = !headers.contains_key(AUTHORIZATION);
    is_by_cookie && needs_host_only(request, app) && app.authenticators.token.may_be_planted(headers)
}

fn redirect(status: StatusCode, to: &str) -> HttpResponse {
    HttpResponse::build(status)
        .insert_header((LOCATION, to))
        .insert_header((CACHE_CONTROL, "no-store"))
        .finish()
}

fn forbidden(mut page: HttpResponse) -> HttpResponse {
    *page.status_mut() = StatusCode::FORBIDDEN;
    page
}

fn failed(app: &App, why: &str, next: &str) -> HttpResponse {
    page(
        app,
        Some(&format!("{}: the login has failed: {why}", ErrorCode::LoginFailed)),
        next,
    )
}
