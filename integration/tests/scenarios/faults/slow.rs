//! Slow is not dead: imports that take long, disks that stand still or are full, and the times of the mesh.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use nbos::client::{Execute, Framing};
use nbos_integration::{Cells, Cluster, Kernel, LONG, Shape, Trace, holds, small_disks_work, stays_pending, within};
use serde_json::json;

/// A library whose import on a host does not end while a file with that host's name lies beside it.
const LIBRARY: &str = "
import os, time
from nbos_kernel.objects.pins import BOOK
while os.path.isfile(os.path.join(os.path.dirname(__file__), BOOK.host)):
    time.sleep(0.05)
class Box: pass
class Refuses:
    def __init__(self, owner): self.owner = owner
    def __getstate__(self): raise TypeError('it stays')
";

/// A session on h1 with a pinned object. The processes on the `slow` hosts import its library until the files that come back are removed.
async fn session(cluster: &Cluster, slow: &[&str]) -> (Kernel, Cells, Vec<PathBuf>) {
    let dir = cluster.path("site-packages");
    fs::create_dir(&dir).expect("a directory");
    fs::write(dir.join("slow.py"), LIBRARY).expect("a module");
    let gates: Vec<PathBuf> = slow.iter().map(|host| dir.join(host)).collect();
    gates.iter().for_each(|gate| fs::write(gate, "").expect("a file"));
    let kernel = cluster.kernel().await;
    kernel.handover(Some("h1")).await;
    let mut cells = kernel.open(Framing::V1).await;
    cells.ok(&format!("import sys; sys.path.append({dir:?})")).await;
    cells
        .ok("import slow; log = []; net = slow.Box(); net.log = log; net.forward = slow.Refuses(net)")
        .await;
    cells.ok("def epoch(): net.log.append(1)\nepoch()").await;
    (kernel, cells, gates)
}

fn open(gates: &[PathBuf]) {
    gates
        .iter()
        .for_each(|gate| fs::remove_file(gate).expect("it is there"));
}

/// The nice value and the policy of a process, or of `self`. They are fields 19 and 41 of proc(5).
fn priority_of(process: impl std::fmt::Display) -> [i32; 2] {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).expect("it lives");
    let fields: Vec<&str> = stat.rsplit(") ").next().expect("it has a name").split(' ').collect();
    [19, 41].map(|number| fields[number - 3].parse().expect("a number"))
}

/// The policy is `SCHED_IDLE`.
const GIVES_WAY: [i32; 2] = [10, 5];

#[tokio::test]
async fn heavy_a_standby_gives_way_while_it_imports_until_it_is_needed() {
    let raised = Command::new("nice").args(["-n", "-1", "true"]).output();
    if !raised.is_ok_and(|output| output.stderr.is_empty()) {
        return println!("skipped: a process needs the right to take its priority back");
    }
    let cluster = Cluster::start().await;
    let (kernel, _cells, gates) = session(&cluster, &["h2"]).await;
    let priority_on = async |host: &str| {
        let replicas = kernel.record().await.replicas;
        replicas.iter().find(|it| it.host == host)?.pid.map(priority_of)
    };
    let usual = Some(priority_of("self"));
    holds("h2 gives way", LONG, async || {
        priority_on("h2").await == Some(GIVES_WAY)
    })
    .await;
    holds("h3 has loaded all", LONG, async || priority_on("h3").await == usual).await;
    assert_eq!(priority_on("h1").await, usual);
    let is_needed = async {
        holds("h2 hurries", LONG, async || priority_on("h2").await == usual).await;
        open(&gates);
    };
    tokio::join!(kernel.handover(Some("h2")), is_needed);
}

#[tokio::test]
async fn cells_go_on_while_a_hand_over_waits_for_an_import_and_none_is_undone() {
    let cluster = Cluster::start().await;
    let (kernel, mut cells, gates) = session(&cluster, &["h2"]).await;
    let meanwhile = async {
        cells.ok("epoch()").await;
        kernel.handover(Some("h3")).await;
        kernel.handover(Some("h1")).await;
        cells.ok("epoch()").await;
        assert_eq!(kernel.executor().await, "h1");
        open(&gates);
    };
    let arguments = ["handover", &kernel.id, "--to", "h2"];
    let (ended, ()) = tokio::join!(cluster.nbos(&arguments), meanwhile);
    assert!(
        ended.stdout.contains("runs its cells on h2"),
        "{}{}",
        ended.stdout,
        ended.stderr
    );
    assert_eq!(cells.value("log").await, json!([1, 1, 1]));
    cells.ok("epoch()").await;
    assert_eq!(
        cells.value("[log, net.forward.owner is net]").await,
        json!([[1, 1, 1, 1], true])
    );
}

