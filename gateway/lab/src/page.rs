//! The document that loads JupyterLab or Jupyter Notebook, and what it is told about this gateway.

use std::path::Path;

use actix_web::http::header::{CACHE_CONTROL, LOCATION};
use actix_web::{HttpRequest, HttpResponse, web};
use nbos_contents::Disk;
use nbos_web::{Caller, Error, Proof};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use crate::Lab;
use crate::files::OWN;
use crate::installed::{Extension, Installed};

const DOCUMENT: &str = include_str!("page.html");

/// Extensions of JupyterLab that need a server which is not here: they install packages and fetch news.
const DISABLED: [&str; 3] = [
    "@jupyterlab/apputils-extension:announcements",
    "@jupyterlab/extensionmanager-extension",
    "@jupyterlab/pluginmanager-extension",
];

const NOTEBOOK_PAGES: [&str; 5] = ["terminals", "tree", "notebooks", "edit", "consoles"];

/// Shown while the pages are being fetched; it asks again by itself.
const LATER: &str = include_str!("later.html");

/// `GET /`
pub(crate) async fn first(lab: web::Data<Lab>) -> Result<HttpResponse, Error> {
    if !lab.is_served() {
        return Err(Error::NoSuchPage("/".to_owned()));
    }
    Ok(HttpResponse::Found().insert_header((LOCATION, "/lab")).finish())
}

/// `GET /lab…` and `/doc…`; Jupyter Notebook's `/tree…`, `/notebooks/…`, `/edit/…` and `/consoles/…`
pub(crate) async fn document(
    request: HttpRequest,
    caller: Caller,
    disk: Disk,
    lab: web::Data<Lab>,
) -> Result<HttpResponse, Error> {
    let asked = PageAddress::of(&request);
    // Jupyter Notebook's links to notebooks lead to its list of files.
    if asked.notebook_page == Some("tree") && asked.tree.ends_with(".ipynb") {
        let notebook = request.path().replacen("/tree", "/notebooks", 1);
        return Ok(HttpResponse::Found().insert_header((LOCATION, notebook)).finish());
    }
    // An extension that breaks the page must not keep its user from uninstalling it.
    let of_projects = match request.query_string().split('&').any(|it| it == "extensions=cluster") {
        true => Vec::new(),
        false => lab.of_projects(caller.name(), &asked.tree).await,
    };
    let (mut response, text) = match lab.installed() {
        Ok(installed) => (
            HttpResponse::Ok(),
            write(
                installed,
                &of_projects,
                &asked,
                &lab.options,
                disk.root(),
                &caller,
                lab.terminals_for(&caller).is_ok(),
            )?,
        ),
        Err(Error::NoLab) => (HttpResponse::ServiceUnavailable(), LATER.to_owned()),
        Err(error) => return Err(error),
    };
    Ok(response
        .content_type("text/html; charset=utf-8")
        .insert_header((CACHE_CONTROL, "no-store"))
        .body(text))
}

/// The parts of a page's address.
struct PageAddress {
    /// Which page of Jupyter Notebook; none for JupyterLab.
    notebook_page: Option<&'static str>,
    one_document: bool,
    workspace: String,
    tree: String,
}

impl PageAddress {
    fn of(request: &HttpRequest) -> Self {
        // The router has left `/`, `%` and `+` as they were sent.
        let part = |name: &str| {
            let sent = request.match_info().get(name).unwrap_or_default();
            percent_decode_str(sent).decode_utf8_lossy().into_owned()
        };
        let workspace = part("workspace");
        Self {
            notebook_page: NOTEBOOK_PAGES.into_iter().find(|page| *page == part("page")),
            one_document: request.path().starts_with("/doc"),
            workspace: if workspace.is_empty() {
                "default".to_owned()
            } else {
                workspace
            },
            tree: part("path").trim_start_matches('/').to_owned(),
        }
    }
}

