//! JupyterLab's files and those of its extensions.

use std::path::{Component, Path, PathBuf};

use actix_files::NamedFile;
use actix_web::http::header::{ACCEPT_ENCODING, CACHE_CONTROL, ContentEncoding, HeaderValue, VARY};
use actix_web::{HttpRequest, HttpResponse, web};
use nbos_web::{Caller, Error};

use crate::{Lab, projects};

/// The names of these files have a hash of their content.
const FOR_EVER: &str = "private, max-age=31536000, immutable";
/// The browser asks whether it has changed.
pub(crate) const UNTIL_CHANGED: &str = "private, no-cache";

/// `GET /static/lab/{path}`
pub(crate) async fn of_lab(
    request: HttpRequest,
    path: web::Path<String>,
    lab: web::Data<Lab>,
) -> Result<HttpResponse, Error> {
    let installed = lab.installed()?;
    send(&request, installed.root.join("static"), &path, FOR_EVER).await
}

/// `GET /static/notebook/{path}`
pub(crate) async fn of_notebook(
    request: HttpRequest,
    path: web::Path<String>,
    lab: web::Data<Lab>,
) -> Result<HttpResponse, Error> {
    let installed = lab.installed()?;
    send(&request, installed.root.join("notebook/static"), &path, FOR_EVER).await
}

/// `GET /lab/api/themes/{path}`: those of JupyterLab; extensions bring theirs in a directory of their own.
pub(crate) async fn theme(
    request: HttpRequest,
    path: web::Path<String>,
    lab: web::Data<Lab>,
    caller: Caller,
) -> Result<HttpResponse, Error> {
    let installed = lab.installed()?;
    if let Some((name, place)) = lab.place_of(caller.name(), &path)
        && let Some(file) = projects::send(&request, lab.clone(), place, format!("{name}/themes/{path}")).await
    {
        return Ok(file);
    }
    let mut of_extensions = installed
        .extensions
        .iter()
        .map(|extension| extension.dir.join("themes"));
    let themes = of_extensions.find(|themes| inside(themes, &path).is_some_and(|file| file.is_file()));
    let themes = themes.unwrap_or_else(|| installed.root.join("themes"));
    send(&request, themes, &path, UNTIL_CHANGED).await
}

/// An extension of the gateway itself.
pub(crate) struct Own {
    pub(crate) name: &'static str,
    pub(crate) file: &'static str,
    script: &'static str,
}

/// One script of several files, in a block that keeps their names from other scripts.
macro_rules! script {
    ($($file:literal),+) => {
        concat!("{\n", include_str!("prebuilt.js"), $(include_str!($file),)+ "}\n")
    };
}

pub(crate) const OWN: [Own; 4] = [
    Own {
        name: "nbos",
        file: "running_cells.js",
        script: include_str!("running_cells.js"),
    },
    Own {
        name: "nbos-history",
        file: "history.js",
        script: script!("history.js"),
    },
    Own {
        name: "nbos-status",
        file: "status.js",
        script: script!("status.js", "cells.js", "notices.js", "user.js", "saves.js"),
    },
    Own {
        name: "nbos-web-apps",
        file: "web_apps.js",
        script: include_str!("web_apps.js"),
    },
];

/// `GET /lab/extensions/{path}`, which begins with the extension's name.
pub(crate) async fn extension(
    request: HttpRequest,
    path: web::Path<String>,
    lab: web::Data<Lab>,
    caller: Caller,
) -> Result<HttpResponse, Error> {
    let installed = lab.installed()?;
    if let Some(own) = OWN
        .iter()
        .find(|own| path.split_once('/') == Some((own.name, own.file)))
    {
        return Ok(HttpResponse::Ok()
            .content_type("text/javascript; charset=utf-8")
            .insert_header((CACHE_CONTROL, UNTIL_CHANGED))
            .body(own.script));
    }
    if let Some((_, place)) = lab.place_of(caller.name(), &path)
        && let Some(file) = projects::send(&request, lab.clone(), place, path.to_string()).await
    {
        return Ok(file);
    }
    let found = installed.extensions.iter().find_map(|extension| {
        let rest = path.strip_prefix(&extension.name)?.strip_prefix('/')?;
        Some((extension, rest))
    });
    let Some((extension, rest)) = found else {
        return Err(Error::NoSuchPage(request.path().to_owned()));
    };
    send(&request, extension.dir.clone(), rest, UNTIL_CHANGED).await
}

/// Sends the compressed copy where there is one and the browser takes it.
async fn send(request: &HttpRequest, dir: PathBuf, path: &str, keep: &'static str) -> Result<HttpResponse, Error> {
    let missing = || Error::NoSuchPage(request.path().to_owned());
    let file = inside(&dir, path).ok_or_else(missing)?;
    let accepted = request
        .headers()
        .get(ACCEPT_ENCODING)
        .and_then(|value| value.to_str().ok());
    let takes_gzip = accepted.is_some_and(|accepted| accepted.contains("gzip"));
    let opened = web::block(move || {
        let mut compressed = file.clone().into_os_string();
        compressed.push(".gz");
        if takes_gzip && let Ok(opened) = std::fs::File::open(&compressed) {
            // Named after the file itself, whose ending says the type.
            return NamedFile::from_file(opened, &file).map(|file| file.set_content_encoding(ContentEncoding::Gzip));
        }
        let opened = NamedFile::open(&file)?;
        if opened.metadata().is_file() {
            Ok(opened)
        } else {
            Err(std::io::ErrorKind::NotFound.into())
        }
    });
    let opened = opened.await.map_err(|_| missing())?.map_err(|_| missing())?;
    let mut response = opened.disable_content_disposition().into_response(request);
    response
        .headers_mut()
        .insert(CACHE_CONTROL, HeaderValue::from_static(keep));
    response
        .headers_mut()
        .insert(VARY, HeaderValue::from_static("accept-encoding"));
    Ok(response)
}

/// The path of a file below a directory; none where the address leads out of it.
fn inside(dir: &Path, path: &str) -> Option<PathBuf> {
    let path = Path::new(path);
    let is_plain = path.components().all(|part| matches!(part, Component::Normal(_)));
    (is_plain && !path.as_os_str().is_empty()).then(|| dir.join(path))
}
