//! Warns when another node's configuration differs from this node's in a part that must be the same.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use nbos_control::ControlHandle;
use nbos_mesh::{Incarnation, Mesh, NodeName, PeerState};
use nbos_protocol::NodeReport;
use nbos_protocol::internal::ErrorCode;
use tokio::sync::watch;

use super::Operation;

/// A peer's link is up a moment before its report is.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// Keeps this node's report current. Compares it with that of each peer that starts, and with all of them after a change.
pub(super) async fn keep_comparing(
    operation: Operation,
    mesh: Mesh,
    control: ControlHandle,
    report: watch::Sender<NodeReport>,
) {
    let (mut peers, mut reloaded) = (mesh.subscribe(), operation.reloaded.subscribe());
    let mut rules = operation.rules(control.watch());
    let mut compared: BTreeMap<NodeName, Incarnation> = BTreeMap::new();
    // The control state says which parts commands have set.
    let _ = control.watch().wait_for(|state| state.version > 0).await;
    loop {
        let digests = operation
            .config
            .digests(&reloaded.borrow_and_update(), &rules.overrides().parts());
        if report.borrow().digests != digests {
            report.send_modify(|report| report.digests = digests);
            compared.clear();
        }
        let (ours, statuses) = (report.borrow().clone(), peers.borrow_and_update().clone());
        compared.retain(|node, _| statuses.contains_key(node));
        let new = statuses.iter().filter_map(|(node, status)| match status.state {
            PeerState::Up { incarnation } if compared.get(node) != Some(&incarnation) => Some((node, incarnation)),
            PeerState::Up { .. } | PeerState::Suspected | PeerState::Down => None,
        });
        let new: Vec<_> = new.collect();
        let reports = join_all(new.iter().map(|(node, _)| control.report_of(node))).await;
        let is_complete = reports.iter().all(Option::is_some);
        for ((node, incarnation), theirs) in new.into_iter().zip(reports) {
            let Some(theirs) = theirs else { continue };
            compared.insert(node.clone(), incarnation);
            let differences = ours.differences(&theirs).join(", ");
            if !differences.is_empty() {
                let code = ErrorCode::FilesDiffer;
                tracing::warn!(%code, %node, differences, "another node has another cluster.toml");
            }
        }
        tokio::select! {
            Ok(()) = peers.changed() => {}
            Ok(()) = reloaded.changed() => {}
            () = rules.changed() => {}
            () = tokio::time::sleep(ASK_AGAIN), if !is_complete => {}
        }
    }
}
