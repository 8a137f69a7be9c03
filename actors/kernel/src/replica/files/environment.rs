//! The directory and the variables with which a process starts.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use nbos_python::Owner;

use crate::replica::context::Context;

/// The kernel's own, and those that tell its process what it takes along and where its project's packages are.
pub(super) fn variables(cx: &Context, cwd: Option<&Path>, owner: &Owner) -> BTreeMap<String, String> {
    let options = &cx.services.options;
    let mut env = cx.identity.spec.variables();
    let mut say = |name: &str, value: String| env.insert(name.to_owned(), value);
    say("NBOS_KERNEL", cx.session());
    say("NBOS_HOST", cx.services.mesh.local().to_string());
    // For a notebook that asks for another version of Python than it has.
    let pythons = cx.services.pythons.interpreters().into_iter();
    let pythons: Vec<String> = pythons
        .map(|(name, path)| format!("{name}={}", path.display()))
        .collect();
    say("NBOS_PYTHONS", pythons.join("\n"));
    if options.projects.is_some() && cwd.and_then(|cwd| cx.services.pythons.folders().around(cwd)).is_none() {
        say("NBOS_SEPARATE_HOSTS", "1".to_owned());
    }
    if let Some(environments) = options.environments_of(owner) {
        let project = cwd.map(Path::to_owned).or_else(|| std::env::current_dir().ok());
        let kernelspec = &cx.identity.spec.name;
        let python = cx.services.pythons.has(kernelspec).then_some(kernelspec.as_str());
        let own = environments.of_spec(&cx.identity.spec, &project.unwrap_or_default(), python);
        // A path that is no text cannot be told to the process, which then has the cluster's environment alone.
        if let Ok(own) = own.into_os_string().into_string() {
            say("NBOS_ENVIRONMENT", own);
            if environments.travel {
                say("NBOS_ENVIRONMENT_TRAVELS", "1".to_owned());
            }
        }
    }
    env
}

/// Where the process starts; None: in the node's own directory. Hosts that are separate machines make what is missing, so that the session
/// has the same directory on each.
pub(super) fn working_dir(cx: &Context) -> Option<PathBuf> {
    let options = &cx.services.options;
    let made = |path: &Path| (path.is_absolute() || path.is_dir()) && options.links().make_dir(path).is_ok();
    let shared = cx.services.pythons.enter_folders(&cx.identity.spec);
    shared.or_else(|| options.working_directory(cx.identity.kernel, &cx.identity.spec, made))
}
