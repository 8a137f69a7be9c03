//! The loops of a node can be started again at any moment.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunks_reach_the_peer_and_the_disk_although_the_loops_are_restarted() {
    let net = Arc::default();
    let (a, b) = (host(&net, "a").await, host(&net, "b").await);
    let (peers, mut ids) = (names(&[&b]), Vec::new());
    for (seed, len) in (0..).zip([1_000, 1 << 20, 2_000, 2 << 20]) {
        ids.push(ingest(&a, &noise(seed, len), &peers).await);
        for name in ["objects-push", "objects-flush"] {
            a.supervisor.restart(name).await.expect("restarts");
        }
    }
    a.node.settle(&ids, &peers, 1, SOON, None).await.expect("settles");
    let last = ingest(&a, &noise(9, 1_000), &[]).await;
    let level = || a.node.store.touch(&last, Instant::now());
    until("the flush in the background", || level() == Some(Level::Durable)).await;
}
