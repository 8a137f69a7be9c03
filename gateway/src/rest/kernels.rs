//! `/api/kernels`

use std::collections::BTreeMap;
use std::time::Duration;

use actix_web::http::header::LOCATION;
use actix_web::{HttpRequest, HttpResponse, web};
use nbos_contents::{ApiPath, Disk};
use nbos_protocol::KernelId;
use nbos_protocol::internal::{KernelRequest, Specification};
use nbos_protocol::users::Person;
use nbos_web::{Body, Caller, Error};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{kernelspecs, notebook, owner};
use crate::app::App;
use crate::{audit, model};

/// Clients give up on creating a kernel after 42 s (jupyter_server's gateway client): answer before.
const CREATE_WITHIN: Duration = Duration::from_secs(38);

/// An interrupt that has not arrived by then is of no use to the client any more.
const INTERRUPT_WITHIN: Duration = Duration::from_secs(10);

/// jupyter_server's limit for a restart.
const RESTART_WITHIN: Duration = Duration::from_secs(60);

/// Longest value of a variable, as in Enterprise Gateway.
const MAX_VALUE: usize = 4_096;

/// Variables a client may set; clients send about ten.
const MAX_VARIABLES: usize = 128;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Create {
    /// The kernelspec; `python3` by default.
    name: Option<String>,
    /// The UUID of the new kernel. Repeating a request with the same id starts only one kernel.
    kernel_id: Option<String>,
    /// The working directory, absolute or relative to the served directory.
    path: Option<String>,
    /// Environment variables. Only `KERNEL_*` and `JPY_SESSION_NAME` are passed on.
    env: BTreeMap<String, Value>,
    /// The resources that the kernel needs.
    resources: Resources,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Resources {
    /// The number of GPUs for each cell that may use one. It overrides `KERNEL_GPUS` of `env`.
    gpus: Option<u32>,
    /// The bytes of memory that each GPU must have.
    vram: Option<u64>,
    /// The bytes of main memory that a host must have free.
    memory: Option<u64>,
}

/// The caller's own and those shared with them, for admins too: JupyterLab's "Shut Down All" ends what is listed here.
pub(super) async fn list(app: web::Data<App>, caller: Caller) -> Result<HttpResponse, Error> {
    let view = app.cluster.current_view().await?;
    let own = view
        .kernels
        .values()
        .filter(|record| view.access(record, caller.name()).is_some());
    let infos = app.cluster.infos(own.clone()).await;
    let models = own.map(|record| {
        let infos = infos.get(&record.id).map(Vec::as_slice).unwrap_or_default();
        model::kernel(record, infos)
    });
    Ok(HttpResponse::Ok().json(models.collect::<Vec<Value>>()))
}

pub(super) async fn create(
    request: HttpRequest,
    app: web::Data<App>,
    caller: Caller,
    disk: Disk,
    body: Body,
) -> Result<HttpResponse, Error> {
    let create: Create = body.json().await?;
    if let Some(name) = &create.name {
        kernelspecs::find(&app, name).await?;
    }
    let id = wanted_id(create.kernel_id.as_deref())?;
    let (mut spec, gpus) = spec(create)?;
    if let Some(path) = spec.path.take() {
        spec.path = Some(working_directory(&disk, path).await);
    }
    let model = start(&app, &caller.person, id, spec, gpus).await?;
    audit::concerns(&request, id);
    Ok(HttpResponse::Created()
        .insert_header((LOCATION, format!("/api/kernels/{id}")))
        .json(model))
}

/// The id that a request names for a new kernel, or a random one.
pub(super) fn wanted_id(text: Option<&str>) -> Result<KernelId, Error> {
    let parse =
        |text| KernelId::parse(text).ok_or_else(|| Error::BadRequest(format!("kernel_id is not a UUID: {text}")));
    text.map_or_else(|| Ok(KernelId::random()), parse)
}

/// A path that counts from the directory of the notebooks, as Jupyter's clients name it, becomes that on the disk.
pub(super) async fn working_directory(disk: &Disk, path: String) -> String {
    if path.starts_with('/') {
        return path;
    }
    let asked = path.clone();
    let found = disk.run(move |contents| Ok(contents.working_directory(&ApiPath::parse(&asked)?)));
    let found = found
        .await
        .ok()
        .flatten()
        .and_then(|found| found.into_os_string().into_string().ok());
    found.unwrap_or(path)
}

/// Creates a kernel; its model says `starting`. Without `gpus` it has those of its kernelspec.
pub(super) async fn start(
    app: &App,
    person: &Person,
    id: KernelId,
    mut spec: Specification,
    gpus: Option<u32>,
) -> Result<Value, Error> {
    let (limit, view) = (app.options.max_kernels, app.cluster.view());
    if limit > 0 && view.kernels.len() >= limit && !view.kernels.contains_key(&id) {
        return Err(Error::TooManyKernels { limit });
    }
    let disk = app.homes.of(&person.name);
    owner::assign(&mut spec, person, disk.root(), &app.rules.get().users);
    spec.is_durable_later |= app.defaults.durable_later;
    if spec.home().is_some() {
        // The first work in a home makes it.
        disk.run(|_| Ok(())).await?;
    }
    if let Some(directory) = spec.directory().filter(|_| spec.project().is_none())
        && let Some(project) = app.renames.project(&person.name, directory).await
    {
        spec.project = Some(project.display().to_string());
    }
    let own = kernelspecs::find_own(app, &view, &spec.name);
    // A kernel in another language holds its GPUs for as long as it lives, so it gets none without asking.
    spec.gpus = gpus.or_else(|| Some(own.as_ref()?.gpus)).unwrap_or(0);
    let record = match own {
        Some(own) => {
            if own.environment != spec.name {
                spec.kernelspec = Some(std::mem::replace(&mut spec.name, own.environment));
            }
            app.cluster.control.place_kernel(id, spec.into(), CREATE_WITHIN).await?
        }
        None => {
            app.cluster
                .control
                .place_foreign(id, spec.into(), CREATE_WITHIN)
                .await?
        }
    };
    if record.spec.owner() != person.name {
        return Err(Error::BadRequest(format!("kernel_id {id} is taken")));
    }
    tracing::info!(kernel = %id, owner = person.name, "kernel created");
    Ok(model::kernel(&record, &[]))
}

pub(super) async fn get(path: web::Path<String>, app: web::Data<App>) -> Result<HttpResponse, Error> {
    let record = app.cluster.kernel(&path).await?;
    let mut model = model::kernel(&record, &app.cluster.infos_of(&record).await?);
    let here = app.bridges.sockets(record.id);
    if model["connections"].as_u64() < Some(here) {
        model["connections"] = here.into();
    }
    Ok(HttpResponse::Ok().json(model))
}

pub(super) async fn delete(path: web::Path<String>, app: web::Data<App>) -> Result<HttpResponse, Error> {
    let record = app.cluster.kernel(&path).await?;
    app.cluster.shut_down(record.id).await?;
    tracing::info!(kernel = %record.id, "kernel deleted");
    Ok(HttpResponse::NoContent().finish())
}

/// The cells of notebooks that run or wait, for pages that have not sent them.
pub(super) async fn cells(path: web::Path<String>, app: web::Data<App>) -> Result<HttpResponse, Error> {
    let record = app.cluster.kernel(&path).await?;
    let cells = app.cluster.cells(&record, None).await?;
    let named = cells.iter().filter_map(|cell| {
        let header: Value = serde_json::from_slice(&cell.header).ok()?;
        let id = header["cellId"].as_str()?;
        Some(json!({"cell": id, "msg_id": header["msg_id"], "session": header["session"]}))
    });
    Ok(HttpResponse::Ok().json(named.collect::<Value>()))
}

pub(super) async fn interrupt(path: web::Path<String>, app: web::Data<App>, body: Body) -> Result<HttpResponse, Error> {
    body.ignore().await?;
    let record = app.cluster.kernel(&path).await?;
    app.cluster
        .ask_executor(&record, &KernelRequest::Interrupt, INTERRUPT_WITHIN)
        .await?;
    Ok(HttpResponse::NoContent().finish())
}

pub(super) async fn restart(path: web::Path<String>, app: web::Data<App>, body: Body) -> Result<HttpResponse, Error> {
    body.ignore().await?;
    let record = app.cluster.kernel(&path).await?;
    app.renames.before_restart(&record).await;
    if let Some(bridge) = app.bridges.registry().get(record.id) {
        bridge.restarted();
    }
    app.cluster
        .ask_executor(&record, &KernelRequest::Restart, RESTART_WITHIN)
        .await?;
    tracing::info!(kernel = %record.id, "kernel restarted");
    let infos = app.cluster.infos_of(&record).await?;
    Ok(HttpResponse::Ok().json(model::kernel(&record, &infos)))
}

/// What a request asks for, checked, with its number of GPUs if it names one. Pure.
fn spec(create: Create) -> Result<(Specification, Option<u32>), Error> {
    let name = create.name.unwrap_or_else(|| kernelspecs::DEFAULT.to_owned());
    let env = environment(create.env)?;
    let from_env = env.get("KERNEL_GPUS").map(|text| {
        text.trim()
            .parse::<u32>()
            .map_err(|_| bad("KERNEL_GPUS", "it must be a number of GPUs"))
    });
    let gpus = create.resources.gpus.map(Ok).or(from_env).transpose()?;
    let spec = Specification {
        name,
        env,
        path: create.path.filter(|path| !path.is_empty()),
        gpus: gpus.unwrap_or(0),
        vram: create.resources.vram.unwrap_or(0),
        memory: create.resources.memory.unwrap_or(0),
        ..Specification::default()
    };
    Ok((spec, gpus))
}

/// Only `KERNEL_*` and the notebook's name pass, as in kernel_gateway; values that a shell would expand are refused, as in Enterprise
/// Gateway.
fn environment(mut env: BTreeMap<String, Value>) -> Result<BTreeMap<String, String>, Error> {
    let mut passed = BTreeMap::new();
    // People name their files as they like, and a kernel starts whatever the name is.
    if let Some(Value::String(name)) = env.remove(notebook::SESSION_NAME)
        && name.len() <= MAX_VALUE
        && !name.contains('\0')
    {
        passed.insert(notebook::SESSION_NAME.to_owned(), name);
    }
    for (name, value) in env.into_iter().filter(|(name, _)| name.starts_with("KERNEL_")) {
        let Value::String(value) = value else {
            return Err(bad(&name, "its value must be a string"));
        };
        if value.len() > MAX_VALUE {
            return Err(bad(&name, "its value is longer than 4096 bytes"));
        }
        if value.contains(['$', '`', '\n', '\r', '\0']) || name.contains(['=', '\0']) {
            return Err(bad(&name, "it contains a character that is not allowed"));
        }
        passed.insert(name, value);
        if passed.len() > MAX_VARIABLES {
            return Err(Error::BadRequest(format!(
                "more than {MAX_VARIABLES} environment variables"
            )));
        }
    }
    Ok(passed)
}

fn bad(name: &str, why: &str) -> Error {
    Error::BadEnvironment {
        name: name.to_owned(),
        why: why.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(body: Value) -> Result<Specification, Error> {
        let create = serde_json::from_value(body).map_err(|error| Error::BadRequest(error.to_string()))?;
        Ok(spec(create)?.0)
    }

    #[test]
    fn an_empty_body_is_the_default_kernel() {
        assert_eq!(parse(json!({})).unwrap().name, "python3");
        assert_eq!(
            parse(json!({"name": "python3", "env": {"PATH": 3}})).unwrap().env.len(),
            0
        );
    }

    #[test]
    fn gpus_are_taken_from_resources_before_the_environment() {
        let env = json!({"KERNEL_GPUS": "2"});
        assert_eq!(parse(json!({"env": env})).unwrap().gpus, 2);
        assert_eq!(parse(json!({"env": env, "resources": {"gpus": 3}})).unwrap().gpus, 3);
        assert!(matches!(
            parse(json!({"env": {"KERNEL_GPUS": "two"}})),
            Err(Error::BadEnvironment { .. })
        ));
    }

    #[test]
    fn any_name_of_a_notebook_passes() {
        for name in ["/home/user/plan.ipynb", "/home/user/cost in $.ipynb", "a\nb.ipynb"] {
            let env = parse(json!({"env": {"JPY_SESSION_NAME": name, "HOME": "/home/user"}}))
                .unwrap()
                .env;
            assert_eq!(env, BTreeMap::from([("JPY_SESSION_NAME".to_owned(), name.to_owned())]));
        }
        for unusable in [json!("x".repeat(4_097)), json!("a\0b"), json!(3)] {
            assert_eq!(
                parse(json!({"env": {"JPY_SESSION_NAME": unusable}})).unwrap().env.len(),
                0
            );
        }
    }

    #[test]
    fn what_is_not_allowed_is_named() {
        assert!(matches!(parse(json!({"env": []})), Err(Error::BadRequest(_))));
        for value in [json!(3), json!("$HOME"), json!("a\nb"), json!("x".repeat(4_097))] {
            let refused = parse(json!({"env": {"KERNEL_X": value}}));
            assert!(matches!(refused, Err(Error::BadEnvironment { name, .. }) if name == "KERNEL_X"));
        }
    }
}