fn write(
    lab: &Installed,
    of_projects: &[Extension],
    asked: &PageAddress,
    options: &crate::Options,
    home: &Path,
    caller: &Caller,
    has_terminals: bool,
) -> Result<String, Error> {
    let prefix = options.prefix.as_str();
    let mut config = config(lab, of_projects, asked);
    crate::server_parts::add_root(&mut config, home);
    config["nbosUser"] = json!(caller.name());
    // A proxy logs its users in again with their next request.
    config["nbosCanLogOut"] = json!(!matches!(caller.proof, Proof::Proxy(_)));
    config["terminalsAvailable"] = json!(has_terminals);
    config["allow_hidden_files"] = json!(options.allow_hidden);
    let (name, script, marks) = match (asked.notebook_page, &lab.notebook_script) {
        (None, _) => ("JupyterLab", format!("/static/lab/{}", lab.script), String::new()),
        (Some(page), Some(script)) => {
            for_notebook(&mut config, lab, page);
            (
                "Jupyter Notebook",
                format!("/static/notebook/{script}"),
                format!(" data-notebook=\"{page}\""),
            )
        }
        (Some(_), None) => {
            return Err(Error::NoSuchPage(
                "Jupyter Notebook, which this gateway does not serve".to_owned(),
            ));
        }
    };
    // JupyterLab puts the other addresses below `baseUrl` itself.
    for (key, value) in config.as_object_mut().into_iter().flatten() {
        if let Some(path) = value.as_str().filter(|path| path.starts_with('/'))
            && (key.starts_with("full") || key == "baseUrl")
        {
            *value = json!(format!("{prefix}{path}"));
        }
    }
    // Nothing in the data can end the element that it stands in.
    let config = config.to_string().replace('<', "\\u003c");
    let document = DOCUMENT
        .replace("{name}", name)
        .replace("{script}", &format!("{prefix}{script}"))
        .replace("{marks}", &marks)
        .replace("{owner}", include_str!("owner.js"));
    Ok(document.replace("{config}", &config))
}

/// What Jupyter Notebook's server says otherwise than JupyterLab's.
fn for_notebook(config: &mut Value, lab: &Installed, page: &str) {
    let mut schemas = lab.schemas.iter();
    let own = schemas.find(|(id, _)| id.starts_with("@jupyter-notebook/"));
    config["appVersion"] = json!(own.map_or("", |(_, schema)| &schema.version));
    config["appName"] = json!("Jupyter Notebook");
    config["appNamespace"] = json!("notebook");
    config["notebookPage"] = json!(page);
    config["frontendUrl"] = json!("/");
    config["fullStaticUrl"] = json!("/static/notebook");
    if page != "tree" {
        config["treePath"] = json!("");
    }
}

/// What jupyterlab_server puts into its page, as far as JupyterLab reads it. There is no token in it: the cookie is enough.
fn config(lab: &Installed, of_projects: &[Extension], asked: &PageAddress) -> Value {
    // A project's version comes before the cluster's, as in its Python.
    let of_cluster = lab
        .extensions
        .iter()
        .filter(|it| of_projects.iter().all(|own| own.name != it.name));
    let installed: Vec<&Extension> = of_cluster.chain(of_projects).collect();
    let own = OWN.map(|own| json!({"name": own.name, "load": own.file, "extension": "./extension"}));
    let extensions: Vec<&Value> = installed.iter().map(|it| &it.entry).chain(&own).collect();
    let replaced = installed.iter().flat_map(|it| it.disables.iter().cloned());
    let disabled: Vec<Value> = DISABLED.into_iter().map(Value::from).chain(replaced).collect();
    let mut config = json!({
        "appName": "JupyterLab",
        "appNamespace": "lab",
        "appUrl": "/lab",
        "appVersion": lab.version,
        "baseUrl": "/",
        "wsUrl": "",
        "token": "",
        "mode": if asked.one_document { "single-document" } else { "multiple-document" },
        "workspace": asked.workspace,
        "treePath": asked.tree,
        "preferredPath": "/",
        "serverRoot": "",
        "rootUri": "",
        "notebookStartsKernel": true,
        // "Shut Down" would end the server, which here is the cluster.
        "quitButton": false,
        "exposeAppInBrowser": false,
        "cacheFiles": true,
        "devMode": false,
        "buildAvailable": false,
        "buildCheck": false,
        "disabledExtensions": disabled,
        "ignorePlugins": [],
        "federated_extensions": extensions,
        "mathjaxConfig": "TeX-AMS_HTML-full,Safe",
        "fullMathjaxUrl": "",
    });
    let urls = [
        ("labextensions", "/lab/extensions"),
        ("licenses", "/lab/api/licenses"),
        ("listings", "/lab/api/listings"),
        ("settings", "/lab/api/settings"),
        ("themes", "/lab/api/themes"),
        ("translationsApi", "/lab/api/translations"),
        ("tree", "/lab/tree"),
        ("workspacesApi", "/lab/api/workspaces"),
    ];
    for (name, url) in urls {
        let full = format!("full{}{}Url", name[..1].to_uppercase(), &name[1..]);
        config[format!("{name}Url")] = json!(url);
        config[full] = json!(url);
    }
    config["fullAppUrl"] = json!("/lab");
    config["fullStaticUrl"] = json!("/static/lab");
    config
}
