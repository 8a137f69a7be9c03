//! Nodes that lose their disks.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use crate::testing::{Cluster, LONG, leader, name, options, until};
use crate::{GroupId, GroupOptions, Rest};

fn command(n: usize) -> Bytes {
    Bytes::from(format!("command {n}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_lost_its_disk_learns_its_log_again() {
    let mut cluster = Cluster::start(3).await;
    let mut replicas = cluster.group("g", options()).await;
    let id = replicas[0].0.id().clone();
    let mut expected = Vec::new();
    for lost in 0..3_usize {
        // A founder can rule out that it has lost anything only once the logs are old.
        for (group, _) in &replicas {
            group.replica.past.whole().await;
        }
        let node = lost as u64 + 1;
        cluster.kill(node).await;
        std::fs::remove_dir_all(cluster.path(node)).unwrap();
        let working = &replicas[(lost + 1) % 3].0;
        for _ in 0..5 {
            let next = command(expected.len());
            working.propose(next.clone(), LONG).await.unwrap();
            expected.push(next);
        }
        cluster.boot(node).await;
        replicas[lost] = cluster.found(&id, node, options()).await;
        for (group, journal) in &replicas {
            group.linearize(LONG).await.unwrap();
            assert_eq!(
                journal.commands(),
                expected,
                "{} after {node} lost its disk",
                group.replica()
            );
        }
        // The recovered replica counts again: the group works without one of the others.
        let silent = (lost + 2) % 3;
        cluster.net.silence(&name(silent as u64 + 1));
        let next = command(expected.len());
        replicas[lost].0.propose(next.clone(), LONG).await.unwrap();
        expected.push(next);
        cluster.net.heal();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_of_a_group_at_rest_learns_its_log_again() {
    let resting = GroupOptions {
        rest: Rest::After(Duration::from_secs(600)),
        ..options()
    };
    let mut cluster = Cluster::start(3).await;
    let mut replicas = cluster.group("g", resting).await;
    replicas[0].0.propose(command(0), LONG).await.unwrap();
    let leads = leader(&replicas).await;
    let lost = (leads + 1) % 3;
    while !replicas[leads].0.park().await.unwrap() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let node = lost as u64 + 1;
    cluster.kill(node).await;
    std::fs::remove_dir_all(cluster.path(node)).unwrap();
    cluster.boot(node).await;
    let id = replicas[0].0.id().clone();
    replicas[lost] = cluster.found(&id, node, resting).await;
    until(&replicas[lost].0, "learned its log", |status| {
        status.applied == replicas[leads].0.status().applied
    })
    .await;
    assert_eq!(replicas[lost].1.commands(), [command(0)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_founder_on_a_new_node_counts_only_when_all_others_have_answered() {
    let mut cluster = Cluster::start(3).await;
    let id = GroupId::new("g").unwrap();
    let (first, _) = cluster.found(&id, 1, options()).await;
    let second = cluster.found(&id, 2, options()).await;
    first.propose(command(0), LONG).await.unwrap();
    drop(second);
    cluster.kill(2).await;
    let (late, _) = cluster.found(&id, 3, options()).await;
    assert!(first.propose(command(1), Duration::from_secs(1)).await.is_err());
    assert!(first.counts() && !late.counts());

    cluster.boot(2).await;
    let _second = cluster.found(&id, 2, options()).await;
    tokio::time::timeout(LONG, late.replica.past.whole()).await.unwrap();
    late.propose(command(2), LONG).await.unwrap();
    assert!(late.counts());
}

/// A replica that lags and a replica that lost its log are a majority, and neither has the entry that the group acknowledged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_lost_its_disk_does_not_help_to_forget() {
    let mut cluster = Cluster::start(3).await;
    let replicas = cluster.group("g", options()).await;
    let id: GroupId = replicas[0].0.id().clone();
    replicas[0].0.propose(command(0), LONG).await.unwrap();
    for (group, _) in &replicas {
        group.linearize(LONG).await.unwrap();
        group.replica.past.whole().await;
    }
    let keeps = leader(&replicas).await as u64 + 1;
    let (lags, forgets) = (keeps % 3 + 1, (keeps + 1) % 3 + 1);
    let mut replicas: BTreeMap<u64, _> = (1..).zip(replicas).collect();
    replicas.remove(&lags);
    cluster.kill(lags).await;
    replicas[&keeps].0.propose(command(1), LONG).await.unwrap();

    replicas.clear();
    cluster.kill(keeps).await;
    cluster.kill(forgets).await;
    std::fs::remove_dir_all(cluster.path(forgets)).unwrap();
    for node in [lags, forgets] {
        cluster.boot(node).await;
        replicas.insert(node, cluster.found(&id, node, options()).await);
    }
    let alone = replicas[&lags].0.propose(command(2), Duration::from_secs(3)).await;
    assert!(
        alone.is_err(),
        "acknowledged by a majority that has forgotten: {alone:?}"
    );

    cluster.boot(keeps).await;
    replicas.insert(keeps, cluster.found(&id, keeps, options()).await);
    replicas[&forgets].0.propose(command(3), LONG).await.unwrap();
    for (group, journal) in replicas.values() {
        group.linearize(LONG).await.unwrap();
        let commands = journal.commands();
        assert_eq!(commands[..2], [command(0), command(1)], "{}", group.replica());
        assert_eq!(commands.last(), Some(&command(3)));
    }
}
