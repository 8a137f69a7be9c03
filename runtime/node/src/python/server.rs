//! The packages of the users' own Jupyter servers. They are fetched at the first export, so that a start does not wait for them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use super::error::Error;
use super::interpreter::Interpreter;
use super::lock::lock;
use super::{PythonEnv, venv};

/// The releases that the scenarios have tried.
const PACKAGES: [&str; 2] = ["jupyter_server==2.21.3", "nbconvert==7.18.0"];

const HAS_BOTH: &str =
    "import importlib.util as u, sys; sys.exit(not (u.find_spec('jupyter_server') and u.find_spec('nbconvert')))";

/// 20 MB over a slow line.
const FETCH_WITHIN: Duration = Duration::from_secs(10 * 60);

/// The directory with the packages, which are fetched if need be. None if the interpreter has them itself. Blocks while pip runs.
pub fn fetch(python: &PythonEnv) -> Result<Option<PathBuf>, Error> {
    let mut has_both = Command::new(&python.interpreter);
    if has_both
        .args(["-I", "-c", HAS_BOTH])
        .output()
        .is_ok_and(|ended| ended.status.success())
    {
        return Ok(None);
    }
    let state = python.shim_path.parent().unwrap_or(&python.shim_path);
    let root = venv::cache_root(&|name| std::env::var_os(name), state)?;
    let identity = Interpreter::probe(&python.interpreter)?.identity();
    let name = format!("{}-{identity}", PACKAGES.join("-").replace("==", "-"));
    let dir = root.join(&name);
    if dir.is_dir() {
        return Ok(Some(dir));
    }
    let io_error = |source| Error::Io {
        path: dir.clone(),
        source,
    };
    let _lock = lock(&root.join(format!("{name}.lock")), &mut |_| {}).map_err(io_error)?;
    if !dir.is_dir() {
        tracing::info!(path = %dir.display(), "fetching jupyter_server and nbconvert");
        let fresh = root.join(format!("{name}.new"));
        let _ = fs::remove_dir_all(&fresh);
        let mut pip = venv::pip_install(&python.interpreter);
        pip.arg("--target").arg(&fresh).args(PACKAGES);
        venv::follow(pip, &dir, Instant::now() + FETCH_WITHIN, &mut |_| {})?;
        venv::flush(&fresh)
            .and_then(|()| fs::rename(&fresh, &dir))
            .map_err(io_error)?;
    }
    Ok(Some(dir))
}

/// Puts their wheels into a directory, with those of all that they need.
pub fn gather(python: &PythonEnv, dir: &Path) -> Result<(), Error> {
    let mut pip = Command::new(&python.interpreter);
    pip.env_remove("NBOS_TOKEN")
        .args(["-m", "pip", "download", "--no-input", "--disable-pip-version-check"])
        .args(PACKAGES)
        .arg("--dest")
        .arg(dir);
    venv::follow(pip, dir, Instant::now() + FETCH_WITHIN, &mut |_| {})
}
