//! `/api/metrics/v1`: the routes of jupyter-resource-usage. Its own server part would measure the gateway's machine, where no cell runs.

use actix_web::{HttpResponse, web};
use nbos_protocol::users::Resource;
use nbos_web::{Caller, Error};
use serde_json::json;

use crate::app::App;

/// The sum over the caller's own kernels, for the status bar.
pub(super) async fn total(app: web::Data<App>, caller: Caller) -> HttpResponse {
    let view = app.cluster.view();
    let own = view
        .kernels
        .values()
        .filter(|kernel| kernel.spec.owner() == caller.name());
    let executors = app.cluster.executor_usage(own).await;
    let rss: u64 = executors.iter().map(|executor| executor.usage.rss).sum();
    let limit = app.rules.get().users.tightest(&caller.person, Resource::Memory);
    HttpResponse::Ok().json(json!({"rss": rss, "limits": {"memory": {"rss": limit.map_or(0, |limit| limit.most)}}}))
}

/// One kernel, for the side panel.
pub(super) async fn of_kernel(app: web::Data<App>, id: web::Path<String>) -> Result<HttpResponse, Error> {
    let kernel = app.cluster.kernel(&id).await?;
    let content = match app.cluster.executor_usage([&kernel]).await.pop() {
        Some(executor) => json!({
            "hostname": executor.host,
            "pid": executor.pid,
            "kernel_cpu": executor.usage.cpu_percent,
            "kernel_memory": executor.usage.rss,
            "host_usage_flag": false,
        }),
        None => json!({"reason": "no_kernel"}),
    };
    Ok(HttpResponse::Ok().json(json!({"kernel_id": *id, "content": content})))
}
