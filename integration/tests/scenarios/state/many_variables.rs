//! A session whose small variables together are larger than a message between nodes. `NBOS_VARIABLES` sets their number.

use std::time::Instant;

use nbos_integration::{Cluster, Kernel, LONG, Shape, eventually};
use serde_json::json;

/// Just above 64 MiB.
const VARIABLES: usize = 1_200;
/// The variables of one cell stay in its log entry while they are less than half a MiB.
const EACH_CELL: usize = 8;

const COUNT: &str = "sum(zlib.crc32(globals()[f'v{n}']) == check for n, check in enumerate(checks))";

/// The largest peak of a node's memory, in MiB.
fn peak_mib(cluster: &Cluster) -> usize {
    let peak = |pid: u32| {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
        line.split_whitespace().next()?.parse::<usize>().ok()
    };
    cluster
        .nodes()
        .filter_map(|node| peak(node.pid()))
        .max()
        .unwrap_or_default()
        >> 10
}

#[tokio::test]
async fn heavy_many_variables_sleep_wake_restart_and_move() {
    let asked = std::env::var("NBOS_VARIABLES").ok();
    let variables = asked
        .map_or(VARIABLES, |number| number.parse().expect("a number"))
        .next_multiple_of(EACH_CELL);
    let patience = LONG * u32::try_from(variables.div_ceil(VARIABLES)).expect("a small number");
    let mib = (variables * 60) >> 10;
    let mut cluster = Cluster::shaped(Shape {
        nodes: 4,
        extra: "[idle]\nsleep_after = 3\n".to_owned(),
        ..Shape::default()
    })
    .await;
    let mut began = Instant::now();
    let mut done = |cluster: &Cluster, what: &str| {
        let peak = peak_mib(cluster);
        println!(
            "{variables} variables, {mib} MiB: {what} in {:.1?}, a node had {peak} MiB at most",
            began.elapsed()
        );
        assert!(peak < 300 + 8 * mib, "a node took {peak} MiB");
        began = Instant::now();
    };
    let has_all = async |kernel: &Kernel| assert_eq!(kernel.visit().await.value(COUNT).await, json!(variables));

    let kernel = cluster.kernel().await;
    let mut cells = kernel.visit().await;
    cells.ok("import os, zlib; checks = []").await;
    for first in (0..variables).step_by(EACH_CELL) {
        let line = |n| format!("v{n} = os.urandom(60 << 10); checks.append(zlib.crc32(v{n}))\n");
        cells
            .ok(&(first..first + EACH_CELL).map(line).collect::<String>())
            .await;
    }
    drop(cells);
    done(&cluster, "made");

    cluster.hibernating(3, patience).await;
    let host = &kernel.record().await.replicas[0].host;
    let snapshots = std::fs::read_dir(cluster.node_dir(host).join("consensus/snapshots")).expect("snapshots");
    let largest = snapshots
        .flatten()
        .filter_map(|file| Some(file.metadata().ok()?.len()))
        .max();
    // Snapshots follow each other at growing distances, so a larger session has its newest variables in the log alone.
    let least = mib.min((VARIABLES * 60) >> 10);
    assert!(
        largest >= Some((least as u64) << 20),
        "the variables are not in the snapshot: {largest:?}"
    );
    done(&cluster, "asleep");
    has_all(&kernel).await;
    done(&cluster, "woken");

    cluster.stop().await;
    cluster.up().await;
    has_all(&kernel).await;
    done(&cluster, "restarted");

    let before = kernel.record().await;
    let hosts: Vec<&str> = before.replicas.iter().map(|replica| replica.host.as_str()).collect();
    let target = cluster.other_than(&hosts).name().to_owned();
    let moved = cluster
        .client()
        .migrate(&kernel.id, Some(hosts[0]), Some(&target))
        .await;
    moved.expect("the replica moves");
    eventually("the new replica takes over", patience, async || {
        cluster.client().handover(&kernel.id, Some(&target)).await.ok()
    })
    .await;
    has_all(&kernel).await;
    assert_eq!(kernel.executor().await, target);
    done(&cluster, "moved");
}
