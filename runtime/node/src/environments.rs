//! The environments of a host: those of `cluster.toml`, and those that were added while the cluster ran.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use nbos_protocol::internal::Coded;
use nbos_python::{Leftovers, Options, PythonOptions, Pythons, Recipe, Recipes};
use nbos_scheduler::{ControlHandle, ControlState};

use crate::config::{Config, EnvironmentTable};
use crate::python::{Progress, PythonEnv, unused};

/// After the start of a node, and from then on: nothing waits for the room.
const FIRST_TIDY: Duration = Duration::from_secs(5 * 60);
const TIDY_EVERY: Duration = Duration::from_secs(24 * 3_600);

/// How long the packages that notebooks have installed stay when the last kernel of their project is gone.
const PACKAGES_KEPT_FOR: Duration = Duration::from_secs(90 * 24 * 3_600);

/// Which kernelspecs have a Python of their own now, and what it is made from. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Catalogue {
    configured: Arc<BTreeMap<String, EnvironmentTable>>,
    control: ControlHandle,
    /// Of the cluster's own Python. The others differ in interpreter and shim.
    common: Arc<PythonOptions>,
}

impl Catalogue {
    pub(crate) fn new(config: &Config, control: ControlHandle, common: PythonOptions) -> Self {
        let sections = config.environments.clone().into_iter();
        Self {
            configured: Arc::new(sections.map(|(name, it)| (name, it.options)).collect()),
            control,
            common: Arc::new(common),
        }
    }

    /// How the Python of any kernelspec is made.
    pub(crate) fn recipes(&self) -> Recipes {
        let catalogue = self.clone();
        Arc::new(move |name| {
            let table = catalogue.table(name)?;
            let common = Arc::clone(&catalogue.common);
            Some(Recipe {
                mark: mark(&table),
                make: Arc::new(move |tell: &dyn Fn(String)| make(&common, &table, tell)),
            })
        })
    }

    /// Has the Pythons made, one after the other, as environments come, and forgotten when they go.
    pub(crate) async fn follow(self, pythons: Pythons) {
        let mut view = self.control.watch();
        let mut known: BTreeMap<String, String> = BTreeMap::new();
        loop {
            view.mark_unchanged();
            let now = self.marks();
            pythons.keep(|name| now.contains_key(name));
            let is_new = |(name, mark): &(&String, &String)| known.get(*name) != Some(*mark);
            let new: Vec<String> = now.iter().filter(is_new).map(|(name, _)| name.clone()).collect();
            known = now;
            for name in new {
                pythons.prepare(&name).await;
            }
            if view.changed().await.is_err() {
                return;
            }
        }
    }

    /// The configuration comes first: what it says is the operator's.
    fn table(&self, name: &str) -> Option<EnvironmentTable> {
        let configured = self.configured.get(name).cloned();
        configured.or_else(|| Some(self.control.view().environment(name)?.into()))
    }

    fn marks(&self) -> BTreeMap<String, String> {
        let view = self.control.view();
        let added = view
            .environments()
            .map(|(name, added)| (name.to_owned(), mark(&added.into())));
        let configured = self.configured.iter().map(|(name, table)| (name.clone(), mark(table)));
        added.chain(configured).collect()
    }
}

fn mark(table: &EnvironmentTable) -> String {
    format!("{table:?}")
}

fn make(common: &PythonOptions, table: &EnvironmentTable, tell: &dyn Fn(String)) -> Result<PythonOptions, String> {
    // Where the common one's shim was unpacked: the state directory's place for such things.
    let dir: PathBuf = common.shim_path.parent().unwrap_or(&common.shim_path).to_owned();
    let found = PythonEnv::of(&dir, table, &mut |step| tell(told(step)));
    let PythonEnv { interpreter, shim_path } = found.map_err(|error| format!("{}: {error}", error.error_code()))?;
    Ok(PythonOptions {
        interpreter,
        shim_path,
        ..common.clone()
    })
}

fn told(step: Progress<'_>) -> String {
    match step {
        Progress::Creating { .. } => "begins".to_owned(),
        Progress::Waiting => "waits for another node of its machine, which makes it".to_owned(),
        Progress::Collecting(name) => format!("gets {name}"),
        Progress::Installing => "unpacks".to_owned(),
        Progress::Done => "is ready".to_owned(),
    }
}

/// Deletes environments that nothing needs any more: private ones, and those of projects without kernels.
pub(crate) async fn tidy(control: ControlHandle, options: Options, pythons: Pythons, common: PythonEnv) {
    let mut pause = FIRST_TIDY;
    loop {
        tokio::time::sleep(pause).await;
        pause = TIDY_EVERY;
        let (control, options, pythons, common) = (control.clone(), options.clone(), pythons.clone(), common.clone());
        let tidied = tokio::task::spawn_blocking(move || {
            unused::remove(&common);
            // Without the control state it would be a guess that a project has no kernels.
            let Some(environments) = options.environments.as_ref().filter(|_| control.view().version > 0) else {
                return;
            };
            let leftovers = Leftovers {
                below: environments.below.clone(),
                prefix: "",
                kept_for: PACKAGES_KEPT_FOR,
            };
            let is_used = |path: &Path| of_projects(&control.view(), &options, &pythons).contains(path);
            for path in leftovers.remove(SystemTime::now(), &is_used) {
                tracing::info!(path = %path.display(), "packages of a project without kernels deleted");
            }
        });
        if let Err(error) = tidied.await {
            tracing::warn!(%error, "unused environments not deleted");
        }
    }
}

/// The environments of all projects that have kernels, wherever these run: nodes of one machine share them.
fn of_projects(state: &ControlState, options: &Options, pythons: &Pythons) -> BTreeSet<PathBuf> {
    let Some(environments) = &options.environments else {
        return BTreeSet::new();
    };
    let here = std::env::current_dir().unwrap_or_default();
    let of_kernels = state.kernels.values().map(|kernel| {
        let spec = state.spec_of(kernel);
        let project = options.working_directory(kernel.id, &spec, |path| path.is_absolute() || path.is_dir());
        let python = Some(spec.name.as_str()).filter(|name| pythons.has(name));
        environments.of_spec(&spec, project.as_deref().unwrap_or(&here), python)
    });
    of_kernels.collect()
}
