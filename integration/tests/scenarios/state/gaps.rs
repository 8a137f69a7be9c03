//! A state says what it lacks: lost cells, stale variables and an unfinished cell. So do its points, forks, exports and backups.

use nbos::client::{Execute, Framing};
use nbos_integration::{Cells, Cluster, Kernel, LONG, Shape, holds, small_disks_work};
use serde_json::json;

use crate::cells::run_all::{LONG_CELL, session};

/// MiB that the store leaves to the log on every disk, and a little more.
const NEARLY_FULL: u64 = 256 + 8;

const STEP: &str = "w = bytearray(os.urandom(24 << 20)); n += 1";

/// The capture of `rows` is interrupted or lacks memory, as `rows[0].fails` says. An idle pass must not make up for it before the test has
/// looked.
const ROWS: &str = "
import signal, socket, traceback
is_idle_pass = lambda: any(frame.filename.endswith('scrub.py') for frame in traceback.extract_stack())
class Row:
    fails = None
    def __init__(self):
        self.socket = socket.socket()  # makes its hooks count
    def __reduce__(self):
        if self.fails == 'memory' or self.fails and is_idle_pass():
            raise MemoryError
        if self.fails:
            signal.raise_signal(signal.SIGINT)
        return Row, ()
rows = [Row(), bytearray(200_000)]";

fn path(cluster: &Cluster, name: &str) -> String {
    cluster.path(name).display().to_string()
}

/// All that a command prints.
async fn says(cluster: &Cluster, arguments: &[&str], code: i32) -> String {
    let ended = cluster.nbos(arguments).await;
    assert_eq!(
        ended.code,
        Some(code),
        "{arguments:?}: {}{}",
        ended.stdout,
        ended.stderr
    );
    ended.stdout + &ended.stderr
}

/// A connection to the kernel that a command makes. The command says this remark.
async fn made(cluster: &Cluster, arguments: &[&str], remark: &str) -> Cells {
    let said = says(cluster, arguments, 0).await;
    assert!(said.contains(remark), "{arguments:?}: {said}");
    let id = said.lines().next().expect("an id").to_owned();
    let kernel = Kernel::new(cluster.client_of("h2"), id);
    kernel.open(Framing::V1).await
}

/// The first cell has the notice, and the second has none. A front end's own request does not use it up.
async fn is_told_once(cells: &mut Cells, notice: &str, check: &str) {
    cells.send_with("1", json!({"silent": true})).await;
    let first = cells.run(&Execute::new(format!("assert {check}"))).await;
    let said = first.stderr();
    assert!(
        first.is_ok() && said.contains("NB0482") && said.contains(notice),
        "{said} {:?}",
        first.error()
    );
    assert_eq!(cells.run(&Execute::new("pass")).await.stderr(), "");
}

/// Deletes the kernel, and brings it back from the backup.
async fn restored(cluster: &Cluster, kernel: &Kernel) -> Cells {
    kernel.delete().await;
    says(
        cluster,
        &["restore", &path(cluster, "backups"), "--kernel", &kernel.id],
        0,
    )
    .await;
    kernel.open(Framing::V1).await
}

/// With `durable later`, on standbys that have no room for a step.
async fn with_slow_copies() -> (Cluster, Kernel, Cells) {
    let cluster = Cluster::shaped(Shape {
        small_disks: ["h2", "h3"].map(|host| (host.to_owned(), NEARLY_FULL)).into(),
        ..Shape::default()
    })
    .await;
    let (kernel, cells) = session(&cluster, "%nbos durable later\nimport os; n = 0").await;
    (cluster, kernel, cells)
}

fn make_room(cluster: &Cluster) {
    for host in ["h2", "h3"] {
        cluster.leave_room(host, NEARLY_FULL + 400);
    }
}

#[tokio::test]
async fn an_interrupted_capture_keeps_the_stored_version_and_all_who_get_it_are_told() {
    const LACK: &str = "`rows` may lack the changes of cell [2]";
    let cluster = Cluster::start().await;
    let (kernel, mut cells) = session(&cluster, ROWS).await;
    let backup = ["backup", &path(&cluster, "backups"), "--keep", "1"];
    says(&cluster, &backup, 0).await;
    let change = "rows.append(1); rows[0].fails = 'interrupt'";
    cells.send_together(&[change, LONG_CELL]).await;
    cells.until_printed("NB0906").await;
    cells.until_printed("begun").await;

    let said = says(&cluster, &backup, 1).await;
    assert!(
        said.contains(LACK) && said.contains("NB0183") && !said.contains("deleted"),
        "{said}"
    );
    let mut fork = made(&cluster, &["fork", &kernel.id], LACK).await;
    is_told_once(&mut fork, LACK, "len(rows) == 2").await;

    cluster.node("h1").kill_9();
    let cut = cells.next("execute_reply").await["evalue"].to_string();
    assert!(cut.contains("NB0401") && !cut.contains("all variables"), "{cut}");
    let mut other = kernel.open_at(&cluster.client_of("h3"), Framing::V1).await;
    is_told_once(&mut other, LACK, "len(rows) == 2").await;
    is_told_once(&mut cells, LACK, "len(rows) == 2").await;
}

