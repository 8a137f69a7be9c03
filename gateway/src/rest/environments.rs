//! `/api/cluster/environments`: kernelspecs that come and go while the cluster runs.

use actix_web::{HttpResponse, web};
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{EnvironmentSpec, is_name};
use nbos_web::{Body, CONTROL_WITHIN, Error};

use super::kernelspecs;
use crate::app::App;

pub(super) async fn list(app: web::Data<App>) -> Result<HttpResponse, Error> {
    let environments = app.cluster.environments(&app.options.kernelspecs).await?;
    Ok(HttpResponse::Ok().json(environments))
}

/// `PUT`: the hosts make it from then on, and tell in the list how far they are.
pub(super) async fn add(name: web::Path<String>, app: web::Data<App>, body: Body) -> Result<HttpResponse, Error> {
    let spec: EnvironmentSpec = body.json().await?;
    if !is_name(&name) {
        let why = format!("`{name}` is not a name for an environment: use letters, digits, `-` and `_`");
        return Err(Error::BadRequest(why));
    }
    if let Some(why) = spec.objection() {
        return Err(Error::BadRequest(format!("environment `{name}`: {why}")));
    }
    let view = app.cluster.current_view().await?;
    if *name == kernelspecs::DEFAULT || app.options.kernelspecs.contains_key(name.as_str()) {
        let why = format!("the kernelspec `{name}` belongs to the cluster's configuration");
        return Err(Error::Refused(ErrorCode::EnvironmentTaken.refusal(why)));
    }
    let is_new = view.environment(&name).is_none();
    let control = &app.cluster.control;
    control.add_environment(name.clone(), &spec, CONTROL_WITHIN).await?;
    tracing::info!(environment = %name, "environment added");
    let mut answer = if is_new {
        HttpResponse::Created()
    } else {
        HttpResponse::Ok()
    };
    Ok(answer.json(spec))
}

pub(super) async fn remove(name: web::Path<String>, app: web::Data<App>) -> Result<HttpResponse, Error> {
    let control = &app.cluster.control;
    control.remove_environment(name.clone(), CONTROL_WITHIN).await?;
    tracing::info!(environment = %name, "environment removed");
    Ok(HttpResponse::NoContent().finish())
}
