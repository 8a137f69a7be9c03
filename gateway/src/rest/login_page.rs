//! The pages of logging in and out.

use actix_web::HttpResponse;
use actix_web::http::StatusCode;
use actix_web::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::app::App;
use crate::auth::{LOGIN, local};

const PAGE: &str = include_str!("login.html");

/// Asks for a token, and offers the provider.
pub(super) fn form(app: &App, trouble: Option<&str>, next: &str) -> HttpResponse {
    let (next, login) = (local(next), address(app, LOGIN));
    let wrong = trouble.map(|text| format!(r#"<p class="wrong" role="alert">{}</p>"#, escaped(text)));
    let provider = app.authenticators.logins.as_ref().map(|logins| {
        let (next, label) = (utf8_percent_encode(next, NON_ALPHANUMERIC), logins.label());
        format!(r#"<p><a class="provider" href="{login}/provider?next={next}">{label}</a></p>"#)
    });
    let (wrong, provider, next) = (wrong.unwrap_or_default(), provider.unwrap_or_default(), escaped(next));
    let body = format!(
        r#"<h1>Log in to nbos</h1>{wrong}{provider}
    <form method="post" action="{login}">
      <label for="token">Your token</label>
      <input id="token" name="token" type="password" autocomplete="current-password" autofocus required>
      <input name="next" type="hidden" value="{next}">
      <button>Log in</button>
    </form>
    <p>An admin gives you one, and this browser remembers it for 30 days. If the cluster is your own, run <code>nbos open</code>.</p>"#
    );
    page(trouble.map_or(StatusCode::OK, |_| StatusCode::UNAUTHORIZED), &body)
}

/// Asks whether the browser is to log in as `user`, whose token this is. `present` is the user as whom it is logged in now.
pub(super) fn question(app: &App, user: &str, present: Option<&str>, token: &str, next: &str) -> HttpResponse {
    let (login, back) = (address(app, LOGIN), first_page(app));
    let [user, token, next] = [user, token, local(next)].map(escaped);
    let (warning, refusal) = match present.map(escaped) {
        Some(name) => (
            format!(
                "<p>You are logged in as <b>{name}</b>. If you go on, the open pages of {name} cannot save any more.</p>"
            ),
            format!("Stay {name}"),
        ),
        None => (String::new(), "Cancel".to_owned()),
    };
    let body = format!(
        r#"<h1>Log in to nbos as {user}?</h1>{warning}
    <p>Go on only if you are <b>{user}</b>. The owner of this account can read all that you do in it, and run scripts in its pages.</p>
    <form method="post" action="{login}">
      <input name="token" type="hidden" value="{token}">
      <input name="next" type="hidden" value="{next}">
      <button>Log in as {user}</button><a href="{back}">{refusal}</a>
    </form>"#
    );
    page(StatusCode::OK, &body)
}

pub(super) fn logout_question(app: &App, user: &str) -> HttpResponse {
    let (user, logout, back) = (escaped(user), address(app, "/logout"), first_page(app));
    let body = format!(
        r#"<h1>Log out of nbos?</h1>
    <p>You are logged in as <b>{user}</b>. Your kernels and running cells go on.</p>
    <form method="post" action="{logout}"><button>Log Out</button><a href="{back}">Cancel</a></form>"#
    );
    page(StatusCode::OK, &body)
}

/// Asks before a link of nbgitpuller is followed, because any site can make a browser open one. `link` is its query.
pub(super) fn pull_question(app: &App, repository: &str, folder: Option<&str>, link: &str) -> HttpResponse {
    let (action, back) = (address(app, &format!("/api/git-pull?{link}")), first_page(app));
    let folder = folder.map_or_else(
        || "your files".to_owned(),
        |it| format!("your folder <b>{}</b>", escaped(it)),
    );
    let repository = escaped(repository);
    let body = format!(
        r#"<h1>Fetch these files?</h1>
    <p>This link copies <b>{repository}</b> into {folder}. If you have fetched it before, you get what is new, and your changes stay.</p>
    <p>Go on only if you trust its author: opening a project's notebook can run its code.</p>
    <form method="post" action="{action}"><button>Fetch and Open</button><a href="{back}">Cancel</a></form>"#
    );
    page(StatusCode::OK, &body)
}

/// Leads to a page, or without one to itself. After a redirect the browser would still count the request as one from another site.
pub(super) fn onward(app: &App, next: Option<&str>) -> HttpResponse {
    let target = next
        .map(|next| format!("; url={}", address(app, local(next))))
        .unwrap_or_default();
    page(
        StatusCode::OK,
        &format!(r#"<meta http-equiv="refresh" content="0{target}">"#),
    )
}

fn page(status: StatusCode, body: &str) -> HttpResponse {
    HttpResponse::build(status)
        .content_type("text/html; charset=utf-8")
        .insert_header((CACHE_CONTROL, "no-store"))
        // A frame in a notebook could hide the question and leave its button.
        .insert_header((CONTENT_SECURITY_POLICY, "frame-ancestors 'none'"))
        .body(PAGE.replace("{body}", body))
}

fn first_page(app: &App) -> String {
    address(app, if app.lab.is_served() { "/" } else { "/cluster" })
}

fn address(app: &App, path: &str) -> String {
    escaped(&format!("{}{path}", app.base_url.prefix()))
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('"', "&quot;").replace('<', "&lt;")
}
