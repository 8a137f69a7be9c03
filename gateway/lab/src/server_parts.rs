//! The server parts of the extensions in the cluster's Python, and the extensions that cannot work with nbos.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use nbos_protocol::internal::ErrorCode;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::LabFiles;
use crate::installed::entries;

/// An extension whose server part needs the kernels or the open documents in its own process.
struct Unusable {
    package: &'static str,
    server_part: &'static str,
    front_ends: &'static [&'static str],
}

const UNUSABLE: [Unusable; 2] = [
    Unusable {
        package: "jupyter-collaboration",
        server_part: "jupyter_server_ydoc",
        front_ends: &["@jupyter/collaboration-extension", "@jupyter/docprovider-extension"],
    },
    Unusable {
        package: "jupyter-server-proxy",
        server_part: "jupyter_server_proxy",
        front_ends: &["@jupyterhub/jupyter-server-proxy"],
    },
];

/// Server parts whose work the gateway does itself, or which only an unusable one needs.
const NOT_NEEDED: [&str; 7] = [
    "jupyter_resource_usage",
    "jupyter_server_fileid",
    "jupyter_server_terminals",
    "jupyterlab",
    "nbclassic",
    "notebook",
    "notebook_shim",
];

/// This server part comes with JupyterLab, but has no use without this front end.
const LSP: &str = "jupyter_lsp";
const LSP_FRONT_END: &str = "@jupyter-lsp/jupyterlab-lsp";

const JUPYTEXT: &str = "jupyterlab_jupytext";

/// The characters that Python's `Path.as_uri` leaves as they are.
const IN_URI: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// The modules that a user's own Jupyter server loads.
#[derive(Clone, Debug, Default)]
pub struct ServerParts(Vec<String>);

impl ServerParts {
    /// Reads the configuration that the packages have installed, and logs one line for each extension that is left out.
    pub fn find(files: &LabFiles) -> Self {
        let has = |front_end: &str| files.extensions.iter().any(|dir| dir.join(front_end).is_dir());
        let mut modules = files.prefix.as_deref().map(enabled).unwrap_or_default();
        for unusable in &UNUSABLE {
            if unusable.front_ends.iter().copied().any(has) {
                let (code, package) = (ErrorCode::ExtensionLeftOut, unusable.package);
                tracing::warn!(%code, package, "an extension cannot work with nbos and is left out");
            }
            modules.retain(|module| module != unusable.server_part);
        }
        modules.retain(|module| !NOT_NEEDED.contains(&module.as_str()) && (module != LSP || has(LSP_FRONT_END)));
        Self(modules)
    }

    pub fn modules(&self) -> &[String] {
        &self.0
    }

    pub fn has_language_servers(&self) -> bool {
        self.0.iter().any(|module| module == LSP)
    }

    pub fn has_jupytext(&self) -> bool {
        self.0.iter().any(|module| module == JUPYTEXT)
    }
}

fn enabled(prefix: &Path) -> Vec<String> {
    let mut files = entries(&prefix.join("etc/jupyter/jupyter_server_config.d"));
    // `jupyter server extension disable` writes here, so this file counts last.
    files.push(prefix.join("etc/jupyter/jupyter_server_config.json"));
    let read = |file: &Path| -> Option<BTreeMap<String, bool>> {
        let config: Value = serde_json::from_slice(&fs::read(file).ok()?).ok()?;
        serde_json::from_value(config["ServerApp"]["jpserver_extensions"].clone()).ok()
    };
    let all: BTreeMap<String, bool> = files.iter().filter_map(|file| read(file)).flatten().collect();
    all.into_iter()
        .filter_map(|(module, is_on)| is_on.then_some(module))
        .collect()
}

/// Whether the page must not load the front end of this name.
pub(crate) fn cannot_work(front_end: &str) -> bool {
    UNUSABLE.iter().any(|unusable| unusable.front_ends.contains(&front_end))
}

/// Tells a page that talks to language servers where its user's files are, as the server part would.
pub(crate) fn add_root(config: &mut Value, home: &Path) {
    let mut loaded = config["federated_extensions"].as_array().into_iter().flatten();
    if loaded.any(|extension| extension["name"] == LSP_FRONT_END) {
        let home = home.canonicalize().unwrap_or_else(|_| home.to_owned());
        let root = format!("file://{}", utf8_percent_encode(&home.to_string_lossy(), IN_URI));
        config["virtualDocumentsUri"] = json!(format!("{root}/.virtual_documents"));
        config["rootUri"] = json!(root);
    }
}
