//! The kernelspecs that are installed on this host.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use nbos_protocol::InstalledKernel;
use serde::Deserialize;
use serde_json::Value;

/// Where systems install them for all users.
const SYSTEM: [&str; 2] = ["/usr/local/share/jupyter", "/usr/share/jupyter"];

/// Pictures that kernelspecs bring.
const LOGOS: [&str; 3] = ["logo-32x32.png", "logo-64x64.png", "logo-svg.svg"];

/// `kernel.json`.
#[derive(Deserialize)]
struct File {
    argv: Vec<String>,
    display_name: String,
    #[serde(default)]
    language: String,
    #[serde(default)]
    interrupt_mode: Option<String>,
    #[serde(default)]
    env: BTreeMap<String, String>,
    #[serde(default)]
    metadata: Value,
}

/// All of them, by name, from where Jupyter looks for them. `prefix` is the environment of the cluster's own Python.
pub fn installed(prefix: Option<&Path>) -> BTreeMap<String, InstalledKernel> {
    let mut found = BTreeMap::new();
    for dir in directories(&|name| std::env::var_os(name), prefix) {
        for (name, kernel) in in_directory(&dir.join("kernels")) {
            // The first of a name counts, as in Jupyter.
            found.entry(name).or_insert(kernel);
        }
    }
    found
}

fn directories(variable: &dyn Fn(&str) -> Option<OsString>, prefix: Option<&Path>) -> Vec<PathBuf> {
    let named = variable("JUPYTER_PATH").unwrap_or_default();
    let home = variable("HOME").map(PathBuf::from);
    let own = variable("JUPYTER_DATA_DIR").map(PathBuf::from).or_else(|| {
        let data = variable("XDG_DATA_HOME").map(PathBuf::from);
        Some(data.or_else(|| Some(home?.join(".local/share")))?.join("jupyter"))
    });
    let all = std::env::split_paths(&named)
        .chain(own)
        .chain(prefix.map(|prefix| prefix.join("share/jupyter")))
        .chain(SYSTEM.map(PathBuf::from));
    all.filter(|dir| dir.is_absolute()).collect()
}

fn in_directory(dir: &Path) -> Vec<(String, InstalledKernel)> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let kernels = entries.filter_map(|entry| {
        let name = entry.file_name().into_string().ok()?.to_lowercase();
        let is_name = name
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter));
        let kernel = read(&entry.path()).filter(|_| is_name)?;
        Some((name, kernel))
    });
    kernels.collect()
}

/// None where a directory has no kernelspec that Jupyter could use.
fn read(dir: &Path) -> Option<InstalledKernel> {
    let text = fs::read(dir.join("kernel.json")).ok()?;
    let file: File = match serde_json::from_slice(&text) {
        Ok(file) => file,
        Err(error) => {
            tracing::debug!(%error, dir = %dir.display(), "kernelspec not readable");
            return None;
        }
    };
    // A kernelspec of `nbos kernelspec install` leads to a cluster, perhaps this one.
    let is_relay = file.metadata["nbos"].is_object();
    if file.argv.is_empty() || is_relay {
        return None;
    }
    Some(InstalledKernel {
        argv: file.argv,
        display_name: file.display_name,
        language: file.language,
        by_message: file.interrupt_mode.as_deref() == Some("message"),
        env: file.env,
        metadata: file.metadata.to_string(),
        dir: dir.to_str()?.to_owned(),
        logos: LOGOS
            .iter()
            .filter(|logo| dir.join(logo).is_file())
            .map(|logo| (*logo).to_owned())
            .collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(dir: &Path, name: &str, text: &str) {
        let dir = dir.join("kernels").join(name);
        fs::create_dir_all(&dir).expect("a directory");
        fs::write(dir.join("kernel.json"), text).expect("a file");
    }

    #[test]
    fn they_are_where_jupyter_looks_and_the_first_of_a_name_counts() {
        let dir = tempfile::tempdir().expect("a directory");
        let (named, own, prefix) = (dir.path().join("a"), dir.path().join("b"), dir.path().join("c"));
        let kernel = |shown: &str| format!(r#"{{"argv": ["x"], "display_name": "{shown}", "language": "r"}}"#);
        write(&named, "IR", &kernel("first"));
        write(&own, "ir", &kernel("second"));
        write(&own, "broken", "{");
        write(&own, "a b", &kernel("no name"));
        let relay = r#"{"argv": ["nbos"], "display_name": "x", "language": "python", "metadata": {"nbos": {"replicated": true}}}"#;
        write(&own, "nbos", relay);
        write(&prefix.join("share/jupyter"), "bash", &kernel("bash"));
        let variable = |name: &str| match name {
            "JUPYTER_PATH" => Some(OsString::from(format!("{}:relative", named.display()))),
            "JUPYTER_DATA_DIR" => Some(own.clone().into()),
            _ => None,
        };
        let places = directories(&variable, Some(&prefix));
        assert_eq!(places.len(), 5, "{places:?}");
        let mut found = BTreeMap::new();
        for (name, kernel) in places[..3].iter().flat_map(|dir| in_directory(&dir.join("kernels"))) {
            found.entry(name).or_insert(kernel.display_name);
        }
        let found: Vec<(&str, &str)> = found
            .iter()
            .map(|(name, shown)| (name.as_str(), shown.as_str()))
            .collect();
        assert_eq!(found, [("bash", "bash"), ("ir", "first")]);
    }
}
