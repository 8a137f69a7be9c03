//! The Pythons of a host: the cluster's own, and one for each kernelspec that names another. Each has its zygote.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use nbos_isolation::internal::{Right, SharedFolders};
use nbos_protocol::internal::Specification;
use nbos_protocol::{EnvironmentInfo, EnvironmentState};
use nbos_supervision::Tree;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::guard_handle::Guard;
use crate::options::Options;
use crate::warm::WarmPool;
use crate::{PoolPolicy, PythonOptions};

/// Finds or makes a Python, and tells meanwhile what it does. Blocks, for minutes where packages have to be fetched; an error is for people.
pub type MakePython = Arc<dyn Fn(&dyn Fn(String)) -> Result<PythonOptions, String> + Send + Sync>;

/// The Python of a kernelspec, before it is there.
#[derive(Clone)]
pub struct Recipe {
    /// The same for the same Python. When it changes, processes that start later get another Python.
    pub mark: String,
    pub make: MakePython,
}

/// Gives a kernelspec's recipe; `None` where its kernels run in the cluster's own Python.
pub type Recipes = Arc<dyn Fn(&str) -> Option<Recipe> + Send + Sync>;

/// Where a kernel's process comes from. Cheap to clone.
#[derive(Clone)]
pub struct Pythons {
    shared: Arc<Shared>,
    folders: SharedFolders,
}

struct Shared {
    /// Of every kernelspec that has none of its own.
    common: WarmPool,
    own: Mutex<BTreeMap<String, Arc<Own>>>,
    recipes: Recipes,
    options: Options,
    guard: Guard,
    tree: Tree,
    path: String,
}

/// The Python of one kernelspec.
struct Own {
    mark: String,
    pool: OnceCell<WarmPool>,
    state: Mutex<EnvironmentState>,
}

impl Pythons {
    /// Pythons of kernelspecs are made when one of their kernels starts, or by [`Pythons::prepare`]. `path` is their place in the tree.
    pub fn new(common: WarmPool, recipes: Recipes, options: &Options, guard: Guard, tree: &Tree, path: &str) -> Self {
        Self {
            shared: Arc::new(Shared {
                common,
                own: Mutex::default(),
                recipes,
                options: options.clone(),
                guard,
                tree: tree.clone(),
                path: path.to_owned(),
            }),
            folders: SharedFolders::default(),
        }
    }

    #[doc(hidden)]
    pub fn with_folders(self, folders: SharedFolders) -> Self {
        Self { folders, ..self }
    }

    #[doc(hidden)]
    pub fn folders(&self) -> &SharedFolders {
        &self.folders
    }

    /// Links the shared folders of a kernel's owner into their home. Gives the kernel's directory without links, if it is in one of them.
    #[doc(hidden)]
    pub fn enter_folders(&self, spec: &Specification) -> Option<PathBuf> {
        let (grants, options) = (self.folders.grants(&spec.person()), &self.shared.options);
        grants.first()?;
        let home = spec
            .home()
            .map(PathBuf::from)
            .or_else(|| options.notebooks.canonicalize().ok())?;
        grants.iter().for_each(|grant| grant.link(&home, options.links()));
        let real = spec.directory()?.canonicalize().ok()?;
        let is_shared = grants
            .iter()
            .any(|grant| grant.right > Right::None && real.starts_with(&grant.path));
        if is_shared && spec.home().is_none() && options.is_isolated() {
            grants
                .iter()
                .for_each(|grant| grant.link(&self.folders.admins_home, options.links()));
        }
        is_shared.then_some(real)
    }

    /// Makes the Python of a kernelspec if it is missing, so that no cell has to wait for it.
    pub async fn prepare(&self, kernelspec: &str) {
        if let Err(why) = self.of(kernelspec).await {
            tracing::warn!(
                environment = kernelspec,
                why,
                "kernels of this environment cannot start here"
            );
        }
    }

    /// Forgets the Pythons of all other kernelspecs. Kernels that run in one keep it until they end.
    pub fn keep(&self, is_kept: impl Fn(&str) -> bool) {
        self.shared.own.lock().retain(|name, _| is_kept(name));
    }

    /// How far this host is with each Python that it was asked for.
    pub fn infos(&self) -> Vec<EnvironmentInfo> {
        let own = self.shared.own.lock();
        let infos = own.iter().map(|(name, own)| EnvironmentInfo {
            name: name.clone(),
            state: own.state.lock().clone(),
        });
        infos.collect()
    }

    /// Whether a kernelspec has a Python of its own.
    pub fn has(&self, kernelspec: &str) -> bool {
        (self.shared.recipes)(kernelspec).is_some()
    }

    /// Names and interpreters of all that are there now; `python3` is the common one.
    pub fn interpreters(&self) -> Vec<(String, PathBuf)> {
        let own = self.shared.own.lock();
        let made = own
            .iter()
            .filter_map(|(name, own)| Some((name.clone(), own.pool.get()?.interpreter().to_owned())));
        let common = self.shared.common.interpreter().to_owned();
        std::iter::once(("python3".to_owned(), common)).chain(made).collect()
    }

    /// Where the kernels of a kernelspec get their processes.
    pub(crate) async fn of(&self, kernelspec: &str) -> Result<WarmPool, String> {
        let Some(recipe) = (self.shared.recipes)(kernelspec) else {
            return Ok(self.shared.common.clone());
        };
        let own = self.shared.own(kernelspec, &recipe.mark);
        let made = own.pool.get_or_try_init(|| async {
            let made = self.make(kernelspec, recipe, &own).await;
            *own.state.lock() = match &made {
                Ok(_) => EnvironmentState::Ready,
                Err(why) => EnvironmentState::Failed(why.clone()),
            };
            made
        });
        made.await
            .cloned()
            .map_err(|why| format!("the environment `{kernelspec}` cannot be used on this host: {why}"))
    }

    async fn make(&self, kernelspec: &str, recipe: Recipe, own: &Arc<Own>) -> Result<WarmPool, String> {
        let telling = Arc::clone(own);
        *own.state.lock() = EnvironmentState::Making("begins".to_owned());
        let made = tokio::task::spawn_blocking(move || {
            (recipe.make)(&|step| *telling.state.lock() = EnvironmentState::Making(step))
        });
        let python = made
            .await
            .map_err(|error| format!("making the environment failed: {error}"))??;
        let shared = &self.shared;
        let path = format!("{}/{kernelspec}", shared.path);
        // The host starts kernels ahead for the common Python alone: it cannot tell how often notebooks will choose this one.
        let options = Options {
            pool: PoolPolicy::Fixed { size: 0 },
            ..shared.options.clone()
        };
        Ok(WarmPool::new(
            python,
            &options,
            shared.guard.clone(),
            &shared.tree,
            &path,
        ))
    }
}

impl Shared {
    /// The Python that a kernelspec has by this recipe, made or not.
    fn own(&self, kernelspec: &str, mark: &str) -> Arc<Own> {
        let mut all = self.own.lock();
        if let Some(own) = all.get(kernelspec).filter(|own| own.mark == mark) {
            return Arc::clone(own);
        }
        let own = Arc::new(Own {
            mark: mark.to_owned(),
            pool: OnceCell::new(),
            state: Mutex::default(),
        });
        all.insert(kernelspec.to_owned(), Arc::clone(&own));
        own
    }
}
