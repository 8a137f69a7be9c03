//! `/api/cluster/kernels/{id}/forks`, and the start of every kernel that begins with an image.

use actix_web::http::header::LOCATION;
use actix_web::{HttpRequest, HttpResponse, web};
use nbos_objects::Image;
use nbos_protocol::KernelId;
use nbos_protocol::internal::Specification;
use nbos_protocol::users::Person;
use nbos_web::{Body, Error};
use serde::Deserialize;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{kernels, kernelspecs, notebook};
use crate::app::App;
use crate::audit;
use crate::cluster::Held;

/// Every node keeps a kernel's directory and the name of its notebook.
const MAX_TEXT: usize = 4_096;

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Fork {
    /// The point or mark to begin with. The default is the present state, or the newest save point while a cell runs.
    at: Option<String>,
    /// The UUID of the new kernel. Repeating a request with the same id makes only one fork.
    kernel_id: Option<String>,
    /// The number that `nbos_kernel.fork_index()` gives in the fork.
    index: u32,
    /// The number of GPUs for each cell that may use one. The default is that of the source.
    gpus: Option<u32>,
    /// The working directory. The default is that of the source.
    path: Option<String>,
    /// The notebook that lists show for the fork.
    notebook: Option<String>,
}

/// A kernel that is to begin with an image.
pub(super) struct Beginning {
    pub(super) id: KernelId,
    pub(super) owner: Person,
    pub(super) spec: Specification,
    pub(super) image: Image,
    pub(super) held: Held,
    pub(super) is_asleep: bool,
}

pub(super) async fn create(
    request: HttpRequest,
    path: web::Path<String>,
    app: web::Data<App>,
    body: Body,
) -> Result<HttpResponse, Error> {
    let fork: Fork = body.json().await?;
    let source = app.cluster.kernel(&path).await?;
    let id = kernels::wanted_id(fork.kernel_id.as_deref())?;
    if app.cluster.spec(id).is_some_and(|it| it.fork_of != Some(source.id)) {
        return Err(Error::BadRequest(format!("kernel_id {id} is taken")));
    }
    let mut spec = spec_of_fork(source.id, &app.cluster.view().spec_of(&source), &fork)?;
    let owner = spec.person();
    if let Some(path) = fork.path {
        spec.env.remove("KERNEL_WORKING_DIR");
        spec.project = None;
        spec.path = Some(kernels::working_directory(&app.homes.of(&owner.name), path).await);
    }
    audit::detail(&request, json!({"fork": id.to_string(), "at": fork.at}));
    let image = app.cluster.read_image(&source, fork.at).await?;
    let beginning = Beginning {
        held: app.cluster.hold_at_source(&source, &image).await?,
        is_asleep: false,
        id,
        owner,
        spec,
        image,
    };
    Ok(created(id, &begin(app, beginning).await?))
}

/// Gives Jupyter's model of the kernel once it has its session. A kernel that does not get it is deleted.
pub(super) async fn begin(app: web::Data<App>, beginning: Beginning) -> Result<Value, Error> {
    // A client that hangs up ends its handler, and must not leave half a kernel.
    let task = nbos_supervision::spawn(async move { Box::pin(start_and_seed(&app, beginning)).await });
    task.await.map_err(|error| Error::Server(error.to_string()))?
}

pub(super) fn created(id: KernelId, model: &Value) -> HttpResponse {
    HttpResponse::Created()
        .insert_header((LOCATION, format!("/api/kernels/{id}")))
        .json(model)
}

/// Only a kernelspec of nbos's own Python can begin with an image.
pub(super) fn check_kernelspec(app: &App, name: &str) -> Result<(), Error> {
    let found = kernelspecs::find_own(app, &app.cluster.view(), name);
    found.map(drop).ok_or_else(|| Error::NoSuchKernelSpec(name.to_owned()))
}

async fn start_and_seed(app: &App, beginning: Beginning) -> Result<Value, Error> {
    let Beginning { id, mut spec, .. } = beginning;
    let image = beginning.image.encode().map_err(Error::Refused)?;
    // The start finds the environment by the kernelspec again.
    spec.name = spec.kernelspec.take().unwrap_or(spec.name);
    check_kernelspec(app, &spec.name)?;
    let (mark, gpus) = (Uuid::new_v4().to_string(), Some(spec.gpus));
    spec.origin = Some(mark.clone());
    let mut model = kernels::start(app, &beginning.owner, id, spec, gpus).await?;
    if let Err(error) = app.cluster.seed(id, image, &beginning.held, beginning.is_asleep).await {
        // The kernel of an earlier request with this id may be in use.
        let is_ours = app.cluster.spec(id).is_some_and(|it| it.origin == Some(mark));
        if is_ours && let Err(error) = app.cluster.delete_kernel(id).await {
            tracing::warn!(kernel = %id, %error, "kernel without its session not deleted");
        }
        return Err(error);
    }
    let pinned = beginning.image.pinned.iter();
    model["left_behind"] = pinned.map(|pinned| pinned.name.as_str()).collect();
    Ok(model)
}

/// Pure.
fn spec_of_fork(source: KernelId, of_source: &Specification, fork: &Fork) -> Result<Specification, Error> {
    let mut texts = [&fork.at, &fork.path, &fork.notebook].into_iter().flatten();
    if texts.any(|text| text.is_empty() || text.len() > MAX_TEXT || text.contains('\0')) {
        let why = format!("`at`, `path` and `notebook` are texts of 1 to {MAX_TEXT} bytes");
        return Err(Error::BadRequest(why));
    }
    let mut spec = of_source.clone();
    spec.gpus = fork.gpus.unwrap_or(spec.gpus);
    spec.env.remove(notebook::SESSION_NAME);
    spec.env.extend(
        fork.notebook
            .clone()
            .map(|name| (notebook::SESSION_NAME.to_owned(), name)),
    );
    (spec.fork_of, spec.fork_index) = (Some(source), Some(fork.index));
    spec.directory_of.get_or_insert(source);
    Ok(spec)
}
