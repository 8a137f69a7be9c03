//! The routes that change a running cluster: its settings, the pause of a host, and the versions of its nodes.

use actix_web::{HttpResponse, web};
use nbos_control::MAX_REPLICAS;
use nbos_protocol::NodeName;
use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_protocol::rules::Change;
use nbos_web::{Body, CONTROL_WITHIN, Error};

use crate::app::App;

pub(super) async fn settings(app: web::Data<App>) -> Result<HttpResponse, Error> {
    app.cluster.current_view().await?;
    Ok(HttpResponse::Ok().json(app.rules.overrides().shown(&app.rules.file())))
}

pub(super) async fn change_settings(app: web::Data<App>, body: Body) -> Result<HttpResponse, Error> {
    let change = body.json().await?;
    check(&app, &change).await?;
    let changed = app.cluster.control.change_rules(&app.rules, change, CONTROL_WITHIN);
    let overrides = changed.await.map_err(|error| match error.error_code().general() {
        ErrorCode::BadRequest | ErrorCode::CommandTooLarge => Error::BadRequest(error.to_string()),
        _ => error.into(),
    })?;
    Ok(HttpResponse::Ok().json(overrides.shown(&app.rules.file())))
}

pub(super) async fn versions(app: web::Data<App>) -> Result<HttpResponse, Error> {
    app.cluster.current_view().await?;
    Ok(HttpResponse::Ok().json(app.cluster.control.versions().await))
}

pub(super) async fn pause(name: web::Path<String>, app: web::Data<App>) -> Result<HttpResponse, Error> {
    app.cluster.current_view().await?;
    let host = NodeName::from(name.as_str());
    match app.cluster.control.pause(&host, CONTROL_WITHIN).await {
        Ok(()) => Ok(HttpResponse::NoContent().finish()),
        Err(error) if error.has_code(ErrorCode::HostUnknown) => Err(Error::NoSuchHost(name.into_inner())),
        Err(error) => Err(error.into()),
    }
}

/// Refuses a change that does not fit this cluster.
async fn check(app: &App, change: &Change) -> Result<(), Error> {
    let view = app.cluster.current_view().await?;
    let known = |host: &str| match view.hosts.contains_key(&NodeName::from(host)) {
        true => Ok(()),
        false => Err(Error::NoSuchHost(host.to_owned())),
    };
    let most = view.hosts.len().min(MAX_REPLICAS);
    // Only the groups of JupyterHub and of a provider are unknown here.
    let has_others = app.authenticators.logins.is_some() || app.authenticators.users.borrow().hub.is_some();
    let is_group = |name: &str| has_others || app.rules.get().users.groups.contains_key(name);
    match change {
        Change::Replicas(replicas) if !(1..=most).contains(replicas) => Err(Error::BadRequest(format!(
            "each replica needs a host of its own, so this cluster can have 1 to {most} replicas"
        ))),
        Change::Witnesses(hosts) => hosts.iter().try_for_each(|host| known(host.as_str())),
        Change::Price {
            host: Some(host),
            gpu_hour: Some(_),
            ..
        } => known(host),
        Change::Limits(keys) => match keys.get("group").and_then(|group| group.as_str()) {
            Some(group) if !is_group(group) && keys.values().any(serde_json::Value::is_number) => {
                Err(Error::BadRequest(format!("there is no group {group:?}")))
            }
            _ => Ok(()),
        },
        _ => Ok(()),
    }
}
