//! The loop that has the policy's orders carried out, on the control group's leader.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use nbos_control::internal::ControlCommand;
use nbos_control::{Duty, KernelRecord, Outcome, ScaleCommand};
use nbos_mesh::NodeName;
use nbos_policy::Why;
use nbos_policy::internal::Budget;
use nbos_protocol::history::{Variable, VariablesQuery};
use nbos_protocol::internal::{KernelReply, KernelRequest};
use nbos_protocol::{KernelId, ReplicaInfo};
use nbos_supervision::SpawnTask as _;
use parking_lot::Mutex;
use ractor::ActorCell;

use super::orders::Order;
use crate::actor::{Arguments, homes};
use crate::choice::When;
use crate::growth::Growth;
use crate::mover::{self, HANDOVER_WITHIN, INFO_WITHIN};
use crate::scaling::Provisioning;

/// Between two looks, when nothing changes meanwhile.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// What the policy has learned is written down this often at most.
const LEARN_EVERY: Duration = Duration::from_secs(60);

/// Changes that come in a row are looked at together.
const PAUSE: Duration = Duration::from_millis(10);

/// Runs on every control node as long as its scheduler, `actor`, does.
pub(crate) async fn dispatch(scheduler: Arguments, actor: ActorCell) {
    let mut view = scheduler.view.clone();
    let provider = scheduler.planner.provider(&scheduler.mesh);
    let mut provisioning = Provisioning::default();
    let mut growth = Growth::default();
    let (mut learned_at, mut written_at) = (Instant::now(), Instant::now());
    loop {
        tokio::select! {
            () = tokio::time::sleep(nbos_supervision::until_next(LOOK_EVERY)) => {}
            () = scheduler.planner.0.wake.notified() => {}
            // A closed channel ends with the node.
            _ = view.changed() => tokio::time::sleep(PAUSE).await,
        }
        let state = view.borrow_and_update().clone();
        let orders = scheduler.planner.look(&scheduler, &state);
        if !scheduler.leads() {
            // The leader's policy orders the same; this one must not take its own moves for under way.
            scheduler.planner.drop_moves(&orders);
            provisioning = Provisioning::default();
            continue;
        }
        for order in orders {
            carry_out(&scheduler, &actor, order).await;
        }
        growth.look(&scheduler).await;
        if learned_at.elapsed() >= LEARN_EVERY {
            learned_at = Instant::now();
            let learned = scheduler
                .planner
                .learned()
                .filter(|learned| learned.is_news(state.learned.as_ref(), written_at.elapsed()));
            if let Some(learned) = learned {
                written_at = learned_at;
                scheduler.record(ControlCommand::Learn(learned)).await;
            }
        }
        if let Some(provider) = &provider {
            let within = Duration::from_secs(scheduler.planner.0.options.hosts.within);
            provisioning.look(&scheduler, &actor, provider, within);
        }
        provisioning.report(&scheduler).await;
    }
}

async fn carry_out(scheduler: &Arguments, actor: &ActorCell, order: Order) {
    tracing::info!(?order, "the policy orders");
    let hosts = &scheduler.planner.0.options.hosts;
    let set_duty = |host, duty| ControlCommand::SetDuty { host, duty };
    let command = match order {
        Order::Move { kernel, from, to, why } => {
            actor.spawn_task(move_replica(scheduler.clone(), kernel, (from, to), why));
            return;
        }
        Order::Seat { kernel, host } => {
            actor.spawn_task(hand_over(scheduler.clone(), kernel, host));
            return;
        }
        Order::AddHosts(count) => ControlCommand::Scale(ScaleCommand::Order {
            count,
            max: scheduler.planner.most_ordered(),
            first: hosts.mesh,
        }),
        Order::KeepHost(host) => set_duty(host, Duty::Serving),
        Order::DrainHost(host) => {
            actor.spawn_task(dismiss(scheduler.clone(), host));
            return;
        }
        Order::RemoveHost(host) => ControlCommand::Scale(ScaleCommand::Retire { host }),
    };
    scheduler.record(command).await;
}

