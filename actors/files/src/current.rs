//! Whether a node's disk has all that the cluster has acknowledged, and what it lacks otherwise.

use std::path::Path;
use std::time::Duration;

use nbos_protocol::Level;
use nbos_protocol::internal::ErrorCode;
use tokio::time::{Instant, timeout};

use crate::entry::Kind;
use crate::files::Files;
use crate::publish::shown;

/// A node that has just started finds the control nodes and reads their log in this time.
const WITHIN: Duration = Duration::from_secs(10);

/// After a wait in vain, requests wait only briefly for a while: people can still open and save what the disk has.
const BRIEFLY: Duration = Duration::from_millis(500);
const BRIEFLY_FOR: Duration = Duration::from_secs(60);

/// Why a path on this disk is not as the cluster has it. Each text is for the user.
#[derive(Debug)]
#[non_exhaustive]
pub enum Difference {
    /// The disk has an older version of the file, or of one in the directory.
    Older(String),
    /// The file has never left another node.
    Elsewhere(String),
    /// The file has yet to be put here.
    Late(String),
}

/// Waits until this node knows every change that was acknowledged before the call. False when the control nodes do not answer in time.
pub async fn catch_up(files: &Files) -> bool {
    let is_cut_off = files
        .0
        .cut_off
        .lock()
        .is_some_and(|since| since.elapsed() < BRIEFLY_FOR);
    let outcome = timeout(if is_cut_off { BRIEFLY } else { WITHIN }, files.catch_up()).await;
    let has_caught_up = matches!(outcome, Ok(Ok(())));
    if has_caught_up || !is_cut_off {
        *files.0.cut_off.lock() = (!has_caught_up).then(Instant::now);
    }
    has_caught_up
}

/// Puts into a directory every change that was acknowledged before the call. Gives a notice where this host cannot be sure of that.
pub async fn bring_for_cell(files: &Files, folder: &Path) -> Option<String> {
    // Sessions go on without the control nodes, so no cell waits for those that are known to be away.
    let is_sure = files.0.index.hears_majority() && catch_up(files).await;
    if !files.is_current(folder) {
        files.bring(folder).await;
    }
    let why = "this host may lack the newest files, because the control nodes do not answer";
    (!is_sure).then(|| ErrorCode::FileNotHere.error(why).to_string())
}

/// Compares a path below a directory that was brought. It waits for the disk.
pub fn difference(files: &Files, folder: &Path, path: &Path) -> Option<Difference> {
    let (own, lacking) = (files.name(path), files.lacking_at(folder, path));
    let staying = files.staying_at(path).into_iter();
    let staying = staying.map(|(name, host)| (name, format!("the newest stayed on {host}")));
    if let Some((name, why)) = staying.chain(lacking.clone()).find(|(name, _)| files.has_older(name)) {
        let path = shown(&files.path(&name), folder);
        return Some(Difference::Older(format!(
            "this gateway has an older version of '{path}': {why}"
        )));
    }
    let (known, had) = files.known(&own);
    match (known?.kind, lacking.into_iter().find(|(name, _)| *name == own)) {
        (Kind::Gone, _) => None,
        (Kind::Stays(host), _) => {
            (host != files.host()).then(|| Difference::Elsewhere(format!("it is on {host} alone")))
        }
        (_, Some((_, why))) => Some(Difference::Late(why)),
        (_, None) => (had == 0).then(|| Difference::Late("it is on its way".to_owned())),
    }
}

impl Files {
    /// Returns when this node knows all that the index had at the call.
    pub(crate) async fn catch_up(&self) -> Result<(), String> {
        let version = match self.0.mesh.levels().oldest >= Level::GAPS {
            true => self.0.index.version().await?,
            false => self.0.index.version_by_writing().await?,
        };
        match self.0.index.mirror.reach(version, 2 * WITHIN).await {
            true => Ok(()),
            false => Err("this node does not hear of changes of files".to_owned()),
        }
    }
}
