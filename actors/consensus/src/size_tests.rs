//! States that are larger than a message.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use nbos_mesh::codec;
use serde::{Deserialize, Serialize};

use crate::testing::{Cluster, LONG, Port, name, options};
use crate::{GroupId, Parcel, ReplicaId};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_larger_than_a_message_reaches_a_new_member_and_is_written_in_linear_time() {
    const MIB: usize = 70;
    let cluster = Cluster::start(2).await;
    let id = GroupId::new("g").unwrap();
    let voters = std::collections::BTreeMap::from([(ReplicaId(1), name(1))]);
    let journal = crate::testing::Journal::default();
    let machine = Box::new(journal.clone());
    let founded = cluster
        .groups(1)
        .found(id.clone(), ReplicaId(1), &voters, machine, options());
    let first = founded.await.unwrap();
    for n in 0..MIB {
        first.propose(vec![n as u8; 1 << 20].into(), LONG).await.unwrap();
    }
    let written = journal.written.load(Ordering::Relaxed) >> 20;
    assert!(written < 4 * MIB as u64, "{written} MiB of snapshots");

    let raft = first.replica.raft().unwrap();
    let applied = first.status().applied.unwrap().0;
    let deadline = tokio::time::Instant::now() + 3 * LONG;
    while first.replica.machine.stored().is_none_or(|id| id.index < applied) {
        assert!(tokio::time::Instant::now() < deadline, "no snapshot");
        raft.trigger().snapshot().await.unwrap();
        tokio::time::sleep(LONG / 100).await;
    }
    let is_purged =
        |now: &crate::replica::Metrics| now.purged.is_some() && now.snapshot.is_some_and(|id| id.index >= applied);
    first.replica.wait_for(&raft, deadline, is_purged).await.unwrap();

    let (second, learned) = cluster.run(&id, 2, options()).await;
    let learners = [(ReplicaId(2), name(2))].into();
    let shape = crate::Shape {
        voters,
        learners,
        newcomers: crate::Newcomers::CaughtUp,
    };
    first.reshape(shape, 3 * LONG).await.unwrap();
    second.linearize(LONG).await.unwrap();
    assert!(learned.commands() == journal.commands());
}

#[derive(Debug, Serialize, Deserialize)]
enum Answer {
    State(Bytes),
    Large(Option<Parcel>),
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_of_any_size_reaches_a_node_without_a_replica() {
    let cluster = Cluster::start(3).await;
    let replicas = cluster.group("g", options()).await;
    let port = Port {
        net: cluster.net.clone(),
        me: name(4),
    };
    for size in [0, 5 << 20, 65 << 20] {
        let state = Bytes::from([1, 2, 3, 4, 5].repeat(size / 5));
        let packed = replicas[0].0.pack(&Answer::State(state.clone()), Answer::Large);
        let answer = match codec::decode(&packed).unwrap() {
            Answer::Large(parcel) => parcel.unwrap().fetch_over(&port, &name(1)).await.unwrap(),
            small => small,
        };
        assert!(matches!(answer, Answer::State(found) if found == state), "{size} bytes");
    }
}
