//! Equal chunks of several users are stored once, and cost each user the same work.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chunk_is_sent_once_for_each_user_and_stored_once() {
    let net = Arc::default();
    let (a, b) = (host(&net, "a").await, host(&net, "b").await);
    let (bytes, peers) = (noise(1, 2_000_000), names(&[&b]));
    let id = BlobId::of(&bytes);
    for (name, copies) in [("ada", 1), ("ada", 1), ("bob", 2), ("ada", 2), ("bob", 2)] {
        let user = Some(User::named(name));
        // The session may send its chunks only when it settles them.
        a.node.ingest(id, bytes.clone(), &[], user).await.expect("ingests");
        a.node.settle(&[id], &peers, 1, SOON, user).await.expect("settles");
        until("the bytes are counted", || {
            a.node.stats().pushed_bytes == copies * 2_000_000
        })
        .await;
        assert_eq!([&a, &b].map(|host| host.node.store.totals()), [(1, 2_000_000); 2]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_name_of_a_stored_chunk_is_refused_without_its_bytes_like_any_other() {
    let a = host(&Arc::default(), "a").await;
    let stored = ingest(&a, &noise(1, 1_000), &[]).await;
    for user in [None, Some(User::named("eve"))] {
        for id in [stored, BlobId::of(b"not stored")] {
            let taken = a.node.ingest(id, noise(2, 1_000), &[], user).await;
            assert!(matches!(taken, Err(Error::Corrupt(_))), "{taken:?}");
        }
    }
}
