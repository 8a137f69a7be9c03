//! The Python that kernels run in: a private environment made once, or the user's own interpreter, and our shim.

mod damage;
mod error;
mod interpreter;
pub mod lab;
mod lock;
mod requirements;
pub mod server;
mod shim;
pub(crate) mod terminal;
pub mod unused;
mod uv;
mod venv;

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

pub use self::error::Error;
use self::interpreter::Interpreter;
use self::requirements::Requirements;
pub use self::requirements::requirement_lines;
use self::uv::Uv;
use crate::config::EnvironmentTable;
use crate::state_dir::{self, StateDir, write_private};

/// What a replica needs to start its Python child.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PythonEnv {
    pub interpreter: PathBuf,
    /// Directory that holds the package `nbos_kernel`, and what else the interpreter lacks; goes into `PYTHONPATH`.
    pub shim_path: PathBuf,
}

impl PythonEnv {
    /// Finds or makes the environment. `own` is the user's interpreter; `packages` go into a private environment. Blocks for as
    /// long as pip needs the first time, and for a fraction of a second afterwards.
    pub fn prepare(
        state: &StateDir,
        own: Option<&Path>,
        packages: &[String],
        report: &mut dyn FnMut(Progress<'_>),
    ) -> Result<Self, Error> {
        let dir = state.python_dir();
        match own {
            Some(path) => Self::of_the_user(&dir, path, report),
            None => Self::private(&dir, None, &Requirements::new(packages), report),
        }
    }

    /// The Python of an `[environments.NAME]`, with the shim below `dir`. Blocks as [`PythonEnv::prepare`] does.
    pub fn of(dir: &Path, table: &EnvironmentTable, report: &mut dyn FnMut(Progress<'_>)) -> Result<Self, Error> {
        if let Some(path) = &table.interpreter {
            let inside = path.join("bin/python");
            let program = if path.is_dir() { &inside } else { path };
            return Self::of_the_user(dir, program, report);
        }
        let mut requirements = Requirements::new(&table.packages);
        if let Some(file) = &table.requirements {
            requirements.add_file(file)?;
        }
        Self::private(dir, table.python.as_deref(), &requirements, report)
    }

    fn of_the_user(dir: &Path, path: &Path, report: &mut dyn FnMut(Progress<'_>)) -> Result<Self, Error> {
        let found = Interpreter::probe(path)?;
        let lacking = shim::requirements_of(&found.lacking());
        let interpreter = found.into_supported()?;
        let shim_path = if lacking.is_empty() {
            shim::unpack(dir)?
        } else {
            // They go beside the shim: an interpreter of the user's own is not ours to change.
            shim::unpack_with(dir, &interpreter, &lacking, report)?
        };
        Self::compiled(dir, interpreter, shim_path)
    }

    fn private(
        dir: &Path,
        version: Option<&str>,
        requirements: &Requirements,
        report: &mut dyn FnMut(Progress<'_>),
    ) -> Result<Self, Error> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let base = match version {
            Some(version) => Interpreter::of_version(&path, version)?,
            None => Interpreter::find(&path)?,
        };
        let newer = requirements.for_newer_python().filter(|_| !base.has_wheels());
        let requirements = newer.as_ref().unwrap_or(requirements);
        let variable = |name: &str| std::env::var_os(name);
        let root = venv::cache_root(&variable, dir)?;
        let interpreter = venv::find_or_make(&root, &base, || Uv::find(&path, &base.executable), requirements, report)?;
        Self::compiled(dir, interpreter, shim::unpack(dir)?)
    }

    fn compiled(dir: &Path, interpreter: PathBuf, shim_path: PathBuf) -> Result<Self, Error> {
        let cache = venv::cache_root(&|name| std::env::var_os(name), dir)?;
        shim::compile(&shim_path, &interpreter, &cache);
        Ok(Self { interpreter, shim_path })
    }

    /// The environment that [`PythonEnv::write`] left; `None` when there is none.
    pub fn read(path: &Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(path).ok()?).ok()
    }

    /// Writes damaged files of the shim again.
    pub fn mend(&self) -> Result<(), Error> {
        shim::mend(&self.shim_path)
    }

    pub fn write(&self, path: &Path) -> Result<(), state_dir::Error> {
        let text = serde_json::to_vec_pretty(self).map_err(std::io::Error::from);
        let text = text.map_err(|source| state_dir::Error::Io {
            path: path.display().to_string(),
            source,
        })?;
        write_private(path, &text)
    }
}

/// What is being done while the first start makes the environment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress<'a> {
    /// A private environment is about to be made.
    Creating {
        dir: &'a Path,
        direct_requirements: usize,
    },
    /// Another process makes it; waiting for that.
    Waiting,
    /// pip found one more package to get.
    Collecting(&'a str),
    /// Everything is there and is being unpacked.
    Installing,
    Done,
}
