//! Raises the cluster's level, and keeps a node out of a cluster whose level it cannot work at.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use nbos_control::ControlHandle;
use nbos_mesh::Mesh;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{Level, Levels, Refusal};

use super::Operation;

/// The longest wait for the control group; it hides an election.
const RAISE_WITHIN: Duration = Duration::from_secs(8);

/// The pause between two attempts while a node does not answer.
const ASK_AGAIN: Duration = Duration::from_secs(2);

/// The highest level of its cluster that a node has seen. Its other files may have formats of that level.
#[derive(Clone)]
pub(super) struct LevelFile(PathBuf);

impl LevelFile {
    pub(super) fn of(dir: &Path) -> Self {
        Self(dir.join("level"))
    }

    /// The levels at which a node with this directory can work.
    pub(super) fn levels(&self, newest: Level) -> anyhow::Result<Levels> {
        let text = match std::fs::read(&self.0) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            read => read.with_context(|| format!("cannot read {}", self.0.display()))?,
        };
        // A damaged file is no reason to stay down: the control state tells the level again.
        let seen = String::from_utf8_lossy(&text).trim().parse();
        let seen = seen.map_or(Level::FIRST, Level::new);
        if seen > newest {
            return Err(unsupported(seen, newest).into());
        }
        Ok(Levels::new(seen.max(Level::OLDEST), newest))
    }
}

/// Notes each new level of the cluster on the disk, and lets no node below it connect.
pub(super) async fn follow(operation: Operation, mesh: Mesh, control: ControlHandle) {
    let mut states = control.watch();
    loop {
        let levels = mesh.levels();
        let raised = states.wait_for(|state| state.level() > levels.oldest);
        let Ok(level) = raised.await.map(|state| state.level()) else {
            return;
        };
        if level > levels.newest {
            return;
        }
        tracing::info!(%level, "the cluster's level has risen");
        mesh.set_levels(Levels::new(level, levels.newest));
        let path = operation.level_file.0.clone();
        let write = move || nbos_private::write(&path, format!("{level}\n").as_bytes());
        if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
            tracing::warn!(%error, "the cluster's level is not noted in the node's directory");
        }
    }
}

/// Raises the level when all nodes can work at a higher one. Only a node that starts or leaves changes that, so only then are they asked.
pub(super) async fn keep_raising(mesh: Mesh, control: ControlHandle) {
    let (mut peers, mut states) = (mesh.subscribe(), control.watch());
    // A state without a roster does not know the cluster's nodes yet.
    let _ = states.wait_for(|state| state.membership().is_some()).await;
    while control.view().level() < mesh.levels().newest {
        peers.mark_unchanged();
        if control.raise_level(RAISE_WITHIN).await {
            let _ = peers.changed().await;
        } else {
            let _ = tokio::time::timeout(ASK_AGAIN, peers.changed()).await;
        }
    }
    // A task that ends would show as stopped in `nbos tree`.
    std::future::pending().await
}

/// Returns if the cluster is at a level above the node's. The node was started again while the level rose.
pub(crate) async fn outgrown(control: &ControlHandle, newest: Level) -> Option<Refusal> {
    let mut states = control.watch();
    let level = states.wait_for(|state| state.level() > newest).await.ok()?.level();
    Some(unsupported(level, newest))
}

fn unsupported(level: Level, newest: Level) -> Refusal {
    let cure = match level <= Level::NEWEST {
        true => "remove `[upgrade] hold_level`",
        false => "start a newer version of nbos",
    };
    let why = format!("the cluster is at level {level}, and this node works up to level {newest}: {cure}");
    ErrorCode::LevelUnsupported.refusal(why)
}

/// The version in the report of a node of this program that works up to `level`.
///
/// Builds of two levels may share a number, so a held node adds its program's level. Otherwise it would look like the older one. A field of
/// its own would not do, because the gateways of that release drop it.
pub fn reported_version(level: Level) -> String {
    let number = nbos_protocol::NodeReport::VERSION;
    match level < Level::NEWEST {
        true => format!("{number}+{}", Level::NEWEST),
        false => number.to_owned(),
    }
}
