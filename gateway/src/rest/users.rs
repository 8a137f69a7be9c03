//! `/api/cluster/users`

use actix_web::{HttpRequest, HttpResponse, web};
use nbos_control::internal::Standing;
use nbos_protocol::internal::ADMIN;
use nbos_protocol::users::is_user_name;
use nbos_web::{Body, Caller, Error};
use serde::Deserialize;
use serde_json::json;

use super::tokens::check_name;
use crate::app::App;
use crate::audit;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Binding {
    /// The account's claim `sub` at the issuer of `[login]`.
    subject: String,
}

pub(super) async fn list(app: web::Data<App>) -> Result<HttpResponse, Error> {
    let view = app.cluster.current_view().await?;
    let users = Standing::all(&view).filter(|it| is_user_name(it.user)).map(|it| {
        let subjects: Vec<String> = it.subjects().into_iter().map(|claim| claim.subject).collect();
        json!({"name": it.user, "blocked": it.is_blocked(), "subjects": subjects})
    });
    Ok(HttpResponse::Ok().json(users.collect::<Vec<_>>()))
}

pub(super) async fn block(
    name: web::Path<String>,
    app: web::Data<App>,
    caller: Caller,
    body: Body,
) -> Result<HttpResponse, Error> {
    body.ignore().await?;
    check_name(&name)?;
    if [ADMIN, caller.name()].contains(&name.as_str()) {
        return Err(Error::BadRequest(
            "you can block neither yourself nor the user admin".to_owned(),
        ));
    }
    app.cluster.registrar(&name).block().await?;
    Ok(HttpResponse::NoContent().finish())
}

pub(super) async fn unblock(name: web::Path<String>, app: web::Data<App>) -> Result<HttpResponse, Error> {
    check_name(&name)?;
    app.cluster.registrar(&name).unblock().await?;
    Ok(HttpResponse::NoContent().finish())
}

pub(super) async fn bind(
    request: HttpRequest,
    name: web::Path<String>,
    app: web::Data<App>,
    body: Body,
) -> Result<HttpResponse, Error> {
    let Binding { subject } = body.json().await?;
    check_name(&name)?;
    let subject = app
        .authenticators
        .logins
        .as_ref()
        .map(|logins| logins.options.subject(&subject));
    let subject = subject.transpose().map_err(Error::BadRequest)?.flatten();
    let subject =
        subject.ok_or_else(|| Error::BadRequest("this needs [login] with `issuer` and `bind_names`".to_owned()))?;
    audit::detail(&request, json!(subject));
    app.cluster.registrar(&name).bind(Some(&subject)).await?;
    Ok(HttpResponse::NoContent().finish())
}

pub(super) async fn unbind(name: web::Path<String>, app: web::Data<App>) -> Result<HttpResponse, Error> {
    check_name(&name)?;
    app.cluster.registrar(&name).bind(None).await?;
    Ok(HttpResponse::NoContent().finish())
}
