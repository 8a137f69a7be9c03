//! A cell that is cut stops the cells that were sent with it.

use nbos::client::{Channel, Framing};
use nbos_integration::{Cells, Cluster, Kernel, LONG, Shape, within};
use serde_json::json;

pub(crate) const LONG_CELL: &str = "import time; print('begun', flush=True); time.sleep(90)";
const BEHIND: [&str; 2] = ["done.append('train')", "done.append('publish')"];

/// The executor is on h1, and the client at h2's gateway.
pub(crate) async fn session(cluster: &Cluster, code: &str) -> (Kernel, Cells) {
    let kernel = cluster.kernel().await;
    let mut cells = kernel.open_at(&cluster.client_of("h2"), Framing::V1).await;
    cells.ok(code).await;
    kernel.handover(Some("h1")).await;
    (kernel, cells)
}

#[tokio::test]
async fn a_lost_host_stops_the_waiting_cells_of_every_client() {
    let cluster = Cluster::start().await;
    let (kernel, mut cells) = session(&cluster, "done = []").await;
    cells.send_together(&[LONG_CELL, BEHIND[0], BEHIND[1]]).await;
    cells.until_printed("begun").await;
    let h3 = cluster.client_of("h3");
    let mut other = kernel.open_at(&h3, Framing::V1).await;
    other.send_together(&["done.append('other')"]).await;
    // A gateway keeps the order of one connection only, and this question is answered while the cell runs.
    let info = other
        .connection
        .request(Channel::Shell, "kernel_info_request", json!({}));
    within("the cell has reached h1", LONG, info).await.expect("an answer");
    cluster.node("h1").kill_9();
    assert_eq!(cells.ends(3).await, ["ExecutorLost", "aborted", "aborted"]);
    assert_eq!(other.ends(1).await, ["aborted"]);
    assert_eq!(cells.value("done").await, json!([]));

    // A refusal comes before the gateway has handed over all cells.
    cells
        .send_together(&["time = __import__('time'); time.sleep(0.5)", "%undo x"])
        .await;
    cells.send_together(&[BEHIND[0]; 50]).await;
    assert_eq!(cells.ends(2).await, ["ok", "HistoryError"]);
    assert_eq!(
        cells.value("done").await,
        json!([]),
        "a cell that is sent after the error runs"
    );
}

#[tokio::test]
async fn heavy_a_cut_cell_without_stop_on_error_stops_nothing() {
    let cluster = Cluster::start().await;
    let (_kernel, mut cells) = session(&cluster, "done = []").await;
    cells.send_with(LONG_CELL, json!({"stop_on_error": false})).await;
    cells.send_with("1 / 0", json!({"silent": true})).await;
    cells.send_together(&BEHIND).await;
    cells.until_printed("begun").await;
    cluster.node("h1").kill_9();
    assert_eq!(cells.ends(4).await, ["ExecutorLost", "ZeroDivisionError", "ok", "ok"]);
}

#[tokio::test]
async fn heavy_a_host_that_hangs_or_is_stopped_stops_the_waiting_cells() {
    let cluster = Cluster::shaped(Shape {
        extra: "[cells]\npatience = 0\nstop_grace = 1\n".to_owned(),
        ..Shape::default()
    })
    .await;
    for hangs in [true, false] {
        cluster.whole().await;
        let (kernel, mut cells) = session(&cluster, "done = []").await;
        cells.send_together(&[LONG_CELL, BEHIND[0]]).await;
        cells.until_printed("begun").await;
        let frozen = match hangs {
            true => Some(cluster.node("h1").freeze().await),
            false => None,
        };
        cells.send_together(&[BEHIND[1]]).await;
        if !hangs {
            cluster.node("h1").terminate();
        }
        assert_eq!(cells.ends(3).await[1..], ["aborted", "aborted"]);
        if let Some(frozen) = frozen {
            frozen.wake().await;
            kernel.settled().await;
        }
        assert_eq!(cells.value("done").await, json!([]));
    }
}

#[tokio::test]
async fn heavy_a_cell_that_reaches_the_lost_host_after_the_error_runs() {
    let cluster = Cluster::shaped(Shape {
        extra: "[cells]\npatience = 0\n".to_owned(),
        ..Shape::default()
    })
    .await;
    let (kernel, mut cells) = session(&cluster, "done = []").await;
    // The woken host gets the cell and the news of its successor in either order.
    for _ in 0..6 {
        let mut other = kernel.open_at(&cluster.client_of("h1"), Framing::V1).await;
        other.ok("pass").await;
        cells.send_together(&[LONG_CELL]).await;
        cells.until_printed("begun").await;
        let frozen = cluster.node("h1").freeze().await;
        assert_eq!(cells.ends(1).await, ["ExecutorLost"]);
        other.send_together(&["done.append(1)"]).await;
        frozen.wake().await;
        assert_eq!(other.ends(1).await, ["ok"]);
        kernel.settled().await;
        kernel.handover(Some("h1")).await;
    }
    assert_eq!(cells.value("len(done)").await, json!(6));
}
