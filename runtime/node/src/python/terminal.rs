//! Gives the terminals of a gateway the Python that the notebooks of their folder have.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use nbos_gateway::ShellWrapper;

use super::PythonEnv;

/// The shim takes the place of the terminal's folder in `sys.path`, so that no file there is imported.
const START: &str = "import sys; sys.path[0] = sys.argv[1]; \
                     from nbos_kernel.packages.terminal import main; main(*sys.argv[2:])";

/// Isolated kernels get none: a terminal runs under the node's account, and must not run code that a kernel has installed.
pub(crate) fn wrapper(python: &PythonEnv, kernels: &nbos_python::Options) -> Option<ShellWrapper> {
    let environments = kernels.environments.clone().filter(|_| !kernels.is_isolated())?;
    let (interpreter, shim) = (python.interpreter.clone(), python.shim_path.clone());
    Some(Arc::new(move |project: &Path| {
        let environment = environments.of_project(project, None);
        nbos_python::note_use(&environment, SystemTime::now());
        vec![
            interpreter.clone().into(),
            "-c".into(),
            START.into(),
            shim.clone().into(),
            environment.into(),
        ]
    }))
}
