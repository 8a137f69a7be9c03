//! The loop that has the policy's orders carried out, on the control group's leader.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use nbos_mesh::NodeName;
use nbos_policy::Why;
use nbos_protocol::{KernelId, ReplicaReply, ReplicaRequest};

use super::orders::Order;
use crate::actor::{Arguments, homes};
use crate::choice::When;
use crate::mover;
use crate::protocol::Reply;
use crate::scaled::ScaleCommand;
use crate::scaling::{Commands, propose};
use crate::state::{Command, Duty, KernelRecord, Outcome};

/// Between two looks, when nothing changes meanwhile.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// What the policy has learned is written down this often at most.
const LEARN_EVERY: Duration = Duration::from_secs(60);

/// Changes that come in a row are looked at together.
const PAUSE: Duration = Duration::from_millis(10);

/// A replica answers from memory.
const INFO_WITHIN: Duration = Duration::from_millis(500);

/// Above what a hand-over may take at the replica.
const HANDOVER_WITHIN: Duration = Duration::from_secs(35);

/// Runs on every control node until it is aborted.
pub(crate) async fn keep(around: Arguments) {
    let mut view = around.view.clone();
    let mut commands = None;
    let (mut learned_at, mut written_at) = (Instant::now(), Instant::now());
    loop {
        tokio::select! {
            () = tokio::time::sleep(nbos_supervision::until_next(LOOK_EVERY)) => {}
            () = around.planner.0.wake.notified() => {}
            // A closed channel ends with the node.
            _ = view.changed() => tokio::time::sleep(PAUSE).await,
        }
        let state = view.borrow_and_update().clone();
        let orders = around.planner.look(&around.sight(&state, &around.loads.newest()));
        if !around.leads() {
            // The leader's policy orders the same; this one must not take its own moves for under way.
            around.planner.drop_moves(&orders);
            commands = None;
            continue;
        }
        for order in orders {
            carry_out(&around, order).await;
        }
        if learned_at.elapsed() >= LEARN_EVERY {
            learned_at = Instant::now();
            let learned = around
                .planner
                .learned()
                .filter(|learned| learned.is_news(state.learned.as_ref(), written_at.elapsed()));
            if let Some(learned) = learned {
                written_at = learned_at;
                propose(&around, Command::Learn(learned)).await;
            }
        }
        let hosts = &around.planner.0.options.hosts;
        commands
            .get_or_insert_with(Commands::default)
            .look(&around, hosts)
            .await;
    }
}

async fn carry_out(around: &Arguments, order: Order) {
    tracing::info!(?order, "the policy orders");
    let hosts = &around.planner.0.options.hosts;
    let set_duty = |host, duty| Command::SetDuty { host, duty };
    let command = match order {
        Order::Move { kernel, from, to, why } => {
            tokio::spawn(move_replica(around.clone(), kernel, (from, to), why));
            return;
        }
        Order::Seat { kernel, host } => {
            tokio::spawn(hand_over(around.clone(), kernel, host));
            return;
        }
        Order::AddHosts(count) => Command::Scale(ScaleCommand::Order {
            count,
            max: around.planner.most_ordered(),
            first: hosts.mesh,
        }),
        Order::KeepHost(host) => set_duty(host, Duty::Serving),
        Order::DrainHost(host) => {
            tokio::spawn(dismiss(around.clone(), host));
            return;
        }
        Order::RemoveHost(host) => Command::Scale(ScaleCommand::Retire { host }),
    };
    propose(around, command).await;
}

/// Beside the loop: the replicas are asked who runs the cells, and what they hold that cannot move.
async fn move_replica(around: Arguments, kernel: KernelId, (from, to): (NodeName, NodeName), why: Why) {
    // For a cell that waits, whichever replica can go best: only the replicas know what they hold.
    let (from, when) = match why {
        Why::Room => (None, When::Now),
        Why::Repair | Why::Foresight | Why::Drain => (Some(from), When::Ever),
    };
    match around.begin_move(kernel, (from, Some(to)), when, why.into()).await {
        Reply::Outcome(Outcome::Done | Outcome::Kernel(_)) => {}
        refused => {
            tracing::debug!(%kernel, ?why, ?refused, "replica not moved");
            around.planner.failed(&kernel);
        }
    }
}

/// Empties a host that is not needed, unless a session has something there that cannot leave it. The policy orders another one, or this one
/// again, a while later.
async fn dismiss(around: Arguments, host: NodeName) {
    let state = around.view.borrow().clone();
    let is_there = |record: &&KernelRecord| record.placements().any(|placement| placement.host == host);
    let kernels = state.kernels.values().filter(is_there).map(|record| record.id);
    let asked = kernels.map(|kernel| mover::ask(&around, kernel, &host, &ReplicaRequest::Info, INFO_WITHIN));
    let is_home = |reply: Option<ReplicaReply>| match reply {
        Some(ReplicaReply::Info(info)) => homes(&info).any(|home| home == host),
        _ => false,
    };
    let has_foreign = state
        .foreign
        .iter()
        .filter_map(|kernel| state.kernels.get(kernel))
        .any(|record| is_there(&record));
    if has_foreign || join_all(asked).await.into_iter().any(is_home) {
        tracing::info!(%host, "host stays: a session has something there that cannot move");
        return;
    }
    let duty = Duty::Draining;
    propose(&around, Command::SetDuty { host, duty }).await;
}

/// An executor that runs a cell, has something at work beside its cells, or cannot give up its role, keeps it: the next cell runs where it is.
async fn hand_over(around: Arguments, kernel: KernelId, host: NodeName) {
    let asked = mover::ask(&around, kernel, &host, &ReplicaRequest::Seat, HANDOVER_WITHIN).await;
    if let Some(ReplicaReply::Refused(refusal)) = asked {
        tracing::debug!(%kernel, %host, %refusal, "executor's role stays");
    }
}
