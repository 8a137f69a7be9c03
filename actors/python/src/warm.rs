//! Kernels that were started ahead: they have booted, answer, and have no session until a replica takes one for good.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nbos_supervision::{Status, Tree};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::PythonOptions;
use crate::boot::{Booted, boot};
use crate::enclosure::{Enclosure, Owner};
use crate::guard_handle::Guard;
use crate::launch::{KernelEnv, Launcher};
use crate::options::Options;
use crate::start_stage::StartStage;
use crate::tenants::Tenants;
use crate::zygote::Zygote;

/// Files that IPython reads from the directory it boots in; a kernel that starts where one is boots there.
const LOCAL_CONFIGURATION: [&str; 4] = [
    "ipython_config.py",
    "ipython_config.json",
    "ipython_kernel_config.py",
    "ipython_kernel_config.json",
];

/// How a host's kernels get their processes. Cheap to clone.
#[derive(Clone)]
pub struct WarmPool {
    shared: Arc<Shared>,
}

struct Shared {
    launcher: Launcher,
    /// With them, all kernels come from the pools of their owners. The zygote of this pool then only compiles the shim, which users cannot
    /// write to.
    tenants: Option<Tenants>,
    /// The environment of kernels that no session has yet.
    default_env: KernelEnv,
    /// Starts at once that take up the whole machine.
    at_once: usize,
    tree: Tree,
    path: String,
    state: Mutex<State>,
    /// Kernels that started so far and could have been taken from here.
    wanted: watch::Sender<u64>,
}

#[derive(Default)]
struct State {
    idle: VecDeque<Booted>,
    closed: bool,
}

impl WarmPool {
    /// Starts the zygote, unless the options say otherwise; the pool is empty. `path` is its place in the tree.
    pub fn new(python: PythonOptions, options: &Options, guard: Guard, tree: &Tree, path: &str) -> Self {
        Self::with(python, options, guard, tree, path, None)
    }

    /// A pool of the same Python for one owner.
    pub(crate) fn enclosed(&self, options: &Options, owner: &Owner) -> Result<Self, String> {
        let Launcher { python, guard, .. } = &self.shared.launcher;
        let mut enclosure = Enclosure::new(options, owner, &python.socket_dir)?;
        enclosure.show_program(&python.interpreter);
        enclosure.show_shim(&python.shim_path);
        let options = Options {
            working_dir: Some(owner.home.clone()),
            ..options.clone()
        };
        let path = format!("{}/of-{}", self.shared.path, owner.name);
        Ok(Self::with(
            python.clone(),
            &options,
            guard.clone(),
            &self.shared.tree,
            &path,
            Some(enclosure),
        ))
    }

    fn with(
        python: PythonOptions,
        options: &Options,
        guard: Guard,
        tree: &Tree,
        path: &str,
        enclosure: Option<Enclosure>,
    ) -> Self {
        let tenants = (options.is_isolated() && enclosure.is_none()).then(|| Tenants::new(options.clone()));
        let mut launcher = Launcher {
            python,
            env: options.env.clone(),
            store_has_credentials: options.store_has_credentials,
            audit: options.audit,
            starts: Arc::new(Semaphore::new(options.starts_at_once)),
            guard,
            zygote: None,
            // Python imports from the directory that it starts in, so that must be none that kernels write to.
            zygote_dir: options.is_isolated().then(|| "/".into()),
            enclosure: enclosure.map(Arc::new),
        };
        launcher.zygote = options
            .zygote
            .then(|| Zygote::start(launcher.clone(), tree.clone(), format!("{path}/zygote")));
        Self {
            shared: Arc::new(Shared {
                launcher,
                tenants,
                default_env: KernelEnv {
                    cwd: options.working_dir.clone(),
                    ..KernelEnv::default()
                },
                at_once: options.starts_at_once,
                tree: tree.clone(),
                path: path.to_owned(),
                state: Mutex::default(),
                wanted: watch::Sender::new(0),
            }),
        }
    }

    /// Tells of every kernel that starts and could be taken from here: how many there were.
    pub fn wanted(&self) -> watch::Receiver<u64> {
        self.shared.wanted.subscribe()
    }

    /// What runs its kernels.
    pub(crate) fn interpreter(&self) -> &Path {
        &self.shared.launcher.python.interpreter
    }

    /// Kernels that wait here.
    pub fn idle(&self) -> usize {
        self.shared.state.lock().idle.len()
    }

