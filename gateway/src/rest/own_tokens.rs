//! `/api/me/tokens` and the page `/tokens`: the tokens that users make for themselves.

use std::time::Duration;

use actix_web::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY};
use actix_web::{HttpRequest, HttpResponse, web};
use nbos_control::PeopleCommand;
use nbos_control::internal::{Standing, Terms};
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::time::now_us;
use nbos_web::{Body, Caller, Error, Proof, token_id};
use serde::Deserialize;
use serde_json::json;

use super::tokens::listed;
use crate::app::App;
use crate::audit;
use crate::auth::new_token;

const PAGE: &str = include_str!("tokens.html");
const SCRIPT: &str = include_str!("tokens.js");

/// A frame in a notebook could hide the page and leave its buttons.
const POLICY: &str = "default-src 'none'; connect-src 'self'; img-src data:; script-src 'unsafe-inline'; \
                      style-src 'unsafe-inline'; frame-ancestors 'none'";

/// A provider is not asked while a token lasts, so a person who has left keeps one for this long at most.
const MAX_DAYS: u64 = 90;

/// Every gateway keeps the notes.
const MAX_NOTE: usize = 100;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Wanted {
    /// The time after which the token ends, such as `12h`: `30d` by default, and at most `90d`.
    expires: Option<String>,
    /// The token's purpose, in up to 100 letters.
    note: String,
}

pub(super) async fn page(caller: Caller) -> HttpResponse {
    HttpResponse::Ok()
        .content_type("text/html; charset=utf-8")
        .insert_header((CACHE_CONTROL, "no-store"))
        .insert_header((CONTENT_SECURITY_POLICY, POLICY))
        .body(PAGE.replace("{user}", caller.name()).replace("{script}", SCRIPT))
}

pub(super) async fn list(app: web::Data<App>, caller: Caller) -> Result<HttpResponse, Error> {
    let view = app.cluster.current_view().await?;
    let own = Standing::of(&view, caller.name()).tokens().map(|(hash, _)| hash);
    Ok(HttpResponse::Ok().json(listed(&view, own)))
}

pub(super) async fn add(
    request: HttpRequest,
    app: web::Data<App>,
    caller: Caller,
    body: Body,
) -> Result<HttpResponse, Error> {
    let Wanted { expires, note } = body.json().await?;
    let allowed = Duration::from_secs(1)..=Duration::from_secs(MAX_DAYS * 86_400);
    let lifetime = humantime::parse_duration(expires.as_deref().unwrap_or("30d")).ok();
    let lifetime = lifetime.filter(|it| allowed.contains(it)).ok_or_else(|| {
        Error::BadRequest(format!(
            "a token expires after a time from 1s to {MAX_DAYS}d, such as 12h"
        ))
    })?;
    if note.chars().count() > MAX_NOTE {
        return Err(Error::BadRequest(format!(
            "a token's note has at most {MAX_NOTE} letters"
        )));
    }
    let maker = match caller.proof {
        Proof::Named(hash) | Proof::Proxy(hash) => Some(hash),
        _ => None,
    };
    if maker.is_some_and(|hash| Standing::of(&app.cluster.view(), caller.name()).terms(&hash).is_some()) {
        let why = "a token that expires cannot make another; use your login, or the token from your admin";
        return Err(Error::Forbidden(why.to_owned()));
    }
    let terms = Terms {
        expires_us: now_us() + lifetime.as_micros() as u64,
        note,
        groups: caller.person.groups.clone(),
        maker,
    };
    let (secret, hash) = new_token()?;
    app.cluster.registrar(caller.name()).add_token(hash, terms).await?;
    let mut made = listed(&app.cluster.view(), [hash].iter()).pop().ok_or_else(unknown)?;
    audit::detail(&request, made.clone());
    made["token"] = json!(secret);
    Ok(HttpResponse::Created()
        .insert_header((CACHE_CONTROL, "no-store"))
        .json(made))
}

pub(super) async fn remove(
    name: web::Path<String>,
    app: web::Data<App>,
    caller: Caller,
) -> Result<HttpResponse, Error> {
    let view = app.cluster.current_view().await?;
    let mut own = Standing::of(&view, caller.name()).tokens().map(|(hash, _)| *hash);
    let hash = own.find(|hash| token_id(hash) == *name).ok_or_else(unknown)?;
    app.cluster
        .change_people(PeopleCommand::RemoveTokens(vec![hash]))
        .await?;
    Ok(HttpResponse::NoContent().finish())
}

fn unknown() -> Error {
    Error::Refused(ErrorCode::TokenUnknown.refusal("none of the tokens that you have made has this id"))
}
