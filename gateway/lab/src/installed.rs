//! JupyterLab as it lies on this machine: its files, its extensions and the schemas of their settings. Read once, when the first page is asked
//! for after all of it has arrived.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use nbos_protocol::ProjectExtension;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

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
    /// A Python environment that may have language packs, and other defaults of settings.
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
    /// The admin's defaults of settings, by the same names.
    pub(crate) overrides: Map<String, Value>,
}

pub(crate) struct Extension {
    pub(crate) dir: PathBuf,
    pub(crate) name: String,
    /// What the page is told of it.
    pub(crate) entry: Value,
    /// The extensions and plugins that it replaces.
    pub(crate) disables: Vec<Value>,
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
        complete.find_map(|root| read(root, &self.extensions, self.overrides()))
    }

    /// The files of jupyterlab_server's `_get_overrides`, in its order.
    fn overrides(&self) -> Map<String, Value> {
        let mut all = json!({});
        if let Some(prefix) = &self.prefix {
            let dir = prefix.join("share/jupyter/lab/settings");
            let last = [
                dir.join("overrides.json"),
                dir.join("overrides.json5"),
                prefix.join("etc/jupyter/labconfig/default_setting_overrides.json"),
            ];
            let files = entries(&dir.join("overrides.d")).into_iter().chain(last);
            let read = |file: PathBuf| json5::from_str::<Value>(&fs::read_to_string(file).ok()?).ok();
            files
                .filter_map(read)
                .filter(Value::is_object)
                .for_each(|it| merge(&mut all, &it));
        }
        all.as_object().cloned().unwrap_or_default()
    }
}

impl Extension {
    /// An extension with a server part is left out, because no server has the project's packages.
    pub(crate) fn of_project(found: &ProjectExtension) -> Option<Self> {
        let package: Package = serde_json::from_str(&found.package).ok()?;
        let can_work = package.name == found.name && package.jupyterlab["discovery"].get("server").is_none();
        Self::new(Path::new(&found.name), package).filter(|_| can_work)
    }

    /// Extensions built for JupyterLab 3 or later say in their `package.json` how the page loads them; others are left out.
    fn new(dir: &Path, package: Package) -> Option<Self> {
        if crate::server_parts::cannot_work(&package.name) {
            return None;
        }
        let build = package.jupyterlab.get("_build")?.as_object()?;
        let mut entry =
            json!({"name": package.name, "load": build.get("load")?, "entrypoints": build.get("entrypoints")});
        for key in ["extension", "mimeExtension", "style"] {
            if let Some(value) = build.get(key) {
                entry[key] = value.clone();
            }
        }
        let disables = package.jupyterlab["disabledExtensions"]
            .as_array()
            .into_iter()
            .flatten();
        Some(Self {
            dir: dir.to_owned(),
            disables: disables.filter(|name| name.is_string()).cloned().collect(),
            name: package.name,
            entry,
        })
    }
}

impl Schema {
    /// `defaults` has the admin's defaults, by the names of the settings.
    pub(crate) fn new(text: &[u8], version: &str, defaults: Option<&Value>) -> Option<Self> {
        let mut text: Box<RawValue> = serde_json::from_slice(text).ok()?;
        if let Some(defaults) = defaults.and_then(Value::as_object) {
            let mut schema: Value = serde_json::from_str(text.get()).ok()?;
            for (name, value) in defaults {
                merge(&mut schema, &json!({"properties": {name: {"default": value}}}));
            }
            text = serde_json::value::to_raw_value(&schema).ok()?;
        }
        let version = version.to_owned();
        Some(Self { text, version })
    }
}

/// Objects are merged key by key, and other values are replaced.
fn merge(old: &mut Value, new: &Value) {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            for (key, value) in new {
                merge(old.entry(key).or_insert(Value::Null), value);
            }
        }
        (old, new) => old.clone_from(new),
    }
}

fn read(root: &Path, extension_dirs: &[PathBuf], overrides: Map<String, Value>) -> Option<Installed> {
    let script = first_script(&root.join("static/index.html"))?;
    let package: Package = package(&root.join("static/package.json"))?;
    let version = package.jupyterlab["version"]
        .as_str()
        .unwrap_or(&package.version)
        .to_owned();
    let mut schemas = BTreeMap::new();
    add_schemas(&root.join("schemas"), &overrides, &mut schemas);
    let mut extensions: Vec<Extension> = Vec::new();
    let own = root.join("labextensions");
    for dir in [&own].into_iter().chain(extension_dirs).flat_map(|dir| packages(dir)) {
        if let Some(extension) = extension(&dir)
            && extensions.iter().all(|known| known.name != extension.name)
        {
            add_schemas(&dir.join("schemas"), &overrides, &mut schemas);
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
        overrides,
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

fn extension(dir: &Path) -> Option<Extension> {
    Extension::new(dir, package(&dir.join("package.json"))?)
}

/// `PACKAGE/PLUGIN.json` is the schema of `PACKAGE:PLUGIN`.
fn add_schemas(dir: &Path, overrides: &Map<String, Value>, schemas: &mut BTreeMap<String, Schema>) {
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
            if let (Some(text), Some(plugin)) = (text, file.file_stem()) {
                let id = format!("{}:{}", name.display(), plugin.display());
                let schema = Schema::new(&text, &version, overrides.get(&id));
                schemas.extend(schema.map(|schema| (id, schema)));
            }
        }
    }
}
