//! `/api/kernelspecs`: the cluster's own Python, the environments of its configuration and of its users, and kernels in other languages that
//! are installed on its hosts.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use actix_web::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use actix_web::{HttpResponse, web};
use nbos_contents::Disk;
use nbos_control::ControlState;
use nbos_protocol::Level;
use nbos_protocol::internal::Specification;
use nbos_web::Error;
use serde_json::{Value, json};

use crate::app::App;
use crate::cluster::Installed;

pub(super) const DEFAULT: &str = "python3";

/// An environment that was added through another gateway shows up here within a heartbeat of the control group.
const SHOWN_WITHIN: Duration = Duration::from_millis(300);

/// A longer search for a project counts as a find.
const SEARCH_WITHIN: Duration = Duration::from_secs(3);

/// Pictures of kernelspecs, by what front ends call them, with their types.
const LOGOS: [(&str, &str, &str); 3] = [
    ("logo-32x32", "logo-32x32.png", "image/png"),
    ("logo-64x64", "logo-64x64.png", "image/png"),
    ("logo-svg", "logo-svg.svg", "image/svg+xml"),
];

/// Where kernels of a kernelspec run.
pub(super) enum Found {
    /// In a Python that the cluster provides, replicated.
    Own(Own),
    /// In one process on a host that has the kernelspec.
    Installed(Box<Installed>),
}

/// A kernelspec of a Python that the cluster provides.
pub(super) struct Own {
    display_name: String,
    /// Several kernelspecs may share it, and differ in their GPUs.
    pub(super) environment: String,
    /// GPUs of a kernel whose client names no number.
    pub(super) gpus: u32,
}

pub(super) async fn list(app: web::Data<App>, disk: Disk) -> Result<HttpResponse, Error> {
    let view = app.cluster.current_view().await?;
    let installed = app.cluster.installed().await;
    let installed = installed
        .iter()
        .filter(|(name, _)| find_own(&app, &view, name).is_none());
    let mut specs: BTreeMap<String, Value> = installed
        .map(|(name, installed)| (name.clone(), foreign(&app, name, installed)))
        .collect();
    let added = view.environments().map(|(name, _)| name.to_owned());
    let configured = app.options.kernelspecs.keys().cloned();
    let others = app.defaults.others(most_gpus(&view)).map(|(name, _)| name);
    // JupyterLab has one list for all folders. A disk that is slow must not hold it up.
    let has_project = tokio::time::timeout(SEARCH_WITHIN, disk.run(|contents| Ok(contents.has_project()))).await;
    let project = (!matches!(has_project, Ok(Ok(false) | Err(_)))).then(|| Specification::OF_PROJECT.to_owned());
    for name in added
        .chain(configured)
        .chain(others)
        .chain(project)
        .chain([DEFAULT.to_owned()])
    {
        let spec = find_own(&app, &view, &name).map(|found| own(&app, &name, &found));
        specs.extend(spec.map(|spec| (name, spec)));
    }
    Ok(HttpResponse::Ok().json(json!({"default": DEFAULT, "kernelspecs": specs})))
}

pub(super) async fn get(path: web::Path<String>, app: web::Data<App>) -> Result<HttpResponse, Error> {
    let (name, found) = find_in_any_case(&app, path.into_inner()).await?;
    Ok(HttpResponse::Ok().json(match found {
        Found::Own(found) => own(&app, &name, &found),
        Found::Installed(installed) => foreign(&app, &name, &installed),
    }))
}

pub(super) async fn resource(path: web::Path<(String, String)>, app: web::Data<App>) -> Result<HttpResponse, Error> {
    let (name, file) = path.into_inner();
    let (name, found) = find_in_any_case(&app, name).await?;
    let missing = || Error::NoSuchPage(format!("kernelspecs/{name}/{file}"));
    let (.., kind) = LOGOS.iter().find(|(_, known, _)| *known == file).ok_or_else(missing)?;
    let dir = match found {
        Found::Own(_) => app.options.logos.clone().ok_or_else(missing)?,
        // A gateway on another machine may have it in the same place, or does without.
        Found::Installed(installed) => Path::new(&installed.kernel.dir).to_owned(),
    };
    let content = tokio::fs::read(dir.join(&file)).await.map_err(|_| missing())?;
    Ok(HttpResponse::Ok()
        .insert_header((CONTENT_TYPE, *kind))
        .insert_header((CACHE_CONTROL, "max-age=86400"))
        .body(content))
}

