//! A copy is compared with its original before the session leaves its process, and while the kernel rests.

use std::fs;

use nbos::client::Execute;
use nbos_integration::{Cluster, Kernel, LONG, Shape, holds};
use serde_json::json;

/// A copy of `Slow` loads only when the file `open` exists. The destructor keeps nbos from copying `Rounds` without its hook.
const LIBRARY: &str = "\
import os, time
class Rounds:
    def __del__(self): pass
    def __init__(self, value): self.value = value
    def __reduce__(self): return Rounds, (float(round(self.value)),)
class Slow:
    def __reduce__(self): return wait, ()
def wait():
    while not os.path.exists(os.path.dirname(__file__) + '/open'): time.sleep(0.02)
    return Slow()
";

async fn with_library(cluster: &Cluster) -> Kernel {
    let site = cluster.path("site-packages");
    fs::create_dir(&site).expect("a folder");
    fs::write(site.join("shady.py"), LIBRARY).expect("a library");
    let kernel = cluster.kernel().await;
    let code = format!("import sys; sys.path.append({site:?}); import shady");
    kernel.visit().await.ok(&code).await;
    kernel
}

async fn alone(extra: &str) -> Cluster {
    Cluster::shaped(Shape {
        nodes: 1,
        extra: format!("cluster.replicas = 1\n{extra}"),
        ..Shape::default()
    })
    .await
}

async fn pinned(kernel: &Kernel) -> Vec<String> {
    kernel.record().await.pinned.into_iter().map(|it| it.name).collect()
}

#[tokio::test]
async fn a_wrong_copy_stays_behind_in_a_hand_over_and_its_cells_go_back() {
    let cluster = Cluster::start().await;
    let kernel = with_library(&cluster).await;
    let mut cells = kernel.visit().await;
    cells.ok("bad, good = shady.Rounds(1.5), shady.Rounds(2.0)").await;
    let (home, other) = (kernel.executor().await, kernel.handover(None).await);
    assert_eq!(pinned(&kernel).await, ["bad"]);
    let next = cells.run(&Execute::new("n = good.value")).await;
    let notice = format!("variable 'bad' would be wrong on another host, and stays on {home}");
    assert!(format!("{next:?}").contains(&notice), "{next:?}");
    assert_eq!(kernel.executor().await, other);
    assert_eq!(cells.value("bad.value + n").await, json!(3.5));
    assert_eq!(kernel.executor().await, home);

    cells.ok("more = shady.Rounds(4.0)").await;
    assert!(cells.ok("%undo").await.contains("Removed: more"));
    assert_eq!(cells.value("bad.value").await, json!(1.5));
    cluster.node(&home).kill_9();
    let mut notebook = kernel.notebook(cluster.client_of(&other));
    assert_eq!(notebook.value("good.value").await, json!(2.0));
    let lost = format!("{:?}", notebook.run(&Execute::new("bad.value")).await);
    assert!(lost.contains("PinnedError") && lost.contains("NB0905"), "{lost}");
}

#[tokio::test]
async fn heavy_a_single_replica_lists_what_is_not_yet_checked_and_then_tells_of_a_wrong_copy() {
    let cluster = alone("").await;
    let kernel = with_library(&cluster).await;
    let mut cells = kernel.visit().await;
    cells
        .ok("bad, slow, plain = shady.Rounds(1.5), shady.Slow(), [1]")
        .await;
    let line = "Copied, but not yet checked: bad, slow\n";
    assert!(cells.ok("%vars").await.ends_with(line));
    assert!(cluster.nbos(&["kernel", &kernel.id]).await.stdout.ends_with(line));
    fs::write(cluster.path("site-packages/open"), "").expect("a file");
    holds("all is checked", LONG, async || {
        !cluster.nbos(&["kernel", &kernel.id]).await.stdout.contains("not yet")
    })
    .await;
    assert_eq!(pinned(&kernel).await, ["bad"]);
}

#[tokio::test]
async fn heavy_a_session_sleeps_only_when_its_copies_are_right() {
    let cluster = alone("[idle]\nsleep_after = 1\n").await;
    let kernel = with_library(&cluster).await;
    kernel.visit().await.ok("total = shady.Rounds(1.5)").await;
    holds("the variable is pinned", LONG, async || {
        pinned(&kernel).await == ["total"]
    })
    .await;
    kernel.visit().await.ok("total.value *= 2").await;
    holds("the session sleeps", LONG, async || kernel.record().await.asleep).await;
    assert_eq!(kernel.visit().await.value("total.value").await, json!(3.0));
}
