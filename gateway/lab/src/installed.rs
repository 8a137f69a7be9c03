//! JupyterLab as it lies on this machine: its files, its extensions and the schemas of their settings. Read once, when the first page is asked
//! for after all of it has arrived.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

/// How the script that begins everything is written in JupyterLab's template.
const SCRIPT: &str = "{{page_config.fullStaticUrl}}/";

/// Where JupyterLab's files may be.
#[derive(Clone, Debug, Default)]
pub struct LabFiles {
    /// Directories with `static`, `schemas` and `themes`, one of which there may be one day.
    pub places: Vec<PathBuf>,
    /// A file that such a directory has when it is complete.
    pub marker: &'static str,
    /// Directories with prebuilt extensions; the first that has one of a name counts.
    pub extensions: Vec<PathBuf>,
    /// A Python environment that may have language packs.
    pub prefix: Option<PathBuf>,
}

pub(crate) struct Installed {
    pub(crate) root: PathBuf,
    pub(crate) version: String,
    /// The first script, below `/static/lab`.
    pub(crate) script: String,
    /// The same for Jupyter Notebook, below `/static/notebook`, where its files are there.
    pub(crate) notebook_script: Option<String>,
    pub(crate) extensions: Vec<Extension>,
    /// By the name of the plugin that has the settings.
    pub(crate) schemas: BTreeMap<String, Schema>,
}

pub(crate) struct Extension {
    pub(crate) dir: PathBuf,
    pub(crate) name: String,
    /// What the page is told of it.
    pub(crate) entry: Value,
}

pub(crate) struct Schema {
    pub(crate) text: Box<RawValue>,
    pub(crate) version: String,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    #[serde(default)]
    version: String,
    #[serde(default)]
    jupyterlab: Value,
}

impl LabFiles {
    pub(crate) fn find(&self) -> Option<Installed> {
        let mut complete = self.places.iter().filter(|root| root.join(self.marker).is_file());
        complete.find_map(|root| read(root, &self.extensions))
    }
}

fn read(root: &Path, extension_dirs: &[PathBuf]) -> Option<Installed> {
    let script = first_script(&root.join("static/index.html"))?;
    let package: Package = package(&root.join("static/package.json"))?;
    let version = package.jupyterlab["version"]
        .as_str()
        .unwrap_or(&package.version)
        .to_owned();
    let mut schemas = BTreeMap::new();
    add_schemas(&root.join("schemas"), &mut schemas);
    let mut extensions: Vec<Extension> = Vec::new();
    let own = root.join("labextensions");
    for dir in [&own].into_iter().chain(extension_dirs).flat_map(|dir| packages(dir)) {
        if let Some(extension) = extension(&dir)
            && extensions.iter().all(|known| known.name != extension.name)
        {
            add_schemas(&dir.join("schemas"), &mut schemas);
            extensions.push(extension);
        }
    }
    Some(Installed {
        root: root.to_owned(),
        version,
        script,
        notebook_script: first_script(&root.join("notebook/templates/tree.html")),
        extensions,
        schemas,
    })
}

fn first_script(template: &Path) -> Option<String> {
    let template = fs::read_to_string(template).ok()?;
    let (_, script) = template.split_once(SCRIPT)?;
    script.split('"').next().map(str::to_owned)
}

/// Directories of packages: `NAME` and `@SCOPE/NAME`, in order.
fn packages(dir: &Path) -> Vec<PathBuf> {
    let is_scope = |path: &PathBuf| {
        path.file_name()
            .is_some_and(|name| name.as_encoded_bytes().starts_with(b"@"))
    };
    let (scopes, packages): (Vec<_>, Vec<_>) = entries(dir).into_iter().partition(is_scope);
    let scoped = scopes.iter().flat_map(|scope| entries(scope));
    packages.into_iter().chain(scoped).collect()
}

pub(crate) fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

fn package(file: &Path) -> Option<Package> {
    serde_json::from_slice(&fs::read(file).ok()?).ok()
}

/// The extension in a directory. Extensions built for JupyterLab 3 or later say in their `package.json` how the page loads them; others are
/// left out.
fn extension(dir: &Path) -> Option<Extension> {
    let package = package(&dir.join("package.json")).filter(|package| !crate::server_parts::cannot_work(&package.name))?;
    let build = package.jupyterlab.get("_build")?.as_object()?;
    let mut entry = json!({"name": package.name, "load": build.get("load")?, "entrypoints": build.get("entrypoints")});
    for key in ["extension", "mimeExtension", "style"] {
        if let Some(value) = build.get(key) {
            entry[key] = value.clone();
        }
    }
    Some(Extension {
        dir: dir.to_owned(),
        name: package.name,
        entry,
    })
}

/// `PACKAGE/PLUGIN.json` is the schema of `PACKAGE:PLUGIN`.
fn add_schemas(dir: &Path, schemas: &mut BTreeMap<String, Schema>) {
    for package_dir in packages(dir) {
        let Ok(name) = package_dir.strip_prefix(dir) else {
            continue;
        };
        let version =
            package(&package_dir.join("package.json.orig")).map_or_else(|| "N/A".to_owned(), |own| own.version);
        for file in entries(&package_dir) {
            let text = fs::read(&file)
                .ok()
                .filter(|_| file.extension().is_some_and(|end| end == "json"));
            let text = text.and_then(|text| serde_json::from_slice(&text).ok());
            if let (Some(text), Some(plugin)) = (text, file.file_stem()) {
                let id = format!("{}:{}", name.display(), plugin.display());
                let version = version.clone();
                schemas.insert(id, Schema { text, version });
            }
        }
    }
}
