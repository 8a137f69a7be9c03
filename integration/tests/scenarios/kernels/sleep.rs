//! Idle sessions give up their Python processes and keep everything else.

use nbos::client::Framing;
use nbos_integration::{Cluster, Kernel, LONG, Shape, holds, is_alive};
use serde_json::json;

async fn sleeps(kernel: &Kernel) {
    holds("the session sleeps", LONG, async || kernel.record().await.asleep).await;
}

#[tokio::test]
async fn an_idle_session_sleeps_through_a_restart_and_a_move_and_wakes_whole() {
    let mut cluster = Cluster::shaped(Shape {
        nodes: 4,
        extra: "[idle]\nsleep_after = 2\n".to_owned(),
        ..Shape::default()
    })
    .await;
    let (kernel, pinned) = (cluster.kernel().await, cluster.kernel().await);
    let (mut cells, mut with_a_pin) = (kernel.open(Framing::V1).await, pinned.open(Framing::V1).await);
    with_a_pin.ok("import socket; one, other = socket.socketpair()").await;
    // The cell and then its thread each take longer than a session may be idle.
    let code = "
import os, threading, time
done = alias = []
def work():
    for step in range(40):
        time.sleep(0.1)
    done.append('thread')
time.sleep(3)
threading.Thread(target=work).start()
print(os.getpid())";
    let pid: u32 = cells.ok(code).await.trim().parse().expect("a process id");
    sleeps(&kernel).await;
    holds("its process has ended", LONG, async || !is_alive(pid)).await;
    assert_eq!(kernel.record().await.state, "idle");
    assert_eq!(cells.value("[done, alias is done]").await, json!([["thread"], true]));
    with_a_pin.ok("one.send(b'x'); assert other.recv(1) == b'x'").await;
    pinned.delete().await;

    sleeps(&kernel).await;
    let before = kernel.record().await;
    cluster.kill_9_everything().await;
    cluster.up().await;
    cluster.whole().await;
    holds("its log is read again, without a process", LONG, async || {
        let record = kernel.record().await;
        assert!(
            record.replicas.iter().all(|replica| replica.pid.is_none()),
            "{record:?}"
        );
        record.cells == before.cells && record.asleep
    })
    .await;
    let moved = cluster
        .nbos(&["migrate", &kernel.id, "--from", &before.executor.expect("an executor")])
        .await;
    assert_eq!(moved.code, Some(0), "{}", moved.stderr);
    sleeps(&kernel).await;
    assert_eq!(
        kernel.open(Framing::V1).await.ok("%%gpu 1\nprint(done)").await,
        "['thread']\n"
    );
}

#[tokio::test]
async fn heavy_the_rule_for_deleting_counts_from_the_end_of_the_last_cell() {
    let extra = "[cluster]\nreplicas = 1\n[idle]\ndelete_after = 4\n".to_owned();
    let cluster = Cluster::shaped(Shape {
        nodes: 1,
        extra,
        ..Shape::default()
    })
    .await;
    let mut cells = cluster.kernel().await.open(Framing::V1).await;
    cells.ok("import time; time.sleep(6)").await;
    let ended = std::time::Instant::now();
    holds("the kernel is deleted", LONG, async || {
        cluster.client().kernels().await.is_ok_and(|kernels| kernels.is_empty())
    })
    .await;
    assert!(ended.elapsed().as_secs() >= 2, "it was deleted at the cell's end");
}