/// Jupyter keeps the names of kernelspecs in lower case, and finds them in any.
async fn find_in_any_case(app: &App, name: String) -> Result<(String, Found), Error> {
    let lower = name.to_lowercase();
    match find(app, &name).await {
        Err(_) if lower != name => find(app, &lower).await.map(|found| (lower, found)),
        found => Ok((name, found?)),
    }
}

pub(super) async fn find(app: &App, name: &str) -> Result<Found, Error> {
    if let Some(found) = find_own(app, &app.cluster.view(), name) {
        return Ok(Found::Own(found));
    }
    if let Some(installed) = app.cluster.find_installed(name).await {
        return Ok(Found::Installed(Box::new(installed)));
    }
    let mut view = app.cluster.watch();
    let known = view.wait_for(|view| find_own(app, view, name).is_some());
    let is_known = tokio::time::timeout(SHOWN_WITHIN, known)
        .await
        .is_ok_and(|known| known.is_ok());
    let found = find_own(app, &app.cluster.view(), name).filter(|_| is_known);
    found
        .map(Found::Own)
        .ok_or_else(|| Error::NoSuchKernelSpec(name.to_owned()))
}

/// None for a kernelspec whose kernels do not run in a Python that the cluster provides.
pub(super) fn find_own(app: &App, view: &ControlState, name: &str) -> Option<Own> {
    let common = |gpus| Own {
        display_name: app.defaults.display_name(gpus),
        environment: DEFAULT.to_owned(),
        gpus,
    };
    if name == DEFAULT {
        return Some(common(app.defaults.gpus));
    }
    let configured = app.options.kernelspecs.get(name).cloned();
    let Some(display_name) = configured.or_else(|| Some(view.environment(name)?.shown_as(name))) else {
        // An older host would run the kernel in the cluster's Python.
        if name == Specification::OF_PROJECT && view.level() >= Level::GAPS {
            return Some(Own {
                display_name: "Python (this project)".to_owned(),
                ..common(app.defaults.gpus)
            });
        }
        let other = app.defaults.others(most_gpus(view)).find(|(other, _)| other == name);
        return other.map(|(_, gpus)| common(gpus));
    };
    Some(Own {
        display_name,
        environment: name.to_owned(),
        gpus: app.defaults.gpus_of(name),
    })
}

/// GPUs of the largest host.
fn most_gpus(view: &ControlState) -> u32 {
    view.hosts.values().map(|host| host.gpus).max().unwrap_or(0)
}

/// JupyterLab drops a spec without `argv`, `display_name` or `language`.
fn own(app: &App, name: &str, found: &Own) -> Value {
    json!({
        "name": name,
        "spec": {
            "argv": app.options.kernel_argv,
            "display_name": found.display_name,
            "language": "python",
            "interrupt_mode": "signal",
            "env": {},
            "metadata": {"debugger": true},
        },
        "resources": resources(app, name, |_| app.options.logos.is_some()),
    })
}

/// Users see in its name and programs in its metadata that such a kernel is lost with its host.
fn foreign(app: &App, name: &str, Installed { kernel, hosts }: &Installed) -> Value {
    let mut metadata: Value = serde_json::from_str(&kernel.metadata).unwrap_or_default();
    if !metadata.is_object() {
        metadata = json!({});
    }
    metadata["nbos"] = json!({"replicated": false, "hosts": hosts});
    json!({
        "name": name,
        "spec": {
            "argv": kernel.argv,
            "display_name": format!("{} (not replicated)", kernel.display_name),
            "language": kernel.language,
            "interrupt_mode": if kernel.by_message { "message" } else { "signal" },
            "env": {},
            "metadata": metadata,
        },
        "resources": resources(app, name, |file| kernel.logos.iter().any(|logo| logo == file)),
    })
}

fn resources(app: &App, name: &str, has: impl Fn(&str) -> bool) -> BTreeMap<&'static str, String> {
    let logos = LOGOS.iter().filter(|(_, file, _)| has(file));
    logos
        .map(|(key, file, _)| (*key, format!("{}/kernelspecs/{name}/{file}", app.base_url.prefix())))
        .collect()
}