#[tokio::test]
async fn heavy_a_hand_over_that_is_refused_has_not_happened_and_the_command_waits_on() {
    let cluster = Cluster::start().await;
    let (kernel, mut cells, gates) = session(&cluster, &["h2"]).await;
    let meanwhile = async {
        cells.ok("epoch()").await;
        let refused = cluster.client().handover(&kernel.id, Some("h2")).await;
        let why = refused.expect_err("h2 is not ready").to_string();
        assert!(why.contains("NB0417") && why.contains("has not changed"), "{why}");
        assert_eq!(kernel.executor().await, "h1");
        kernel.handover(Some("h1")).await;
        cells.ok("epoch()").await;
        open(&gates);
    };
    let arguments = ["handover", &kernel.id, "--to", "h2"];
    let (ended, ()) = tokio::join!(cluster.nbos(&arguments), meanwhile);
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert!(ended.stderr.contains("h2 is loading the session"), "{}", ended.stderr);
    assert_eq!(cells.value("log").await, json!([1, 1, 1]));
}

#[tokio::test]
async fn heavy_an_import_beyond_the_first_deadline_gives_a_standby_and_its_cell_is_told() {
    let cluster = Cluster::start().await;
    let (kernel, _, gates) = session(&cluster, &["h2", "h3"]).await;
    let are_killed = async || {
        ["h2", "h3"]
            .iter()
            .all(|host| cluster.log(host).contains("the next one gets more time"))
    };
    holds("the first processes are ended", LONG * 3, are_killed).await;
    let _gone = cluster.node("h1").kill_for_good().await;
    let mut notebook = kernel.notebook(cluster.client_of("h2"));
    let cell = Execute::new("print(log)");
    let mut window = kernel.open_at(&cluster.client_of("h2"), Framing::V1).await;
    let import = async {
        window.until_printed("NB0417").await;
        open(&gates);
    };
    let (outcome, ()) = tokio::join!(notebook.run(&cell), import);
    assert_eq!(outcome.stdout(), "[1]\n");
    assert!(outcome.stderr().contains("NB0417"), "{}", outcome.stderr());
}

/// Runs a script where a node's disks are mounted. A signal to the test does not end it, so it never leaves a disk frozen.
fn beside(cluster: &Cluster, node: &str, script: &str) -> Command {
    let mut command = Command::new("setsid");
    let pid = cluster.node(node).pid().to_string();
    command.args(["--wait", "nsenter", "--mount", "-t", &pid, "sh", "-ec", script]);
    command.arg(cluster.state_dir().join("nodes").join(node).join("objects"));
    command
}

