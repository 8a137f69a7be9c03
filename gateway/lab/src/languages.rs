//! JupyterLab's texts in other languages, from the language packs in the kernels' environment.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use actix_web::{HttpResponse, web};
use nbos_web::Error;
use serde_json::{Value, json};

use crate::Lab;
use crate::installed::entries;

/// How the name of a pack's Python package begins; the locale follows.
const PACK: &str = "jupyterlab_language_pack_";

/// `GET /lab/api/translations`
pub(crate) async fn list(lab: web::Data<Lab>) -> Result<HttpResponse, Error> {
    answer(&lab, languages).await
}

/// `GET /lab/api/translations/{locale}`. Without a pack the page stays in English.
pub(crate) async fn get(lab: web::Data<Lab>, locale: web::Path<String>) -> Result<HttpResponse, Error> {
    answer(&lab, move |prefix| texts(prefix, &locale.replace('-', "_"))).await
}

async fn answer(lab: &Lab, read: impl FnOnce(Option<&Path>) -> Value + Send + 'static) -> Result<HttpResponse, Error> {
    let prefix = lab.options.files.prefix.clone();
    let data = web::block(move || read(prefix.as_deref())).await;
    let data = data.map_err(|error| Error::Server(error.to_string()))?;
    Ok(HttpResponse::Ok().json(json!({"data": data, "message": ""})))
}

/// The packs' folders and those with their metadata, by the rest of their names.
fn folders(prefix: Option<&Path>) -> BTreeMap<String, PathBuf> {
    let pythons = prefix.into_iter().flat_map(|prefix| entries(&prefix.join("lib")));
    let installed = pythons.flat_map(|python| entries(&python.join("site-packages")));
    installed
        .filter_map(|path| Some((path.file_name()?.to_str()?.strip_prefix(PACK)?.to_owned(), path)))
        .collect()
}

fn languages(prefix: Option<&Path>) -> Value {
    let folders = folders(prefix);
    let name = |locale: &str| {
        let is_its = |rest: &str| {
            rest.split_once('-')
                .is_some_and(|(of, _)| of.eq_ignore_ascii_case(locale))
        };
        let (_, about) = folders.iter().find(|(rest, _)| is_its(rest))?;
        let about = fs::read_to_string(about.join("METADATA")).ok()?;
        let name = about.lines().find_map(|line| {
            line.strip_prefix("Summary: JupyterLab ")?
                .strip_suffix(" Language Pack")
        });
        name.map(str::to_owned)
    };
    let packs = folders.keys().filter(|rest| !rest.contains('-'));
    let named = packs.map(|locale| (locale.as_str(), name(locale).unwrap_or_else(|| locale.clone())));
    let all = [("en", "English".to_owned())].into_iter().chain(named);
    all.map(|(locale, name)| (locale, json!({"displayName": name, "nativeName": name})))
        .collect()
}

/// By the name of the extension that shows them.
fn texts(prefix: Option<&Path>, locale: &str) -> Value {
    let pack = folders(prefix).remove(locale);
    let files = pack
        .into_iter()
        .flat_map(|pack| entries(&pack.join(format!("locale/{locale}/LC_MESSAGES"))));
    let read = |file: PathBuf| {
        let name = file.file_name()?.to_str()?.strip_suffix(".json")?.to_owned();
        Some((name, serde_json::from_slice::<Value>(&fs::read(file).ok()?).ok()?))
    };
    files.filter_map(read).collect()
}
