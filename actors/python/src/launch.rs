//! Makes a Python process: forked by the zygote where that makes no difference, else started the ordinary way.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::PythonOptions;
use crate::connection::ConnectionFile;
use crate::enclosure::{Enclosure, Owner};
use crate::guard_handle::Guard;
use crate::process::{Process, Program};
use crate::side::SIDE;
use crate::start_stage::StartStage;
use crate::zygote::Zygote;

/// What processes of a host have in common.
#[derive(Clone)]
pub(crate) struct Launcher {
    pub(crate) python: PythonOptions,
    /// Variables of all kernels.
    pub(crate) env: BTreeMap<String, String>,
    /// The `AWS_…` credentials of this node's environment are its object store's.
    pub(crate) store_has_credentials: bool,
    /// Each change is checked in a scratch process.
    pub(crate) audit: bool,
    /// At most so many processes of a host boot at once.
    pub(crate) starts: Arc<Semaphore>,
    pub(crate) guard: Guard,
    pub(crate) zygote: Option<Zygote>,
    /// Where the zygote starts; without it, in the node's own directory.
    pub(crate) zygote_dir: Option<PathBuf>,
    /// Without it, processes run under the node's account.
    pub(crate) enclosure: Option<Arc<Enclosure>>,
}

/// What a process of one kernel is given.
#[derive(Clone, Debug, Default)]
pub struct KernelEnv {
    /// The kernel's own variables.
    pub env: BTreeMap<String, String>,
    /// Without it, the node's own.
    pub cwd: Option<PathBuf>,
    pub owner: Owner,
}

impl Launcher {
    /// Which start this leaves possible.
    pub(crate) fn fit(&self, given: &KernelEnv) -> StartStage {
        StartStage::of(&given.env, &self.env)
    }

    pub(crate) async fn launch(&self, given: &KernelEnv, files: &ConnectionFile) -> Result<Process, String> {
        let cwd = given.cwd.as_deref().filter(|cwd| cwd.is_dir());
        let side = files.dir.path(SIDE);
        let mut argv = vec![
            Path::new("-f"),
            files.path.as_path(),
            Path::new("--side"),
            side.as_path(),
        ];
        if self.audit {
            argv.push(Path::new("--audit"));
        }
        if let Some(zygote) = self.zygote.as_ref().filter(|_| self.fit(given) >= StartStage::Fork) {
            match zygote.fork(&argv, &given.env, cwd, &files.dir.log_path()).await {
                Ok(forked) => return Ok(forked),
                Err(why) => tracing::info!(why, "kernel not forked; started the ordinary way"),
            }
        }
        let program = self.program("nbos_kernel", &argv, &given.env, cwd);
        Process::start(program, &files.dir, self.enclosure.as_ref()).await
    }

    /// `python -m MODULE ARGV`, with variables beyond those of all kernels.
    pub(crate) fn program(
        &self,
        module: &str,
        argv: &[&Path],
        own: &BTreeMap<String, String>,
        cwd: Option<&Path>,
    ) -> Program {
        let python = [self.python.interpreter.as_path(), Path::new("-m"), Path::new(module)];
        let path = own.get("PYTHONPATH").or_else(|| self.env.get("PYTHONPATH"));
        // Sets iterate alike on every replica of a kernel, forked or not.
        let mut env = vec![("PYTHONHASHSEED".into(), self.python.hash_seed.to_string().into())];
        env.extend(
            self.env
                .iter()
                .chain(own)
                .map(|(name, value)| (name.into(), value.into())),
        );
        env.push(("PYTHONPATH".into(), python_path(&self.python.shim_path, path)));
        Program {
            argv: python.iter().chain(argv).map(OsString::from).collect(),
            env,
            cwd: cwd.map(Path::to_owned),
            store_has_credentials: self.store_has_credentials,
        }
    }
}

fn python_path(shim: &Path, users: Option<&String>) -> OsString {
    let inherited = users.map(OsString::from).or_else(|| std::env::var_os("PYTHONPATH"));
    let mut path = shim.as_os_str().to_owned();
    if let Some(inherited) = inherited.filter(|inherited| !inherited.is_empty()) {
        path.push(":");
        path.push(inherited);
    }
    path
}
