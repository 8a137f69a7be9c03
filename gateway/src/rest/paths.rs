//! `/api/resolvePath`, with which JupyterLab makes links of the paths in tracebacks.

use std::path::{Path, PathBuf};

use actix_web::{HttpResponse, web};
use nbos_contents::Disk;
use nbos_protocol::KernelId;
use nbos_protocol::internal::ADMIN;
use nbos_protocol::users::Access;
use nbos_web::{Caller, Error};
use serde::Deserialize;
use serde_json::json;

use crate::app::App;

#[derive(Debug, Deserialize)]
pub(super) struct Asked {
    /// The path as a kernel has shown it: absolute, relative, or with `~` for the home directory.
    path: String,
    /// The id of the kernel from whose directory a relative path counts too.
    kernel: Option<String>,
}

/// Only the caller's own files are found, so the answer tells nothing of other files.
pub(super) async fn resolve(
    asked: web::Query<Asked>,
    app: web::Data<App>,
    caller: Caller,
    disk: Disk,
) -> Result<HttpResponse, Error> {
    let Asked { path, kernel } = asked.into_inner();
    let (view, root) = (app.cluster.current_view().await?, disk.root().to_owned());
    let kernel = kernel.filter(|id| !id.is_empty());
    let record = kernel
        .as_deref()
        .and_then(KernelId::parse)
        .and_then(|id| view.kernels.get(&id));
    let record = record.filter(|record| caller.require(Access::Read, &view, record).is_ok());
    let home = std::env::home_dir().filter(|_| caller.name() == ADMIN);
    let path = match path.strip_prefix("~/") {
        Some(below) => home.as_ref().unwrap_or(&root).join(below),
        None => PathBuf::from(path),
    };
    let in_kernel = record.map(|record| record.spec.directory().unwrap_or(&root).join(&path));
    let found = disk.run(move |contents| {
        let find = |place: &Path| contents.path_of(place).filter(|path| contents.has(path));
        let served = find(&root.join(path)).map(|path| json!({"scope": "server", "path": path}));
        let beside = in_kernel.as_deref().and_then(find);
        let beside = beside.map(|path| json!({"scope": "kernel", "path": path.below(&root).to_string_lossy()}));
        Ok(served.into_iter().chain(beside).collect::<Vec<_>>())
    });
    let mut answer = json!({"resolved": found.await?});
    if let Some(id) = kernel.filter(|_| record.is_none()) {
        answer["unresolved"] = json!([{"scope": "kernel", "reason": format!("Kernel {id} could not be found")}]);
    }
    Ok(HttpResponse::Ok().json(answer))
}
