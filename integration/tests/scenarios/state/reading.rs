//! Cells that only read a large object. The shim's `tests/test_reading.py` shows that Python does not walk it; here their aliases go
//! through everything that can happen to a session.

use nbos::client::Framing;
use nbos_integration::{Cells, Cluster, LONG, Shape, holds, stays};
use serde_json::json;

const ROWS: &str = "rows = [{'a': i, 'tags': [i]} for i in range(100_000)]";

async fn assert_first_is(cells: &mut Cells, index: u32, length: u32) {
    let found = cells
        .value(&format!("[first is rows[{index}], tags is first['tags'], len(rows)]"))
        .await;
    assert_eq!(found, json!([true, true, length]));
}

#[tokio::test]
async fn heavy_aliases_that_reading_cells_made_survive_a_crash_an_undo_and_a_hand_over() {
    let mut cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    let mut cells = kernel.open(Framing::V1).await;
    cells.ok(ROWS).await;
    cells.ok("first = rows[70_000]; tags = first['tags']").await;
    cluster.kill_9_everything().await;
    cluster.up().await;
    cluster.whole().await;
    let mut cells = kernel.open(Framing::V1).await;
    assert_first_is(&mut cells, 70_000, 100_000).await;

    cells.ok("rows.append({})").await;
    let why = cells.ok("%nbos why").await;
    assert!(
        why.contains("kB sent  first, rows, tags (the cell's code leads to it)"),
        "{why}"
    );
    cells.ok("first = rows[5]; tags = first['tags']").await;
    cells.ok("del rows[:2]").await;
    cells.ok("%undo").await;
    kernel.settled().await;
    kernel.handover(None).await;
    assert_first_is(&mut cells, 5, 100_001).await;
}

#[tokio::test]
async fn heavy_a_session_falls_asleep_with_a_change_that_was_hidden_from_its_reading_cells() {
    let cluster = Cluster::shaped(Shape {
        extra: "[idle]\nsleep_after = 5\n".to_owned(),
        ..Shape::default()
    })
    .await;
    let kernel = cluster.kernel().await;
    let mut cells = kernel.open(Framing::V1).await;
    // The timer's handler finds the list by a text, and runs when the idle kernel trusts its last look.
    let hide = "import signal, sys
hidden = {'sys': sys}
exec('def grow(*_): getattr(sys.modules[\"__main__\"], \"rows\").append({})', hidden)
signal.signal(signal.SIGALRM, hidden.pop('grow')); signal.alarm(2)";
    cells.ok(&format!("{ROWS}\n{hide}")).await;
    cells.ok("first = rows[9]; tags = first['tags']").await;
    holds("the session sleeps", LONG, async || kernel.record().await.asleep).await;
    assert_first_is(&mut cells, 9, 100_001).await;
}

#[tokio::test]
async fn heavy_standbys_leave_many_small_objects_on_their_disks_until_a_cell_needs_them() {
    let cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    let mut cells = kernel.open(Framing::V1).await;
    // The rows take 150 MB in memory, and far less than `defer_above` in their pickles.
    cells.ok(&ROWS.replace("100_000", "400_000")).await;
    cells.ok("first = rows[9]; tags = first['tags']").await;
    let record = kernel.settled().await;
    // A standby loads what it has put off when nothing has happened for a moment, so a wrong load would show within this time.
    stays(
        "only the executor has the rows in memory",
        std::time::Duration::from_secs(3),
        async || {
            for replica in &record.replicas {
                let pages = std::fs::read_to_string(format!("/proc/{}/statm", replica.pid.expect("a process")))
                    .expect("it runs");
                let resident: u64 = pages
                    .split(' ')
                    .nth(1)
                    .and_then(|it| it.parse().ok())
                    .expect("a number");
                assert_eq!(
                    resident * 4096 > 120_000_000,
                    replica.role == "executor",
                    "{replica:?}: {pages}"
                );
            }
            true
        },
    )
    .await;
    kernel.handover(None).await;
    assert_first_is(&mut cells, 9, 400_000).await;
}
