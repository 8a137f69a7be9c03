//! A change is settled in parts.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_part_of_a_large_change_does_not_wait_for_the_disks() {
    let net = Arc::default();
    let (a, b) = (host(&net, "a").await, host(&net, "b").await);
    let peers = names(&[&b]);
    for (seed, whole, level) in [(1, 2 << 20, Level::Stored), (2, 500_000, Level::Durable)] {
        // The flusher in the background makes way for awaited chunks.
        b.node.store.awaited.fetch_add(1, Ordering::SeqCst);
        let id = ingest(&a, &noise(seed, 50_000), &peers).await;
        a.node
            .settle_part(&[id], whole, &peers, 1, SOON, None)
            .await
            .expect("settles");
        assert_eq!(a.node.pushes.peer(&peers[0]).held(&id), Some(level));
    }
}