#[tokio::test]
async fn heavy_a_variable_that_lacks_memory_keeps_its_session_in_place_and_its_points_say_so() {
    const LACK: &str = "`rows` may lack the changes of cell [2]";
    let cluster = Cluster::start().await;
    let (kernel, mut cells) = session(&cluster, ROWS).await;
    cells.ok("rows.append(1); rows[0].fails = 'memory'").await;
    cells.ok("%mark short").await;
    assert!(cells.ok("%vars").await.contains(LACK));
    assert!(cluster.client().handover(&kernel.id, Some("h3")).await.is_err());
    assert_eq!(cells.value("len(rows)").await, json!(3));

    cells.ok("del rows[0].fails").await;
    assert!(cells.fails("%undo").await.evalue.contains("NB0450"));
    kernel.handover(Some("h3")).await;
    let moved = cells.run(&Execute::new("print(len(rows))")).await;
    assert_eq!((moved.stdout(), moved.stderr()), ("3\n".to_owned(), String::new()));

    let file = path(&cluster, "short.nbos");
    assert!(
        says(&cluster, &["export", &kernel.id, &file, "--at", "short"], 0)
            .await
            .contains(LACK)
    );
    let mut imported = made(&cluster, &["import", &file, "--trust"], LACK).await;
    is_told_once(&mut imported, LACK, "len(rows) == 2").await;
    cells.ok("%checkout short").await;
    is_told_once(&mut cells, LACK, "len(rows) == 2").await;

    cells.ok("rows.append(1); rows[0].fails = 'memory'").await;
    cells.ok("%undo").await;
    let undone = cells.run(&Execute::new("print(len(rows))")).await;
    assert_eq!((undone.stdout(), undone.stderr()), ("2\n".to_owned(), String::new()));
}

#[tokio::test]
async fn heavy_the_author_of_a_lost_cell_hears_of_it_whoever_asks_first_and_so_do_copies() {
    const LACK: &str = "Run cell [2] again";
    if !small_disks_work() {
        return;
    }
    let (cluster, kernel, mut cells) = with_slow_copies().await;
    cells.ok(STEP).await;
    let old = cluster.node("h1").kill_9();
    cluster.node("h1").restarted(old).await;
    cluster.whole().await;
    make_room(&cluster);

    let mut fork = made(&cluster, &["fork", &kernel.id], LACK).await;
    is_told_once(&mut fork, LACK, "n == 0").await;
    for command in [
        ["vars", &kernel.id],
        ["kernel", &kernel.id],
        ["backup", &path(&cluster, "backups")],
    ] {
        assert!(says(&cluster, &command, 0).await.contains(LACK), "{command:?}");
    }
    // An extension of the author's page asks first, and then another notebook.
    for end in ["SessionWentBack", "ok"] {
        cells.send_with("n", json!({"store_history": false})).await;
        assert_eq!(cells.ends(1).await, [end]);
    }
    let mut other = kernel.open(Framing::V1).await;
    assert!(other.fails("n").await.evalue.contains(LACK));
    other.ok("x = 1").await;
    other.ok("%undo").await;
    kernel.handover(None).await;
    cells.send_together(&["n += 10", "n += 100", "n += 1000"]).await;
    assert_eq!(cells.ends(3).await, ["SessionWentBack", "aborted", "aborted"]);
    assert_eq!(cells.value("n").await, json!(0));
    assert!(!says(&cluster, &["vars", &kernel.id], 0).await.contains("NB0482"));
    is_told_once(&mut restored(&cluster, &kernel).await, LACK, "n == 0").await;
}

#[tokio::test]
async fn heavy_an_undo_of_cells_without_points_is_refused_and_names_the_nearest() {
    if !small_disks_work() {
        return;
    }
    let (cluster, _kernel, mut cells) = with_slow_copies().await;
    cells.send_together(&[STEP; 5]).await;
    assert_eq!(cells.ends(5).await, ["ok"; 5]);
    make_room(&cluster);
    let refusal = cells.fails("%undo").await.evalue;
    assert!(
        refusal.starts_with("NB0450") && refusal.contains("before cell [2]"),
        "{refusal}"
    );
    cells.send_together(&[STEP, "print(n)"]).await;
    assert_eq!(cells.ends(2).await, ["ok"; 2]);
    assert!(cells.fails("%undo 2").await.evalue.starts_with("NB0450"));
    cells.ok("%undo").await;
    assert_eq!(cells.ok("print(n)").await, "5\n");
    cells.ok(refusal.split('`').nth(1).expect("a magic")).await;
    assert_eq!(cells.ok("print(n)").await, "0\n");
}

