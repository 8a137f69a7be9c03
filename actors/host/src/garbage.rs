//! Drops the chunks that no session and no file on this host refers to.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use nbos_consensus::GroupId;
use nbos_kernel::{HostServices, ReplicaHandle, Summary};
use nbos_objects::Census;
use nbos_protocol::KernelId;

/// A replica answers, and applies what its log has, at once or is hung.
const WITHIN: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Collection {
    /// Chunks that have not been used for ten minutes.
    Old,
    /// Also younger ones, unless a node holds them.
    Sweep,
}

/// Knows the chunks of a session.
pub(crate) enum Source {
    Replica(KernelId, ReplicaHandle),
    Summary(Arc<Summary>),
}

/// A replica that does not answer, or has woken meanwhile, may refer to any chunk: then nothing is dropped, and the result is false.
pub(crate) async fn collect(services: HostServices, sessions: Vec<Source>, collection: Collection) -> bool {
    let mut census = Census::new(match collection {
        Collection::Sweep => services.objects.prepare_sweep(&services.mesh).await,
        Collection::Old => None,
    });
    if let Some(files) = &services.files {
        if collection == Collection::Old {
            files.keep().await;
        }
        census.count(files.chunks());
    }
    let mut replicas = Vec::new();
    for source in sessions {
        match source {
            Source::Replica(kernel, replica) => replicas.push((kernel, replica)),
            Source::Summary(summary) if summary.is_current(&services.groups) => {
                census.count(summary.blobs.iter().copied());
            }
            Source::Summary(_) => return false,
        }
    }
    let (is_sweep, host) = (census.is_sweep(), &services);
    let answers = replicas.into_iter().map(|(kernel, replica)| async move {
        let is_behind = is_sweep && !applies_its_log(host, kernel).await;
        (kernel, is_behind, replica.versioned_blobs(WITHIN).await)
    });
    for (kernel, is_behind, answer) in join_all(answers).await {
        let Some((version, blobs)) = answer else {
            return false;
        };
        census.count_session(kernel, version, blobs);
        if is_behind {
            census.doubt();
        }
    }
    match services.objects.collect(census).await {
        Ok(0) => {}
        Ok(dropped) => tracing::info!(dropped, kept = services.objects.stats().blobs, "objects dropped"),
        Err(error) => tracing::warn!(%error, "objects not dropped"),
    }
    true
}

/// Waits until the replica has been given all that its log has now; a replica that has just started knows only a part of its chunks.
async fn applies_its_log(services: &HostServices, kernel: KernelId) -> bool {
    let Some(group) = GroupId::new(kernel.to_string())
        .ok()
        .and_then(|id| services.groups.get(&id))
    else {
        return false;
    };
    let (last, mut status) = (group.status().last_log, group.watch());
    let applied = status.wait_for(|status| last.is_some() && status.applied >= last);
    matches!(tokio::time::timeout(WITHIN, applied).await, Ok(Ok(_)))
}
