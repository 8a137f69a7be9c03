//! Finds hosts for foreign kernels: when they are created, and when their host is lost.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use nbos_control::internal::ControlCommand;
use nbos_control::{ControlState, Duty, KernelRecord, Outcome};
use nbos_mesh::internal::Extensible;
use nbos_mesh::{NodeName, PeerState};
use nbos_protocol::internal::{CodedError, ErrorCode, Specification};
use nbos_protocol::time::now_us;
use nbos_protocol::{HOST_PATH, HostReply, HostRequest, KernelId};

use crate::actor::{Arguments, Attempt};
use crate::planner::Standing;

/// Between two looks at whether a host is lost.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A host whose process has ended has lost the kernel. `nbos up` restarts it within a second, and then the kernel begins anew there.
const ENDED_FOR: Duration = Duration::from_millis(2_500);

/// A host that is only silent may still have the kernel, with its variables.
const SILENT_FOR: Duration = Duration::from_secs(15);

/// Hosts read a few small files for their answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Hosts are asked again with this patience before a kernel is refused, since a busy host or a slow disk may have the kernelspec too.
const SLOW_ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Runs until it is aborted.
pub(crate) async fn keep_rehoming(scheduler: Arguments) {
    loop {
        // The wait fails only when the node ends.
        let _ = scheduler.view.clone().wait_for(|state| !state.foreign.is_empty()).await;
        tokio::time::sleep(LOOK_EVERY).await;
        let state = scheduler.state();
        if !scheduler.leads() {
            continue;
        }
        let foreign = state.foreign.iter().filter_map(|kernel| state.kernels.get(kernel));
        let foreign: Vec<&KernelRecord> = foreign.collect();
        for record in foreign {
            let Some(lost) = record
                .replicas
                .first()
                .filter(|placement| scheduler.is_gone(&placement.host))
            else {
                continue;
            };
            let Ok(to) = scheduler.host_with(&state, &state.spec_of(record)).await else {
                continue;
            };
            tracing::warn!(kernel = %record.id, from = %lost.host, %to, "a foreign kernel begins anew on another host");
            let command = ControlCommand::Rehome {
                kernel: record.id,
                from: lost.replica,
                to,
            };
            let _ = scheduler.propose(command).await;
        }
    }
}

impl Arguments {
    pub(crate) async fn create_foreign(&self, id: KernelId, spec: Arc<Specification>) -> Attempt {
        let state = self.state();
        match self.host_with(&state, &spec).await {
            Ok(host) => {
                let (spec, at_us) = (Extensible(spec), now_us());
                self.propose(ControlCommand::CreateForeign { id, spec, host, at_us })
                    .await
            }
            Err(refusal) => Ok(Outcome::Refused(refusal.into())),
        }
    }

    fn is_gone(&self, host: &NodeName) -> bool {
        let peers = self.mesh.subscribe();
        let status = peers.borrow().get(host).copied();
        status.is_some_and(|status| {
            let patience = if status.ended { ENDED_FOR } else { SILENT_FOR };
            status.state == PeerState::Down && status.since.elapsed() > patience
        })
    }

    async fn host_with(&self, state: &ControlState, spec: &Specification) -> Result<NodeName, CodedError> {
        match self.choose_host(state, spec, ANSWER_WITHIN).await {
            Ok(host) => Ok(host),
            Err(_) => self.choose_host(state, spec, SLOW_ANSWER_WITHIN).await,
        }
    }

    /// The host with the fewest replicas of those that have the kernelspec and enough GPUs.
    async fn choose_host(
        &self,
        state: &ControlState,
        spec: &Specification,
        within: Duration,
    ) -> Result<NodeName, CodedError> {
        let replicas = state.replicas_by_host();
        let fits = state.hosts.iter().filter(|(host, record)| {
            record.duty == Duty::Serving && record.gpus >= spec.gpus && self.standing(host) == Standing::Up
        });
        let asks = fits.map(|(host, _)| async move {
            let request = HostRequest::Kernelspecs;
            match self.mesh.ask(host, HOST_PATH, &request, within).await {
                Ok(HostReply::Kernelspecs(kernels)) if kernels.contains_key(&spec.name) => Some(host),
                _ => None,
            }
        });
        let able = join_all(asks).await.into_iter().flatten();
        let chosen = able.min_by_key(|host| (replicas.get(*host).copied(), (*host).clone()));
        chosen.cloned().ok_or_else(|| {
            let why = format!(
                "no host that takes kernels has the kernelspec `{}` and {} GPUs",
                spec.name, spec.gpus
            );
            ErrorCode::NoSuitableHosts.error(why)
        })
    }
}