#[tokio::test]
async fn heavy_a_disk_that_stands_still_at_the_end_of_a_cell_delays_its_reply() {
    if !small_disks_work() {
        return;
    }
    let small_disks = vec![("h1".to_owned(), 2_048)];
    let cluster = Cluster::shaped(Shape {
        small_disks,
        ..Shape::default()
    })
    .await;
    // A file system in memory cannot be frozen.
    let mount = r#"truncate -s 1G "$0.disk"; mkfs.ext4 -q -m 0 -O ^has_journal "$0.disk"; mount -n -o loop "$0.disk" "$0"; chmod 700 "$0""#;
    assert!(
        beside(&cluster, "h1", mount).status().expect("sh runs").success(),
        "it needs mkfs.ext4 and a loop device"
    );
    let old = cluster.node("h1").kill_9();
    cluster.node("h1").restarted(old).await;
    cluster.whole().await;
    let kernel = cluster.kernel().await;
    kernel.handover(Some("h1")).await;
    let mut cells = kernel.open(Framing::V1).await;
    cells.ok("import hashlib, os").await;
    let frozen = cluster.path("frozen");
    let freeze = format!(r#"fsfreeze -f "$0"; touch {frozen:?} || true; sleep 20; fsfreeze -u "$0""#);
    let mut freezer = beside(&cluster, "h1", &freeze).spawn().expect("sh runs");
    holds("the disk stands still", LONG, async || frozen.exists()).await;
    let outcome = cells
        .run(&Execute::new(
            "x = os.urandom(1 << 22); print(hashlib.sha1(x).hexdigest())",
        ))
        .await;
    assert!(freezer.wait().expect("it ends").success());
    assert!(outcome.is_ok(), "{:?}", outcome.error());
    assert!(outcome.stderr().contains("NB0809"), "{}", outcome.stderr());
    kernel.handover(Some("h2")).await;
    assert_eq!(cells.ok("print(hashlib.sha1(x).hexdigest())").await, outcome.stdout());
}

#[tokio::test]
async fn heavy_a_move_to_a_full_disk_waits_until_the_chunks_are_there() {
    if !small_disks_work() {
        return;
    }
    let small_disks = vec![("h3".to_owned(), 600), ("h4".to_owned(), 600)];
    let cluster = Cluster::shaped(Shape {
        nodes: 4,
        small_disks,
        ..Shape::default()
    })
    .await;
    let client = cluster.client();
    client.drain("h4").await.expect("it is empty");
    let kernel = cluster.kernel().await;
    client.undo_drain("h4").await.expect("it serves again");
    kernel.handover(Some("h1")).await;
    // The store leaves 256 MiB of each disk to the log.
    ["h3", "h4"].iter().for_each(|host| cluster.leave_room(host, 200));
    let mut notebook = kernel.notebook(cluster.client_of("h3"));
    let digest = "print(hashlib.sha1(x).hexdigest())";
    let before = notebook
        .ok(&format!("import hashlib, os; x = os.urandom(24 << 20); {digest}"))
        .await;
    let moving = client.migrate(&kernel.id, Some("h2"), Some("h4"));
    tokio::pin!(moving);
    stays_pending("the move waits for the chunks", Duration::from_secs(35), &mut moving).await;
    let replicas = kernel.record().await.replicas;
    assert!(
        replicas.iter().any(|it| it.host == "h4" && it.lacks >= Some(6)),
        "{replicas:?}"
    );
    cluster.leave_room("h4", 500);
    within("the move ends", LONG, moving).await.expect("it succeeds");
    let _gone = (cluster.node("h1").kill_for_good().await, cluster.leave_room("h3", 500));
    assert_eq!(notebook.ok(digest).await, before);
}

async fn with_mesh(table: &str) -> (Cluster, Kernel) {
    let extra = format!("[mesh]\n{table}\n");
    let cluster = Cluster::shaped(Shape {
        extra,
        ..Shape::default()
    })
    .await;
    let kernel = cluster.kernel().await;
    kernel.handover(Some("h1")).await;
    kernel.open(Framing::V1).await.ok("log = []").await;
    kernel.settled().await;
    (cluster, kernel)
}

#[tokio::test]
async fn heavy_hasty_settings_of_the_mesh_let_no_two_executors_overlap() {
    let (cluster, kernel) = with_mesh("heartbeat_ms = 50\nsuspect_after_ms = 150\ndown_after_ms = 151").await;
    assert!(cluster.log("h1").contains("times in [mesh] are not safe"));
    let trace = Trace::new(cluster.path("trace"));
    let mut notebook = kernel.notebook(cluster.client_of("h2"));
    let cell = Execute::new(trace.cell(30_000));
    let freeze = async {
        holds("the cell runs", LONG, async || trace.steps() > 10).await;
        cluster.node("h1").freeze().await
    };
    let (outcome, frozen) = tokio::join!(notebook.run(&cell), freeze);
    assert_eq!(outcome.error().expect("it is cut").ename, "ExecutorLost");
    notebook.ok(&trace.cell(200)).await;
    frozen.wake().await;
    assert_eq!(trace.assert_no_overlap(), 2);
}

#[tokio::test]
async fn heavy_patient_settings_of_the_mesh_cut_no_healthy_cell() {
    let (cluster, kernel) = with_mesh("heartbeat_ms = 19000\nsuspect_after_ms = 20000\ndown_after_ms = 20001").await;
    let trace = Trace::new(cluster.path("trace"));
    let mut notebook = kernel.notebook(cluster.client_of("h1"));
    let cell = trace.cell(1_500);
    let stall = async {
        holds("the cell runs", LONG, async || trace.steps() > 10).await;
        cluster.node("h1").stall(Duration::from_secs(3)).await;
    };
    tokio::join!(notebook.ok(&cell), stall);
}
