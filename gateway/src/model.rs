//! Kernels as Jupyter's clients and the admin API see them. Pure.

use std::collections::BTreeMap;

use nbos_control::{Duty, KernelRecord, Move, RemainingReplica};
use nbos_protocol::time::iso8601;
use nbos_protocol::{Awaited, ExecutionState, KernelId, NodeName, Pinned, ReplicaInfo, Role, Work, WorkItem, admin};
use serde_json::{Value, json};

/// Jupyter's kernel model. Clients ignore keys they do not know.
pub(crate) fn kernel(record: &KernelRecord, infos: &[ReplicaInfo]) -> Value {
    let leading = leading(infos);
    let activity = infos
        .iter()
        .map(|info| info.last_activity_us)
        .fold(record.created_us, u64::max);
    json!({
        "id": record.id.to_string(),
        "name": record.spec.kernelspec(),
        "last_activity": iso8601(activity),
        "execution_state": state(leading).name(),
        "connections": leading.map_or(0, |info| info.connections),
        "executor": leading.and_then(|info| info.executor.as_ref()),
    })
}

/// The admin API's kernel record.
pub(crate) fn kernel_record(
    record: &KernelRecord,
    notebook: Option<admin::Notebook>,
    infos: &[ReplicaInfo],
) -> admin::Kernel {
    let leading = leading(infos);
    let replicas = record.placements().map(|placement| {
        let info = infos
            .iter()
            .find(|info| info.host == placement.host && info.replica == placement.replica);
        // A replica that does not answer is as good as one that has yet to join.
        admin::Replica {
            host: placement.host.to_string(),
            replica_id: placement.replica.into(),
            role: info.map_or(Role::Joining, |info| info.role).name().to_owned(),
            pid: info.and_then(|info| info.pid),
            applied: info.map(|info| info.applied.0),
            lacks: info.map(|info| info.lacks),
        }
    });
    let pinned = leading.map(|info| info.pinned.as_slice()).unwrap_or_default();
    admin::Kernel {
        id: record.id.to_string(),
        notebook,
        owner: record.spec.owner().to_owned(),
        asleep: infos.iter().any(|info| info.asleep) && infos.iter().all(|info| info.pid.is_none()),
        state: state(leading).name().to_owned(),
        executor: leading.and_then(|info| info.executor.as_ref()).map(NodeName::to_string),
        epoch: leading.map_or(0, |info| info.epoch.0),
        cells: infos.iter().map(|info| info.cells.0).max().unwrap_or_default(),
        execution_count: leading.map_or(0, |info| info.execution_count),
        replicas: replicas.collect(),
        pinned: pinned.iter().map(pinned_variable).collect(),
        work: leading.and_then(|info| info.work.as_ref()).map_or_else(Vec::new, work),
        moves: record.moving.iter().map(moving).collect(),
        replicating: leading
            .and_then(|info| info.replicating)
            .map(|change| admin::Replicating {
                done: change.done,
                total: change.total,
            }),
        resources: admin::Resources {
            gpus: record.spec.gpus,
            leased: leading.map_or(0, |info| info.gpus),
            awaited: leading.and_then(|info| info.awaited.as_ref()).map(awaited),
        },
    }
}

fn pinned_variable(pinned: &Pinned) -> admin::PinnedVariable {
    admin::PinnedVariable {
        name: pinned.name.clone(),
        type_name: pinned.type_name.clone(),
        why: pinned.why.clone(),
        home: Some(pinned.home.clone()).filter(|home| !home.is_empty()),
        cell: Some(pinned.cell),
    }
}

fn work(work: &Work) -> Vec<admin::BackgroundWork> {
    let item = |item: &WorkItem| admin::BackgroundWork {
        kind: item.kind.clone(),
        name: item.name.clone(),
        what: item.what.clone(),
        host: work.host.clone(),
        seen: iso8601(work.seen.saturating_mul(1_000_000)),
    };
    work.items.iter().map(item).collect()
}

/// A replica on its way.
pub(crate) fn moving(moving: &Move) -> admin::Move {
    let (from, why) = match moving.is_growth() {
        true => ("", "growth"),
        false => (moving.from.host.as_str(), moving.why.name()),
    };
    admin::Move {
        from: from.to_owned(),
        to: moving.to.host.to_string(),
        replica_id: moving.to.replica,
        phase: moving.phase.name().to_owned(),
        why: why.to_owned(),
        began: iso8601(moving.began_us),
    }
}

