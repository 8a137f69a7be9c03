//! The answer of `/readyz`, and the drain with which a machine announces its end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use nbos_control::{ControlHandle, ControlState, Duty, KernelRecord};
use nbos_mesh::{Mesh, Readiness};
use nbos_protocol::{HOST_PATH, HostReply, HostRequest, KernelId, ReplicaInfo};
use tokio::signal::unix::{SignalKind, signal};

use crate::config::Role;
use crate::stop::Stop;

/// A node without a majority for this long is not ready. The time hides an election, and the restart of a control node.
const CUT_OFF_AFTER: Duration = Duration::from_secs(5);

/// One session that cannot recover must not hold up an update for ever.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(600);

const INFOS_WITHIN: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_secs(1);
const DRAIN_WITHIN: Duration = Duration::from_secs(10);

/// Keeps the mesh's answer to probes current, from the moment at which all parts of the node run.
pub(crate) async fn keep_readiness((mesh, control, stop, roles): (Mesh, ControlHandle, Stop, Vec<Role>)) {
    // A host's record is of this process only when the node has heard all that was agreed before.
    let is_current = |state: &ControlState| match state.hosts.get(mesh.local()) {
        Some(host) => host.incarnation == mesh.incarnation().0,
        None => state.version > 0,
    };
    let follow = async {
        let _ = control.watch().wait_for(|state| is_current(state)).await;
        // A load balancer asks a gateway, which serves clients whatever its replicas do.
        if !roles.contains(&Role::Gateway)
            && tokio::time::timeout(CATCH_UP_WITHIN, catch_up(&mesh, &control))
                .await
                .is_err()
        {
            tracing::warn!("some replicas have not caught up, the host counts as ready all the same");
        }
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

/// Returns when this host's replicas have all that their sessions had at its start, so that an update may stop the next host.
async fn catch_up(mesh: &Mesh, control: &ControlHandle) {
    // Each goal is an entry of a session's log. It is set once, because a busy session is always a little ahead.
    let mut goals: BTreeMap<KernelId, Option<u64>> = control.view().kernels.keys().map(|id| (*id, None)).collect();
    let is_here = |it: &KernelRecord| it.replicas.len() > 1 && it.replicas.iter().any(|at| at.host == *mesh.local());
    loop {
        let state = control.view();
        goals.retain(|id, _| state.kernels.get(id).is_some_and(is_here));
        let hosts = BTreeSet::from_iter(
            goals
                .keys()
                .flat_map(|id| &state.kernels[id].replicas)
                .map(|it| &it.host),
        );
        let request = HostRequest::Infos;
        let asked = Vec::from_iter(
            hosts
                .into_iter()
                .map(|host| mesh.ask(host, HOST_PATH, &request, INFOS_WITHIN)),
        );
        let mut infos: BTreeMap<KernelId, Vec<ReplicaInfo>> = BTreeMap::new();
        for answer in join_all(asked).await {
            if let Ok(HostReply::Infos(all)) = answer {
                all.into_iter()
                    .for_each(|info| infos.entry(info.kernel).or_default().push(info));
            }
        }
        goals.retain(|id, goal| {
            let infos = infos.remove(id).unwrap_or_default();
            if goal.is_none() && infos.len() * 2 > state.kernels[id].replicas.len() {
                *goal = infos.iter().map(|info| info.log).max();
            }
            let own = infos.iter().find(|info| info.host == *mesh.local()).zip(*goal);
            own.is_none_or(|(own, goal)| own.role == nbos_protocol::Role::Joining || own.log < goal || own.lacks > 0)
        });
        if goals.is_empty() {
            return;
        }
        drop(state);
        tokio::time::sleep(LOOK_EVERY).await;
    }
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
