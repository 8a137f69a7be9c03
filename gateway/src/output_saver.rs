//! Puts into notebooks what their cells have shown while no page was there to take it.
//!
//! The kernel's log has it. It is written when a cell ends while no client is connected, and before a client reads the notebook.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use nbos_contents::{ApiPath, Homes, OutputSource};
use nbos_control::KernelRecord;
use nbos_protocol::KernelId;
use nbos_web::Error;

use crate::cluster::{CELLS_WITHIN, Cluster};
use crate::renames::Renames;

/// Jupyter's word for sessions whose path is a notebook.
const NOTEBOOK: &str = "notebook";

/// Cells that end one soon after the other are saved together.
const SAVE_AFTER: Duration = Duration::from_millis(200);

pub(crate) struct OutputSaver {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) homes: Arc<Homes>,
    pub(crate) renames: Arc<Renames>,
}

/// Lets one save of a kernel run and one wait.
#[derive(Default)]
pub(crate) struct SaveTurns {
    running: tokio::sync::Mutex<()>,
    is_waiting: AtomicBool,
}

impl OutputSource for OutputSaver {
    fn update<'a>(&'a self, user: &'a str, path: &'a ApiPath) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            self.renames.look(user).await;
            self.update_all(self.notebooks(|of, at| at == path && of.spec.owner() == user))
                .await;
        })
    }
}

impl OutputSaver {
    /// Updates the notebooks of a kernel whose cells have ended while no client was connected.
    pub(crate) fn save_soon(self: &Arc<Self>, kernel: KernelId, turns: &Arc<SaveTurns>) {
        // A save that waits already will take this along.
        if turns.is_waiting.swap(true, Ordering::Relaxed) {
            return;
        }
        let (saver, turns) = (Arc::clone(self), Arc::clone(turns));
        // The last save of a bridge comes as it ends. Each step has a deadline.
        nbos_supervision::spawn(async move {
            let _turn = turns.running.lock().await;
            turns.is_waiting.store(false, Ordering::Relaxed);
            tokio::time::sleep(SAVE_AFTER).await;
            let record = saver.cluster.view().kernels.get(&kernel).cloned();
            if let Some(record) = record {
                saver.renames.look(record.spec.owner()).await;
            }
            saver.update_all(saver.notebooks(|of, _| of.id == kernel)).await;
        });
    }

    /// The notebooks in which owners run their kernels, with these kernels.
    fn notebooks(&self, is_meant: impl Fn(&KernelRecord, &ApiPath) -> bool) -> Vec<(ApiPath, KernelRecord)> {
        let state = self.cluster.view();
        let sessions = state.sessions.values().filter(|session| session.kind == NOTEBOOK);
        let notebooks = sessions.filter_map(|session| {
            let path = ApiPath::parse(&session.path).ok()?;
            let kernel = state.kernels.get(&session.kernel)?;
            (state.owner_of(session) == kernel.spec.owner() && is_meant(kernel, &path)).then(|| (path, kernel.clone()))
        });
        notebooks.collect()
    }

    async fn update_all(&self, notebooks: Vec<(ApiPath, KernelRecord)>) {
        for (path, kernel) in notebooks {
            if let Err(error) = self.add_outputs(&path, &kernel).await {
                // They stay in the log, and the next reader finds them.
                tracing::info!(kernel = %kernel.id, %error, "a notebook does not get its outputs yet");
            }
        }
    }

    async fn add_outputs(&self, path: &ApiPath, kernel: &KernelRecord) -> Result<(), Error> {
        let disk = self.homes.of_person(&kernel.spec.person());
        // Its user may have saved it through another gateway, which has another disk.
        disk.bring(CELLS_WITHIN).await;
        match disk.saved_at(path).await? {
            Some(since) => {
                disk.add_outputs(path, self.cluster.cells(kernel, Some(since)).await?)
                    .await
            }
            None => Ok(()),
        }
    }
}
