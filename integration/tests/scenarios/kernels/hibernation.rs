//! Sleeping sessions without clients end their actors too, and whatever needs them brings them back.

use std::fs;

use futures_util::future::join_all;
use nbos_integration::{Cluster, Kernel, LONG, Seed, Shape, holds};
use serde_json::json;

async fn cluster(nodes: usize) -> Cluster {
    Cluster::shaped(Shape {
        nodes,
        extra: "[idle]\nsleep_after = 1\n".to_owned(),
        ..Shape::default()
    })
    .await
}

async fn session(cluster: &Cluster) -> Kernel {
    let started = cluster.client().start_kernel(&Default::default()).await;
    let kernel = Kernel::new(cluster.client(), started.expect("a kernel").id);
    let code = "import os, zlib; runs = []; large = os.urandom(300_000); check = zlib.crc32(large)";
    kernel.visit().await.ok(code).await;
    kernel
}

/// The session has its chunks, and each earlier cell has run once.
async fn goes_on(kernel: &Kernel, run: usize) {
    let code = format!("runs.append({run}) or zlib.crc32(large) == check and runs");
    assert_eq!(kernel.visit().await.value(&code).await, json!(Vec::from_iter(0..=run)));
}

#[tokio::test]
async fn heavy_hibernating_sessions_keep_their_chunks_and_outlive_crashes() {
    let mut cluster = cluster(3).await;
    let (kept, other, deleted) = (
        session(&cluster).await,
        session(&cluster).await,
        session(&cluster).await,
    );
    cluster.hibernating(9, LONG).await;
    let before = kept.record().await;
    assert!(
        before.asleep && before.state == "idle" && before.cells == 1,
        "{before:?}"
    );
    let notes = fs::read_dir(cluster.node_dir("h1").join("asleep"))
        .expect("notes")
        .flatten()
        .map(|note| note.path());
    let summaries = notes.filter(|note| note.extension().is_some() && note.to_string_lossy().contains(&kept.id));
    let summary = summaries.last().expect("its summary");
    let outdated = fs::read(&summary).expect("it is readable");

    deleted.delete().await;
    goes_on(&kept, 0).await;
    cluster.hibernating(6, LONG).await;
    let has_swept = async || {
        cluster
            .nodes()
            .all(|node| cluster.log(node.name()).contains("objects dropped"))
    };
    holds("the deleted session's chunks go", LONG, has_swept).await;

    // A loss of power may bring a deleted file back.
    cluster.kill_9_everything().await;
    fs::write(&summary, &outdated).expect("it is written");
    cluster.up().await;
    cluster.hibernating(6, LONG).await;
    assert_ne!(fs::read(&summary).expect("a summary"), outdated);
    assert_eq!(kept.record().await.cells, 2);
    goes_on(&kept, 1).await;

    let executor = cluster.node(&other.executor().await);
    let _gone = executor.kill_for_good().await;
    goes_on(&other, 0).await;
}

#[tokio::test]
async fn heavy_a_hibernating_session_is_moved_and_makes_up_for_a_lost_disk() {
    let mut cluster = cluster(4).await;
    let kernel = session(&cluster).await;
    cluster.hibernating(3, LONG).await;
    let moved = cluster
        .nbos(&["migrate", &kernel.id, "--from", &kernel.executor().await])
        .await;
    assert_eq!(moved.code, Some(0), "{}", moved.stderr);
    cluster.hibernating(3, LONG).await;

    let host = kernel.record().await.replicas.remove(0).host;
    cluster.kill_9_everything().await;
    fs::remove_dir_all(cluster.node_dir(&host)).expect("its disk is lost");
    cluster.up().await;
    cluster.hibernating(3, LONG).await;
    kernel.handover(Some(&host)).await;
    goes_on(&kernel, 0).await;
}

/// `NBOS_ROUNDS` makes a campaign of it.
#[tokio::test]
async fn heavy_cells_that_come_while_replicas_begin_to_hibernate_run_once() {
    let (cluster, mut seed) = (cluster(3).await, Seed::announced());
    let rounds = std::env::var("NBOS_ROUNDS").map_or(2, |rounds| rounds.parse().expect("a number"));
    let user = async |mut seed: Seed| {
        let kernel = session(&cluster).await;
        for run in 0..rounds {
            seed.moment(2_000..=9_000).await;
            goes_on(&kernel, run).await;
        }
    };
    join_all((0..8).map(|_| user(seed.fork()))).await;
}
