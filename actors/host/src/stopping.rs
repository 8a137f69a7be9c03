//! Tells the replicas of a host that it is drained, or that its node is about to end. They decide what follows from that.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use nbos_control::internal::LongCells;
use nbos_control::{ControlHandle, ControlState, Duty, LiveRules};
use nbos_kernel::internal::Departure;
use nbos_kernel::{PlannedStop, ReplicaHandle};
use nbos_mesh::NodeName;
use nbos_protocol::KernelId;
use nbos_protocol::rules::Rules;
use nbos_supervision::SupervisorHandle;

use crate::plan::placed;

/// Replicas are told again and again, because one may start or start again meanwhile.
const DRAIN_EVERY: Duration = Duration::from_secs(1);
const STOP_EVERY: Duration = Duration::from_millis(20);

/// A replica answers at once or is hung.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// The last replies need a moment to reach their gateways and clients.
const LAST_REPLIES: Duration = Duration::from_millis(300);

/// The planned stops of one host. Cheap to clone.
#[derive(Clone)]
pub struct PlannedStops {
    host: NodeName,
    control: ControlHandle,
    replicas: SupervisorHandle,
    rules: LiveRules,
}

impl PlannedStops {
    /// `replicas` supervises the host's replicas.
    pub fn new(host: NodeName, control: ControlHandle, replicas: SupervisorHandle) -> Self {
        Self {
            rules: LiveRules::with_fixed_file(control.watch(), Rules::default()),
            host,
            control,
            replicas,
        }
    }

    /// Takes the witnesses from these rules.
    #[must_use]
    pub fn following(self, rules: LiveRules) -> Self {
        Self { rules, ..self }
    }

    /// Returns when the node can end without cutting a cell, or when the grace time and what follows it are over.
    pub async fn wind_down(&self, grace: Duration) {
        let plan = PlannedStop::of_node(grace);
        let ask = async |replica: ReplicaHandle| replica.may_stop(plan.clone(), ANSWER_WITHIN).await;
        let all_may = async || {
            let state = self.control.view();
            let replicas = placed(&state, &self.host).filter_map(|record| self.replica(record.id));
            join_all(replicas.map(&ask)).await.into_iter().all(|may| may)
        };
        let waiting = async {
            let mut has_waited = false;
            while !all_may().await {
                has_waited = true;
                tokio::time::sleep(STOP_EVERY).await;
            }
            if has_waited {
                tokio::time::sleep(LAST_REPLIES).await;
            }
        };
        if tokio::time::timeout(plan.within(), waiting).await.is_err() {
            tracing::warn!("cells have not ended in time, the node stops all the same");
        }
        let state = self.control.view();
        let replicas = placed(&state, &self.host).filter_map(|record| self.replica(record.id));
        join_all(replicas.map(async |replica| replica.exit(Departure::HostLeaves).await)).await;
    }

    /// Follows drains, pauses and the list of witnesses for as long as the node runs. A host that scaling has added is emptied without cutting a cell, because scaling
    /// drains it whenever it is not needed.
    pub async fn follow_drains(self, grace: Duration) {
        let mut rules = self.rules.clone();
        // An earlier run of this loop may have told any replica of a drain that is over.
        let mut told: BTreeSet<_> = placed(&self.control.view(), &self.host)
            .map(|record| record.id)
            .collect();
        loop {
            let (state, witnesses) = (self.control.view(), rules.get().witnesses);
            let is_drained = |host: &NodeName| state.hosts.get(host).is_some_and(|it| it.duty == Duty::Draining);
            let before = std::mem::take(&mut told);
            let serves = |host: &NodeName| !is_drained(host) && !state.is_paused(host) && !witnesses.contains(host);
            // A removal waits for running cells, however long they take.
            let waits = state.is_leaving(&self.host) || LongCells::on(&self.host, &state) == LongCells::Awaited;
            let is_leaving = is_drained(&self.host) && waits;
            let is_cut = is_drained(&self.host) && !is_leaving && !state.scaled.hosts.contains_key(&self.host);
            let is_witness = witnesses.contains(&self.host);
            if is_cut || is_leaving || is_witness || state.is_paused(&self.host) {
                for record in placed(&state, &self.host) {
                    let hosts = record.placements().map(|placement| placement.host.clone());
                    let successors = hosts.filter(serves).collect();
                    let plan = match (is_cut, is_witness) {
                        (true, _) => PlannedStop::drain(grace, successors),
                        (false, true) => PlannedStop::witness(successors),
                        (false, false) => PlannedStop::pause(successors),
                    };
                    self.tell(record.id, Some(plan));
                    told.insert(record.id);
                }
            }
            before.difference(&told).for_each(|kernel| self.tell(*kernel, None));
            if !told.is_empty() {
                // The replicas must hear of a drain's end at once, or they take the next drain for the one that they have obeyed.
                let duty =
                    |it: &ControlState| (it.hosts.get(&self.host).map(|host| host.duty), it.is_paused(&self.host));
                let mut states = self.control.watch();
                tokio::select! {
                    true = async { states.wait_for(|next| duty(next) != duty(&state)).await.is_ok() } => {}
                    () = tokio::time::sleep(DRAIN_EVERY) => {}
                }
            } else {
                rules.changed().await;
            }
        }
    }

    fn tell(&self, kernel: KernelId, plan: Option<PlannedStop>) {
        self.replica(kernel).inspect(|replica| replica.plan_stop(plan));
    }

    /// None for a replica that hibernates: it has nothing to stop.
    fn replica(&self, kernel: KernelId) -> Option<ReplicaHandle> {
        self.replicas.child(&kernel.to_string()).map(ReplicaHandle::from)
    }
}
