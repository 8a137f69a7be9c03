//! `%nbos durable later`: a reply does not wait for the copy, and a lost host returns the session to its last safe cell.

use nbos::client::{Execute, Framing};
use nbos_integration::{Cells, Cluster, Kernel, LONG, Shape, holds, small_disks_work, stays_pending, within};
use serde_json::json;

/// MiB that the store leaves to the log on every disk, and a little more.
const NEARLY_FULL: u64 = 256 + 8;

/// Each step replaces all of `weights`.
fn step(mib: u32) -> String {
    format!("weights = bytearray(os.urandom({mib} << 20)); steps += 1")
}

async fn session(cluster: &Cluster) -> (Kernel, Cells) {
    let kernel = cluster.kernel().await;
    let mut cells = kernel.open(Framing::V1).await;
    cells.ok("import hashlib, os; steps = 0").await;
    kernel.settled().await;
    (kernel, cells)
}

/// The other hosts have no room, so that no large change becomes safe.
async fn with_full_standbys(extra: &str) -> (Cluster, Kernel, Cells) {
    let cluster = Cluster::shaped(Shape {
        extra: extra.to_owned(),
        small_disks: ["h2", "h3"].map(|host| (host.to_owned(), NEARLY_FULL)).into(),
        ..Shape::default()
    })
    .await;
    let (kernel, cells) = session(&cluster).await;
    kernel.handover(Some("h1")).await;
    (cluster, kernel, cells)
}

#[tokio::test]
async fn replies_come_first_and_a_hand_over_loses_nothing() {
    let cluster = Cluster::start().await;
    let (kernel, mut cells) = session(&cluster).await;
    assert!(cells.ok("%nbos durable").await.starts_with("durable now"));
    assert!(cells.fails("%nbos durable soon").await.evalue.contains("NB0481"));
    assert!(
        cells
            .fails("if True:\n    %nbos durable later")
            .await
            .evalue
            .contains("NB0481")
    );
    assert!(cells.ok("%nbos durable later").await.starts_with("durable later"));

    let first = cells.run(&Execute::new(step(8))).await;
    let count = first.execution_count().expect("a number");
    assert_eq!(first.metadata["nbos"]["safe_cell"], count - 1);
    for code in [&step(8), "alias = weights; del os", "import os", &step(8), "del alias"] {
        cells.ok(code).await;
    }
    let values = "[steps, hashlib.sha256(weights).hexdigest(), 'alias' in dir(), os.sep]";
    let before = cells.value(values).await;
    kernel.handover(None).await;
    assert_eq!(cells.value(values).await, before);
    assert!(cells.ok("%nbos durable").await.starts_with("durable later"));

    cells.ok("%nbos durable now").await;
    let last = cells.run(&Execute::new(step(8))).await;
    assert_eq!(last.metadata["nbos"].get("safe_cell"), None);
}

#[tokio::test]
async fn heavy_a_lost_host_returns_the_session_to_its_last_safe_cell_and_says_so() {
    if !small_disks_work() {
        return;
    }
    let (cluster, kernel, mut cells) = with_full_standbys("[cells]\ndurable = \"later\"\n").await;
    for _ in 0..3 {
        cells.ok(&step(32)).await;
    }
    assert!(cells.ok("%nbos durable").await.contains("The last safe cell is [1]"));
    let _gone = cluster.node("h1").kill_for_good().await;

    let mut cells = kernel.open_at(&cluster.client_of("h2"), Framing::V1).await;
    let error = cells.fails("steps += 100").await.evalue;
    assert!(
        error.starts_with("NB0480") && error.contains("safe cell, [1]. Run cells [2] to [5] again"),
        "{error}"
    );
    assert_eq!(cells.value("[steps, 'weights' in dir()]").await, json!([0, false]));
}

#[tokio::test]
async fn heavy_a_long_cell_outlives_a_copy_that_finds_no_room_and_only_the_newest_version_is_sent() {
    if !small_disks_work() {
        return;
    }
    let (cluster, kernel, mut cells) = with_full_standbys("[kernel]\nstore_within = 6\n").await;
    cells.ok("%nbos durable later").await;
    for _ in 0..5 {
        cells.ok(&step(32)).await;
    }
    let mut long = Box::pin(cells.ok("import time; time.sleep(20); steps += 1"));
    stays_pending(
        "the cell outlasts `store_within` twice",
        std::time::Duration::from_secs(12),
        &mut long,
    )
    .await;
    // Two versions fit, and five do not.
    for host in ["h2", "h3"] {
        cluster.leave_room(host, NEARLY_FULL + 80);
    }
    long.await;
    assert!(cells.ok("%nbos durable now").await.starts_with("durable now"));
    let _gone = cluster.node("h1").kill_for_good().await;
    let mut cells = kernel.open_at(&cluster.client_of("h2"), Framing::V1).await;
    assert_eq!(cells.value("[steps, len(weights) >> 20]").await, json!([6, 32]));
}

#[tokio::test]
async fn heavy_a_wait_for_the_copy_shows_its_progress_in_the_cell() {
    if !small_disks_work() {
        return;
    }
    let (cluster, kernel, mut cells) = with_full_standbys("").await;
    let reports = std::cell::Cell::new(0);
    let make_room = async {
        let waits = async || kernel.record().await.replicating.is_some();
        holds("the end of the cell waits", LONG, waits).await;
        holds("the progress is shown and updated", LONG, async || reports.get() >= 2).await;
        cluster.leave_room("h2", NEARLY_FULL + 80);
    };
    let watch = async {
        let connection = &mut cells.connection;
        let request = Execute::new(step(32)).request(connection.session());
        connection.send(&request).await.expect("it is sent");
        let mut shown = Vec::new();
        loop {
            reports.set(shown.len());
            let message = within("a message", LONG, connection.recv()).await.expect("a message");
            match message.header["msg_type"].as_str() {
                Some("execute_reply") => break shown,
                Some("display_data" | "update_display_data") => shown.push(message.content["data"].clone()),
                _ => {}
            }
        }
    };
    let (shown, ()) = tokio::join!(watch, make_room);
    let first = shown[0]["text/plain"].as_str().expect("a text");
    assert!(first.ends_with("of 33 MB are safe"), "{first}");
    assert!(shown.len() > 2 && shown.last() == Some(&json!({})), "{shown:?}");
}
