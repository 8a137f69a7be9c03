//! Private environments that no cluster of the user has needed for a month are deleted: each change of a list of packages leaves one behind.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use nbos_python::{Leftovers, note_use};
use parking_lot::Mutex;

use super::{PythonEnv, venv};

/// Longer than most holidays.
const KEPT_FOR: Duration = Duration::from_secs(30 * 24 * 3_600);

/// What this process has asked for: it may start kernels there at any time.
static TAKEN: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// This process needs an environment from now on. To be called before it is looked at.
pub(super) fn take(environment: &Path) {
    TAKEN.lock().insert(environment.to_owned());
    note_use(environment, SystemTime::now());
}

/// Deletes those that are not needed any more. `common` is the Python that this node was started with.
pub fn remove(common: &PythonEnv) {
    let own = common.interpreter.parent().and_then(Path::parent);
    let is_used = |environment: &Path| {
        own == Some(environment) || TAKEN.lock().contains(environment) || has_processes(environment)
    };
    let cache = venv::cache_dir(&|name| std::env::var_os(name));
    let state = common.shim_path.parent().map(Path::to_owned);
    for below in cache.into_iter().chain(state) {
        let leftovers = Leftovers {
            below,
            prefix: "python-",
            kept_for: KEPT_FOR,
        };
        for path in leftovers.remove(SystemTime::now(), &is_used) {
            tracing::info!(path = %path.display(), "unused python environment deleted");
        }
    }
}

/// A node of an earlier version notes nothing, but its processes can be seen.
fn has_processes(environment: &Path) -> bool {
    let programs = format!("{}/bin/", environment.display());
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut commands = processes.filter_map(|process| fs::read(process.path().join("cmdline")).ok());
    commands.any(|command| String::from_utf8_lossy(&command).contains(&programs))
}
