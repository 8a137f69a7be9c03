//! Has a provider start the hosts that are ordered and stop those that retire, on the control group's leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use nbos_control::internal::ControlCommand;
use nbos_control::{ControlState, HostPhase, ScaleCommand, ScaledHost};
use nbos_mesh::NodeName;
use nbos_supervision::{ScopedTask, SpawnTask as _};
use ractor::ActorCell;
use tokio::time::{sleep, timeout};

use super::provider::{HostProvider, Provided};
use crate::actor::Arguments;

/// A call that failed is made again after this.
const RETRY: Duration = Duration::from_secs(10);

/// A provider that watches the deadline itself gets this time to say what was late.
const GRACE: Duration = Duration::from_secs(1);

/// The provider's calls of one time of leading, by host. They end with it: the next leader makes them again.
#[derive(Default)]
pub(crate) struct Provisioning(BTreeMap<NodeName, ScopedTask>);

impl Provisioning {
    pub(crate) fn look(
        &mut self,
        scheduler: &Arguments,
        actor: &ActorCell,
        provider: &Arc<dyn HostProvider>,
        within: Duration,
    ) {
        // This comes first, so that the state has the results of the calls that have ended.
        self.0.retain(|_, call| !call.is_finished());
        let state = scheduler.state();
        for (host, record) in &state.scaled.hosts {
            let call = match record.phase {
                _ if self.0.contains_key(host) => continue,
                HostPhase::Started if provider.has_queue() && !state.hosts.contains_key(host) => {
                    actor.spawn_task(await_start(scheduler.clone(), host.clone(), within))
                }
                HostPhase::Started => continue,
                HostPhase::Ordered | HostPhase::Retiring => {
                    let provider = Arc::clone(provider);
                    actor.spawn_task(provide(scheduler.clone(), provider, host.clone(), *record, within))
                }
            };
            self.0.insert(host.clone(), ScopedTask::new(call));
        }
    }
}

/// Gives up a host that has left its queue and does not register. The policy waits as long as the queue may take.
async fn await_start(scheduler: Arguments, host: NodeName, within: Duration) {
    let is_awaited = |state: &ControlState| {
        let phase = state.scaled.hosts.get(&host).map(|record| record.phase);
        phase == Some(HostPhase::Started) && !state.hosts.contains_key(&host)
    };
    let mut view = scheduler.view.clone();
    if timeout(within, view.wait_for(|it| !is_awaited(it))).await.is_err() {
        tracing::error!(%host, "host was started and has not come up");
        scheduler
            .record(ControlCommand::Scale(ScaleCommand::Retire { host }))
            .await;
    }
}

async fn provide(
    scheduler: Arguments,
    provider: Arc<dyn HostProvider>,
    host: NodeName,
    record: ScaledHost,
    within: Duration,
) {
    let ScaledHost { mesh, phase } = record;
    let retires = phase == HostPhase::Retiring;
    let call = if retires {
        provider.stop(&host, mesh)
    } else {
        provider.start(&host, mesh)
    };
    let provided = timeout(within.saturating_add(GRACE), call).await;
    let mesh = match provided.unwrap_or_else(|late| Err(late.into())) {
        Ok(Provided::Pending) => return,
        Ok(Provided::Done) => None,
        Ok(Provided::At(mesh)) => Some(mesh),
        Err(error) => {
            tracing::error!(%host, ?phase, %error, "provider's command failed");
            return sleep(RETRY).await;
        }
    };
    tracing::info!(%host, ?phase, "provider's command ended");
    let command = match retires {
        true => ScaleCommand::Forget { host },
        false => ScaleCommand::Started { host, mesh },
    };
    if !scheduler.record(ControlCommand::Scale(command)).await {
        sleep(RETRY).await;
    }
}