    /// The zygote is on its way: a kernel started now would be started the slow way, and keep more memory for itself.
    pub fn is_coming(&self) -> bool {
        let zygote = self.shared.launcher.zygote.as_ref();
        zygote.is_some_and(Zygote::is_starting)
    }

    /// No kernel of a session is being started, so a start ahead would disturb none.
    pub fn is_calm(&self) -> bool {
        self.shared.launcher.starts.available_permits() == self.shared.at_once
    }

    pub(crate) fn has_tenants(&self) -> bool {
        self.shared.tenants.is_some()
    }

    /// A kernel of its zygote runs, or a kernel is being started.
    pub(crate) fn is_in_use(&self) -> bool {
        !self.is_calm() || self.shared.launcher.zygote.as_ref().is_some_and(Zygote::has_forks)
    }

    /// Starts one more; returns what it took.
    ///
    /// # Errors
    /// Why it did not come up.
    pub async fn add(&self) -> Result<Duration, String> {
        let began = Instant::now();
        let booted = boot(
            &self.shared.launcher,
            &self.shared.default_env,
            &CancellationToken::new(),
        )
        .await?;
        let took = began.elapsed();
        let id = booted.process.id();
        let refused = {
            let mut state = self.shared.state.lock();
            if state.closed {
                Some(booted)
            } else {
                state.idle.push_back(booted);
                None
            }
        };
        match refused {
            Some(booted) => booted.end().await,
            None => self.note(id),
        }
        Ok(took)
    }

    /// Ends those that have ended by themselves, and all but so many of the others; returns how many there were.
    pub async fn keep(&self, most: usize) -> usize {
        let dropped = {
            let mut state = self.shared.state.lock();
            let (mut kept, mut dropped) = (VecDeque::new(), Vec::new());
            for mut booted in std::mem::take(&mut state.idle) {
                if kept.len() < most && !booted.process.has_ended() {
                    kept.push_back(booted);
                } else {
                    dropped.push(booted);
                }
            }
            state.idle = kept;
            dropped
        };
        let count = dropped.len();
        for booted in dropped {
            self.forget(booted.process.id());
            booted.end().await;
        }
        count
    }

    /// After a [`WarmPool::close`].
    pub fn open(&self) {
        self.shared.state.lock().closed = false;
    }

    /// Ends them all; what is still being started ends as it comes up.
    pub async fn close(&self) {
        self.shared.state.lock().closed = true;
        self.keep(0).await;
    }

    /// A kernel's process: from here if one waits and the kernel allows it, else a new one.
    pub(crate) async fn take_or_boot(&self, given: &KernelEnv, killed: &CancellationToken) -> Result<Booted, String> {
        self.of(&given.owner)?.provide(given, killed).await
    }

    pub(crate) fn launcher_of(&self, owner: &Owner) -> Result<Launcher, String> {
        Ok(self.of(owner)?.shared.launcher.clone())
    }

    fn of(&self, owner: &Owner) -> Result<Self, String> {
        match &self.shared.tenants {
            Some(tenants) => tenants.pool(self, owner),
            None => Ok(self.clone()),
        }
    }

    async fn provide(&self, given: &KernelEnv, killed: &CancellationToken) -> Result<Booted, String> {
        if self.could_be_warm(given) {
            self.shared.wanted.send_modify(|wanted| *wanted += 1);
            while let Some(mut booted) = self.take() {
                match booted.begin(given).await {
                    Ok(()) => return Ok(booted),
                    Err(why) => {
                        tracing::info!(why, "kernel that was started ahead is of no use");
                        booted.end().await;
                    }
                }
            }
        }
        boot(&self.shared.launcher, given, killed).await
    }

    fn take(&self) -> Option<Booted> {
        let booted = self.shared.state.lock().idle.pop_front()?;
        self.forget(booted.process.id());
        Some(booted)
    }

    fn could_be_warm(&self, given: &KernelEnv) -> bool {
        let same_place = given.cwd == self.shared.default_env.cwd;
        let configures = |cwd: &PathBuf| LOCAL_CONFIGURATION.iter().any(|name| cwd.join(name).exists());
        self.shared.launcher.fit(given) == StartStage::Warm
            && (same_place || !given.cwd.as_ref().is_some_and(configures))
    }

    fn note(&self, id: u32) {
        self.shared
            .tree
            .note(&self.entry(id), "warm-kernel", Status::Running, None);
    }

    fn forget(&self, id: u32) {
        self.shared.tree.forget(&self.entry(id));
    }

    fn entry(&self, id: u32) -> String {
        format!("{}/{id}", self.shared.path)
    }
}