/// How far a host has been emptied.
pub(crate) fn drained(host: &str, duty: Duty, left: &BTreeMap<KernelId, RemainingReplica>) -> admin::Drained {
    let status = match duty {
        Duty::Serving => "up",
        Duty::Draining => "draining",
    };
    let left = left.iter().map(|(kernel, left)| {
        let (state, refusal) = match left {
            RemainingReplica::Moving(phase) => (phase.name(), None),
            RemainingReplica::Waits => ("waits", None),
            RemainingReplica::Stays(refusal) => ("stays", Some(refusal)),
        };
        admin::Left {
            kernel: kernel.to_string(),
            state: state.to_owned(),
            code: refusal.map(|refusal| refusal.code.to_string()),
            why: refusal.map(|refusal| refusal.message.clone()),
        }
    });
    admin::Drained {
        name: host.to_owned(),
        status: status.to_owned(),
        left: left.collect(),
    }
}

/// What a cell waits for, and where it is nearest to the front of a line.
fn awaited(awaited: &Awaited) -> admin::Awaited {
    let nearest = awaited.nearest.as_ref();
    admin::Awaited {
        gpus: awaited.gpus,
        since: iso8601(awaited.since_us),
        host: nearest.map(|(host, _)| host.to_string()),
        position: nearest.map(|(_, place)| place.position),
        waiting: nearest.map(|(_, place)| place.waiting),
        reason: nearest.map(|(_, place)| place.reason.clone()),
    }
}

/// The replica to believe: the newest epoch, in it the executor, before the first cell the one whose Python is up; ties by
/// order of preference, which is that of replica ids.
fn leading(infos: &[ReplicaInfo]) -> Option<&ReplicaInfo> {
    infos.iter().max_by_key(|info| {
        (
            info.epoch,
            info.role == Role::Executor,
            info.pid.is_some(),
            std::cmp::Reverse(info.replica),
        )
    })
}

fn state(leading: Option<&ReplicaInfo>) -> ExecutionState {
    leading.map_or(ExecutionState::Starting, |info| info.state)
}

#[cfg(test)]
mod tests {
    use nbos_control::Placement;
    use nbos_protocol::{CellSeq, Epoch, KernelSpec};

    use super::*;

    fn record() -> KernelRecord {
        let placement = |replica, host: &str| Placement {
            replica,
            host: NodeName::from(host),
        };
        let replicas = vec![placement(1, "a"), placement(2, "b"), placement(3, "c")];
        KernelRecord {
            id: KernelId::random(),
            spec: KernelSpec {
                name: "python3".to_owned(),
                ..KernelSpec::default()
            },
            founders: replicas.clone(),
            replicas,
            created_us: 1_000_000,
            moving: None,
            undone: None,
        }
    }

    fn info(record: &KernelRecord, index: usize, epoch: u64, role: Role) -> ReplicaInfo {
        ReplicaInfo {
            kernel: record.id,
            host: record.replicas[index].host.clone(),
            replica: record.replicas[index].replica,
            role,
            pid: Some(42),
            applied: CellSeq(epoch),
            cells: CellSeq(epoch),
            epoch: Epoch(epoch),
            executor: Some(NodeName::from("b")),
            state: ExecutionState::Idle,
            last_activity_us: 2_000_000,
            connections: 2,
            execution_count: 5,
            pinned: Vec::new(),
            work: None,
            gpus: 1,
            awaited: None,
            replicating: None,
            idle_since_us: None,
            asleep: false,
            retired: false,
            log: 0,
            lacks: 0,
        }
    }

    #[test]
    fn a_kernel_nobody_answers_for_is_starting() {
        let record = record();
        let model = kernel(&record, &[]);
        assert_eq!(model["execution_state"], "starting");
        assert_eq!(model["last_activity"], "1970-01-01T00:00:01.000000Z");
        assert_eq!(model["connections"], 0);
        assert_eq!(kernel_record(&record, None, &[]).executor, None);
    }

    #[test]
    fn the_newest_epoch_is_believed_and_a_silent_replica_counts_as_joining() {
        let record = record();
        let infos = [info(&record, 0, 3, Role::Executor), info(&record, 1, 4, Role::Executor)];
        let model = kernel_record(&record, None, &infos);
        assert_eq!((model.epoch, model.executor.as_deref()), (4, Some("b")));
        let roles: Vec<&str> = model.replicas.iter().map(|replica| replica.role.as_str()).collect();
        assert_eq!(roles, ["executor", "executor", "joining"]);
        assert_eq!(model.replicas[2].pid, None);
    }
}
