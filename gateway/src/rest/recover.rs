//! `/api/cluster/recover`

use std::time::Duration;

use actix_web::{HttpRequest, HttpResponse, web};
use nbos_protocol::NodeName;
use nbos_protocol::backup::{Recover, Recovered, RecoveredKernel};
use nbos_protocol::time::now_us;
use nbos_web::{Body, Error};
use serde_json::json;

use super::backup::kernel;
use crate::app::App;
use crate::audit;

/// A node that has just started takes all others for down. Within this time it has a link to each that runs.
const LINKED_WITHIN: Duration = Duration::from_secs(5);

pub(super) async fn recover(request: HttpRequest, app: web::Data<App>, body: Body) -> Result<HttpResponse, Error> {
    let Recover { lost } = body.json().await?;
    audit::detail(&request, json!({"lost": lost}));
    let lost: Vec<NodeName> = lost.iter().map(|name| NodeName::from(name.as_str())).collect();
    let age = Duration::from_micros(now_us().saturating_sub(app.started_us));
    tokio::time::sleep(LINKED_WITHIN.saturating_sub(age)).await;
    let groups = app.cluster.recover_control(&lost).await?;
    let state = app.cluster.control.newest().await?;
    // A kernel in another language begins anew on another host by itself.
    let replicated = state.kernels.values().filter(|it| !state.foreign.contains(&it.id));
    let fates = app.cluster.recover_kernels(replicated.cloned().collect(), &lost).await;
    let kernels = fates.into_iter().map(|(record, fate)| RecoveredKernel {
        kernel: kernel(&state, &record),
        fate,
    });
    let kernels = kernels.collect();
    Ok(HttpResponse::Ok().json(Recovered { groups, kernels }))
}
