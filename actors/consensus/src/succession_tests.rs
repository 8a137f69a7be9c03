//! What follows the end of a leader's process.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::testing::{Cluster, LONG, leader, name, options, until};
use crate::{Group, GroupId, GroupOptions, Rest};

async fn commit(group: &Group, command: &'static str) {
    group
        .propose(Bytes::from_static(command.as_bytes()), LONG)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn when_the_leaders_process_has_ended_no_survivor_waits_for_its_lease() {
    let patient = GroupOptions {
        election_min: LONG,
        election_max: 2 * LONG,
        ..options()
    };
    // The survivors learn of the end in either order, or one of them alone.
    for told in [[0, 1].as_slice(), &[1, 0], &[0]] {
        let mut cluster = Cluster::start(3).await;
        let mut replicas = cluster.group("g", patient).await;
        commit(&replicas[1].0, "a").await;
        // The heir has the whole log: else the other survivor has to win, which in the last case still trusts the lease.
        for (group, _) in &replicas {
            group.linearize(LONG).await.unwrap();
        }
        let lost = leader(&replicas).await;
        replicas.remove(lost);
        let lost = lost as u64 + 1;
        cluster.kill(lost).await;
        let survivors: Vec<u64> = (1..=3).filter(|node| *node != lost).collect();
        for survivor in told {
            cluster.groups(survivors[*survivor]).node_ended(&name(lost));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let started = Instant::now();
        commit(&replicas[0].0, "b").await;
        assert!(started.elapsed() < LONG / 2, "{:?}", started.elapsed());
        for (group, journal) in &replicas {
            group.linearize(LONG).await.unwrap();
            assert_eq!(journal.commands(), ["a", "b"]);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_parked_control_group_replaces_a_silent_leader_without_a_command() {
    let cluster = Cluster::start(3).await;
    let options = GroupOptions {
        rest: Rest::After(Duration::from_millis(300)),
        ..options()
    };
    let replicas = cluster.group(GroupId::control().as_str(), options).await;
    for (group, _) in &replicas {
        until(group, "was parked", |status| status.parked).await;
    }
    let at = leader(&replicas).await;
    let (silent, other) = (name(at as u64 + 1), (at + 1) % 3);
    cluster.net.silence(&silent);
    cluster.groups(other as u64 + 1).node_suspected(&silent);
    until(&replicas[other].0, "has another leader", |status| {
        status.leader.as_ref().is_some_and(|(_, on)| *on != silent)
    })
    .await;
}
