//! `/api/cluster/tokens`

use actix_web::http::header::CACHE_CONTROL;
use actix_web::{HttpRequest, HttpResponse, web};
use nbos_control::internal::Standing;
use nbos_control::{ControlState, PeopleCommand, TokenHash, TokenRecord};
use nbos_protocol::internal::{ADMIN, ErrorCode, TokenRole};
use nbos_protocol::time::{iso8601, now_us};
use nbos_protocol::usage::NamedToken;
use nbos_protocol::users::{NAME_RULE, is_user_name};
use nbos_web::{Body, Error, token_id};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::app::App;
use crate::audit;
use crate::auth::new_token;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    /// The user's name.
    user: String,
    /// The token's role; `user` by default. A token with the role `metrics` is listed as one of the user `metrics:NAME`.
    #[serde(default)]
    role: TokenRole,
}

pub(super) async fn list(app: web::Data<App>) -> Result<HttpResponse, Error> {
    let view = app.cluster.current_view().await?;
    Ok(HttpResponse::Ok().json(listed(&view, view.people.tokens.keys())))
}

/// Describes tokens by user and age, each with its terms if it has any.
pub(super) fn listed<'a>(state: &ControlState, hashes: impl Iterator<Item = &'a TokenHash>) -> Vec<Value> {
    let mut tokens: Vec<_> = hashes
        .filter_map(|hash| state.people.tokens.get_key_value(hash))
        .collect();
    tokens.sort_by_key(|(_, record)| (&record.user, record.created_us));
    let with_terms = |(hash, record): (&TokenHash, &TokenRecord)| {
        let mut token = json!(describe((hash, record)));
        if let Some(terms) = Standing::of(state, &record.user).terms(hash) {
            (token["expires"], token["note"]) = (json!(iso8601(terms.expires_us)), json!(terms.note));
        }
        token
    };
    tokens.into_iter().map(with_terms).collect()
}

pub(super) async fn add(request: HttpRequest, app: web::Data<App>, body: Body) -> Result<HttpResponse, Error> {
    let Wanted { user, role } = body.json().await?;
    check_name(&user)?;
    if user == ADMIN && matches!(role, TokenRole::User | TokenRole::Proxy) {
        return Err(Error::BadRequest(
            "the user admin sees all files, and needs the role admin".to_owned(),
        ));
    }
    let (secret, hash) = new_token()?;
    let (user, role) = role.listed(user);
    let record = TokenRecord {
        user,
        role,
        created_us: now_us(),
    };
    let described = describe((&hash, &record));
    audit::detail(&request, json!(described));
    app.cluster
        .change_people(PeopleCommand::AddToken { hash, record })
        .await?;
    let answer = NamedToken {
        token: Some(secret),
        ..described
    };
    Ok(HttpResponse::Created()
        .insert_header((CACHE_CONTROL, "no-store"))
        .json(answer))
}

/// One token by its id, or all of a user.
pub(super) async fn remove(name: web::Path<String>, app: web::Data<App>) -> Result<HttpResponse, Error> {
    let view = app.cluster.current_view().await?;
    let meant = view
        .people
        .tokens
        .iter()
        .filter(|(hash, record)| record.holder().0 == *name || record.user == *name || token_id(hash) == *name);
    let hashes: Vec<TokenHash> = meant.map(|(hash, _)| *hash).collect();
    if hashes.is_empty() {
        return Err(Error::Refused(
            ErrorCode::TokenUnknown.refusal("no token has this id or user"),
        ));
    }
    app.cluster.change_people(PeopleCommand::RemoveTokens(hashes)).await?;
    Ok(HttpResponse::NoContent().finish())
}

pub(super) fn check_name(user: &str) -> Result<(), Error> {
    match is_user_name(user) {
        true => Ok(()),
        false => Err(Error::BadRequest(format!("this is not a user's name: {NAME_RULE}"))),
    }
}

fn describe((hash, record): (&TokenHash, &TokenRecord)) -> NamedToken {
    NamedToken {
        id: token_id(hash),
        user: record.user.clone(),
        role: record.role,
        created: iso8601(record.created_us),
        token: None,
    }
}
