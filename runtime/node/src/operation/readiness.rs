//! The answer of `/readyz`, and the drain with which a machine announces its end.

use std::time::Duration;

use nbos_control::{ControlHandle, ControlState, Duty};
use nbos_mesh::{Mesh, Readiness};
use tokio::signal::unix::{SignalKind, signal};

use crate::stop::Stop;

/// A node without a majority for this long is not ready. The time hides an election, and the restart of a control node.
const CUT_OFF_AFTER: Duration = Duration::from_secs(5);

const LOOK_EVERY: Duration = Duration::from_secs(1);
const DRAIN_WITHIN: Duration = Duration::from_secs(10);

/// Keeps the mesh's answer to probes current, from the moment at which all parts of the node run.
pub(crate) async fn keep_readiness((mesh, control, stop): (Mesh, ControlHandle, Stop)) {
    // A host's record is of this process only when the node has heard all that was agreed before.
    let is_current = |state: &ControlState| match state.hosts.get(mesh.local()) {
        Some(host) => host.incarnation == mesh.incarnation().0,
        None => state.version > 0,
    };
    let follow = async {
        let _ = control.watch().wait_for(|state| is_current(state)).await;
        loop {
            mesh.set_readiness(match control.silence() < CUT_OFF_AFTER {
                true => Readiness::Ready,
                false => Readiness::CutOff,
            });
            tokio::time::sleep(nbos_supervision::until_next(LOOK_EVERY)).await;
        }
    };
    tokio::select! {
        () = stop.wait() => mesh.set_readiness(Readiness::Stopping),
        () = follow => {}
    }
    std::future::pending().await
}

/// Drains an added host at SIGUSR1, which a job gets before its time limit.
pub(crate) async fn drain_at_sigusr1((mesh, control): (Mesh, ControlHandle)) {
    if let Ok(mut signals) = signal(SignalKind::user_defined1()) {
        signals.recv().await;
        tracing::info!("the machine's time is ending, the host drains");
        // The policy takes back a host that it was emptying itself when it needs one, so the drain is kept up.
        loop {
            let duty = control.view().hosts.get(mesh.local()).map(|host| host.duty);
            if duty == Some(Duty::Serving)
                && let Err(error) = control.drain(mesh.local().clone(), Duty::Draining, DRAIN_WITHIN).await
            {
                tracing::warn!(%error, "host not drained yet");
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
    std::future::pending().await
}