#[tokio::test]
async fn heavy_a_restart_waits_for_the_copy_so_that_its_undo_has_every_cell() {
    if !small_disks_work() {
        return;
    }
    let (cluster, kernel, mut cells) = with_slow_copies().await;
    cells.send_together(&[STEP; 3]).await;
    assert_eq!(cells.ends(3).await, ["ok"; 3]);
    let client = cluster.client();
    let (restarted, ()) = tokio::join!(client.restart(&kernel.id), async {
        holds("the restart waits", LONG, async || {
            kernel.record().await.state == "restarting"
        })
        .await;
        make_room(&cluster);
    });
    restarted.expect("a restart");
    cells.ok("%undo").await;
    assert_eq!(cells.value("n").await, json!(3));
}

#[tokio::test]
async fn heavy_a_state_in_the_middle_of_a_training_says_so_and_names_resume() {
    const MIDDLE: &str = "in the middle of a cell";
    let cluster = Cluster::start().await;
    let (kernel, mut cells) = session(&cluster, "import os, time; from nbos_kernel import save, steps; n = 0").await;
    let (go, file) = (path(&cluster, "go"), path(&cluster, "training.nbos"));
    let training = format!(
        "for i in steps(range(6), resume=True):
    if i == 3 and not os.path.exists({go:?}):
        print('begun', flush=True); time.sleep(90)
    n += 1
    save()"
    );
    cells.send_together(&[&training]).await;
    cells.until_printed("begun").await;
    assert!(
        says(&cluster, &["backup", &path(&cluster, "backups")], 0)
            .await
            .contains(MIDDLE)
    );
    assert!(says(&cluster, &["export", &kernel.id, &file], 0).await.contains(MIDDLE));
    is_told_once(
        &mut made(&cluster, &["fork", &kernel.id], MIDDLE).await,
        "%resume",
        "n == 3",
    )
    .await;
    is_told_once(
        &mut made(&cluster, &["import", &file, "--trust"], MIDDLE).await,
        MIDDLE,
        "n == 3",
    )
    .await;
    cluster.client().restart(&kernel.id).await.expect("a restart");
    cells.ok("%undo").await;
    is_told_once(&mut cells, "%resume", "n == 3").await;

    std::fs::write(go, "").expect("a file");
    let mut cells = restored(&cluster, &kernel).await;
    is_told_once(&mut cells, "%resume", "n == 3").await;
    cells.ok("%resume").await;
    assert_eq!(cells.value("n").await, json!(6));
    assert!(!says(&cluster, &["fork", &kernel.id], 0).await.contains("NB0482"));
}

#[tokio::test]
async fn heavy_a_session_of_many_small_variables_is_forked_exported_and_backed_up() {
    const SUM: &str = "[sum(zlib.crc32(globals()[f'v{i}'][0]) for i in range(n)), alias is v0, len(v0[1])]";
    let cluster = Cluster::start().await;
    let (kernel, mut cells) = session(&cluster, "import os, zlib; n = 0").await;
    // Each cell stays below the size from which the shim makes chunks. Together they are above a message of the mesh.
    for _ in 0..150 {
        let eight = "for _ in range(8): globals()[f'v{n}'] = [os.urandom(60_000)]; n += 1";
        cells.ok(eight).await;
    }
    cells.ok("alias = v0; v0.append(bytearray(100_000))").await;
    let (sum, file) = (cells.value(SUM).await, path(&cluster, "many.nbos"));
    says(&cluster, &["export", &kernel.id, &file], 0).await;
    says(&cluster, &["backup", &path(&cluster, "backups")], 0).await;
    let fork = made(&cluster, &["fork", &kernel.id], "").await;
    let imported = made(&cluster, &["import", &file, "--trust"], "").await;
    for mut copy in [fork, imported, restored(&cluster, &kernel).await] {
        assert_eq!(copy.value(SUM).await, sum);
        assert!(copy.ok("%vars").await.contains("v1199  list"));
    }
}

#[tokio::test]
async fn heavy_the_first_cell_of_a_sleeping_session_says_that_it_wakes() {
    let mut cluster = Cluster::shaped(Shape {
        extra: "[idle]\nsleep_after = 2\n".to_owned(),
        ..Shape::default()
    })
    .await;
    let slow = "import time\nclass Slow:\n    def __setstate__(self, state): time.sleep(2)\nslow = Slow(); slow.x = 1";
    let kernel = cluster.kernel().await;
    kernel.visit().await.ok(slow).await;
    for restarts in [false, true] {
        cluster.all_asleep(LONG).await;
        if restarts {
            cluster.kill_9_everything().await;
            cluster.up().await;
            cluster.whole().await;
        }
        let mut cells = kernel.open_at(&cluster.client(), Framing::V1).await;
        cells.send_together(&["print('awake')"]).await;
        assert_eq!(cells.next("status").await["execution_state"], "busy");
        assert!(cells.next("display_data").await["data"].to_string().contains("waking"));
        assert_eq!(cells.next("update_display_data").await["data"], json!({}));
        cells.until_printed("awake").await;
    }
}