/// Beside the loop: the replicas are asked who runs the cells, and what they hold that cannot move.
async fn move_replica(scheduler: Arguments, kernel: KernelId, (from, to): (NodeName, NodeName), why: Why) {
    let steered = scheduler.seen(&scheduler.state(), |cluster| {
        cluster.steer(cluster.state.kernels.get(&kernel)?, &from, to, why)
    });
    let Some(to) = steered else {
        return scheduler.planner.failed(&kernel);
    };
    if why == Why::Foresight && !can_afford(&scheduler, &scheduler.planner.0.move_budget, kernel, &from).await {
        tracing::info!(%kernel, "move ahead of need skipped: beyond the budget, or of unknown size");
        return scheduler.planner.failed(&kernel);
    }
    // For a cell that waits, whichever replica can go best: only the replicas know what they hold.
    let (from, when) = match why {
        Why::Room => (None, When::Now),
        Why::Repair | Why::Foresight | Why::Drain => (Some(from), When::Ever),
    };
    match scheduler.begin_move(kernel, (from, Some(to)), when, why.into()).await {
        Ok(Outcome::Done | Outcome::Kernel(_)) => {}
        refused => {
            tracing::debug!(%kernel, ?why, ?refused, "replica not moved");
            scheduler.planner.failed(&kernel);
        }
    }
}

/// Takes a session's bytes from the budget. A session whose replica does not tell its size stays where it is.
async fn can_afford(scheduler: &Arguments, budget: &Mutex<Budget>, kernel: KernelId, host: &NodeName) -> bool {
    if !scheduler.planner.0.is_own {
        return true;
    }
    let request = KernelRequest::Variables(VariablesQuery::default());
    let mut reply = mover::ask(scheduler, kernel, host, &request, INFO_WITHIN).await;
    if let Some(KernelReply::Redirect { executor }) = reply {
        reply = mover::ask(scheduler, kernel, &executor, &request, INFO_WITHIN).await;
    }
    let Some(KernelReply::Variables(variables)) = reply else {
        return false;
    };
    let (now, hosts) = (scheduler.planner.now(), scheduler.state().hosts.len());
    budget.lock().spend(now, hosts, stored_bytes(&variables))
}

/// Each variable of a group names the size of the whole group.
fn stored_bytes(variables: &[Variable]) -> u64 {
    let groups = variables
        .iter()
        .map(|it| (it.group.as_ref().unwrap_or(&it.name), it.bytes));
    BTreeMap::from_iter(groups).into_values().fold(0, u64::saturating_add)
}

/// Empties a host that is not needed, unless a session has something there that cannot leave it. The policy orders another one, or this one
/// again, a while later.
async fn dismiss(scheduler: Arguments, host: NodeName) {
    let state = scheduler.state();
    let is_there = |record: &&KernelRecord| record.placements().any(|placement| placement.host == host);
    let kernels = state.kernels.values().filter(is_there).map(|record| record.id);
    let asked = kernels.map(|kernel| mover::info(&scheduler, kernel, &host, INFO_WITHIN));
    let is_home = |info: ReplicaInfo| homes(&info).any(|home| home == host);
    let has_foreign = state
        .foreign
        .iter()
        .filter_map(|kernel| state.kernels.get(kernel))
        .any(|record| is_there(&record));
    if has_foreign || join_all(asked).await.into_iter().flatten().any(is_home) {
        tracing::info!(%host, "host stays: a session has something there that cannot move");
        return;
    }
    let duty = Duty::Draining;
    scheduler.record(ControlCommand::SetDuty { host, duty }).await;
}

/// An executor that runs a cell, has something at work beside its cells, or cannot give up its role, keeps it: the next cell runs where it is.
async fn hand_over(scheduler: Arguments, kernel: KernelId, host: NodeName) {
    if !can_afford(&scheduler, &scheduler.planner.0.seat_budget, kernel, &host).await {
        return;
    }
    let asked = mover::ask(&scheduler, kernel, &host, &KernelRequest::Seat, HANDOVER_WITHIN).await;
    if let Some(KernelReply::Refused(refusal)) = asked {
        tracing::debug!(%kernel, %host, %refusal, "executor's role stays");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_that_are_stored_together_count_once() {
        let variables = [
            ("data", None, 5),
            ("model", Some("model"), 100),
            ("optimizer", Some("model"), 100),
        ]
        .map(|(name, group, bytes)| {
            let mut variable = Variable::default();
            (variable.name, variable.group, variable.bytes) = (name.to_owned(), group.map(str::to_owned), bytes);
            variable
        });
        assert_eq!(stored_bytes(&variables), 105);
    }
}
