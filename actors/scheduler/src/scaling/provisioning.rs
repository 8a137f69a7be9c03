//! Has a provider start the hosts that are ordered and stop those that retire, on the control group's leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nbos_control::internal::{ControlCommand, set_start_failure};
use nbos_control::{ControlState, HostPhase, ScaleCommand, ScaledHost};
use nbos_mesh::NodeName;
use nbos_protocol::time::now_us;
use nbos_supervision::{ScopedTask, SpawnTask as _};
use parking_lot::Mutex;
use ractor::ActorCell;
use tokio::time::{sleep, timeout};

use super::obstacles::{Obstacle, Obstacles};
use super::provider::{HostProvider, Provided};
use crate::actor::Arguments;

/// A call that failed is made again after this.
const RETRY: Duration = Duration::from_secs(10);

/// A provider that watches the deadline itself gets this time to say what was late.
const GRACE: Duration = Duration::from_secs(1);

/// The provider's calls of one time of leading, by host. They end with it: the next leader makes them again.
#[derive(Default)]
pub(crate) struct Provisioning {
    calls: BTreeMap<NodeName, ScopedTask>,
    /// The hosts whose start has begun, and which have not registered.
    coming: BTreeSet<NodeName>,
    obstacles: Arc<Mutex<Obstacles>>,
}

/// One step of one host's start or stop.
struct Call {
    scheduler: Arguments,
    host: NodeName,
    within: Duration,
    obstacles: Arc<Mutex<Obstacles>>,
}

impl Provisioning {
    pub(crate) fn look(
        &mut self,
        scheduler: &Arguments,
        actor: &ActorCell,
        provider: &Arc<dyn HostProvider>,
        within: Duration,
    ) {
        // This comes first, so that the state has the results of the calls that have ended.
        self.calls.retain(|_, call| !call.is_finished());
        let state = scheduler.state();
        let has_come = |host: &NodeName| state.hosts.contains_key(host);
        if self.coming.iter().any(has_come) {
            *self.obstacles.lock() = Obstacles::default();
        }
        self.coming
            .retain(|host| state.scaled.hosts.contains_key(host) && !has_come(host));
        let may_begin = self.obstacles.lock().allows_start(Instant::now());
        for (host, record) in &state.scaled.hosts {
            let call = || Call {
                scheduler: scheduler.clone(),
                host: host.clone(),
                within,
                obstacles: Arc::clone(&self.obstacles),
            };
            let task = match record.phase {
                _ if self.calls.contains_key(host) => continue,
                HostPhase::Started if provider.has_queue() && !has_come(host) => actor.spawn_task(call().await_start()),
                HostPhase::Started => continue,
                HostPhase::Ordered if !may_begin && !self.coming.contains(host) => continue,
                HostPhase::Ordered | HostPhase::Retiring => {
                    actor.spawn_task(call().provide(Arc::clone(provider), *record))
                }
            };
            self.coming.extend((!has_come(host)).then(|| host.clone()));
            self.calls.insert(host.clone(), ScopedTask::new(task));
        }
    }

    /// Keeps the last obstacle in the control state, for `nbos status` and for waiting cells.
    pub(crate) async fn report(&self, scheduler: &Arguments) {
        let why = self.obstacles.lock().reason(Instant::now());
        if let Some(command) = set_start_failure(&scheduler.state(), why, now_us()) {
            scheduler.record(command).await;
        }
    }
}

impl Call {
    /// Gives up a host that has left its queue and does not register. The policy waits as long as the queue may take.
    async fn await_start(self) {
        let host = &self.host;
        let is_awaited = |state: &ControlState| {
            let phase = state.scaled.hosts.get(host).map(|record| record.phase);
            phase == Some(HostPhase::Started) && !state.hosts.contains_key(host)
        };
        let mut view = self.scheduler.view.clone();
        if timeout(self.within, view.wait_for(|it| !is_awaited(it))).await.is_err() {
            tracing::error!(%host, "host was started and has not come up");
            let why = format!(
                "its node has not joined within {} s of its start",
                self.within.as_secs()
            );
            self.meet(Obstacle::Failed(why)).await;
        }
    }

    async fn provide(self, provider: Arc<dyn HostProvider>, ScaledHost { mesh, phase }: ScaledHost) {
        let (host, retires) = (self.host.clone(), phase == HostPhase::Retiring);
        let call = match retires {
            true => provider.stop(&host, mesh),
            false => provider.start(&host, mesh),
        };
        let provided = timeout(self.within.saturating_add(GRACE), call).await;
        let provided = provided.unwrap_or_else(|late| Err(late.into()));
        if provided.is_ok() && !retires {
            self.obstacles.lock().lift(&host);
        }
        let mesh = match provided {
            Ok(Provided::Pending) => return,
            Ok(Provided::Done) => None,
            Ok(Provided::At(mesh)) => Some(mesh),
            Err(error) => {
                tracing::error!(%host, ?phase, %error, "provider's command failed");
                // Other errors may quote a command line with a secret.
                let hidden =
                    |_| Obstacle::Held("the provider has failed; the leading control node's log says why".into());
                return match retires {
                    true => sleep(RETRY).await,
                    false => self.meet(error.downcast().map_or_else(hidden, |it| *it)).await,
                };
            }
        };
        tracing::info!(%host, ?phase, "provider's command ended");
        match retires {
            true => self.record(ScaleCommand::Forget { host }).await,
            false => self.record(ScaleCommand::Started { host, mesh }).await,
        }
    }

    /// A host that has failed is given up. The policy orders another one only if it still needs one.
    async fn meet(&self, obstacle: Obstacle) {
        let (host, has_failed) = (self.host.clone(), matches!(obstacle, Obstacle::Failed(_)));
        self.obstacles.lock().note(host.clone(), obstacle, Instant::now());
        match has_failed {
            true => self.record(ScaleCommand::Retire { host }).await,
            false => sleep(RETRY).await,
        }
    }

    async fn record(&self, command: ScaleCommand) {
        if !self.scheduler.record(ControlCommand::Scale(command)).await {
            sleep(RETRY).await;
        }
    }
}
