//! Processes that a cell has started keep its lease while they are on the GPU, and only the admin's limits end them.

use std::time::Duration;

use nbos::client::{Execute, Framing};
use nbos_integration::{
    Cells, Cluster, Drivers, Kernel, LONG, SHORT, eventually, holds, is_alive, kill_9, stays, this_test,
};

use super::choice::WORK;

/// Longer than the ledger takes to put a GPU into quarantine.
pub(super) const A_WHILE: Duration = Duration::from_secs(12);

/// Takes 9 GiB that nobody can move. It follows `work()`.
const KEEP: &str =
    "import ctypes as c; assert c.CDLL('libcuda.so.1').cuMemAlloc_v2(c.byref(c.c_void_p()), c.c_size_t(9 << 30)) == 0";

/// A cell that holds its GPU until it is interrupted.
pub(super) const HOLD: &str = "%%gpu 1\nimport time; print('holds', flush=True); time.sleep(600)";

async fn session(cluster: &Cluster) -> (Kernel, Cells) {
    let kernel = cluster.kernel().await;
    let mut cells = kernel.open(Framing::V1).await;
    cells.ok(&format!("{WORK}import sys")).await;
    (kernel, cells)
}

/// Starts a script that leaves its parent and its session. Gives its process and what the cell was told.
pub(super) async fn start_script(cluster: &Cluster, cells: &mut Cells, script: &str) -> (u32, String) {
    let path = cluster.path("train.py");
    std::fs::write(&path, script).expect("the test's own directory");
    let cell = format!("%%bash -s {{sys.executable}}\nnohup setsid $1 {path:?} >{path:?}.log 2>&1 &\necho $!");
    let outcome = cells.run(&Execute::new(cell)).await;
    let pid = outcome.stdout().trim().parse();
    (pid.unwrap_or_else(|_| panic!("{outcome:?}")), outcome.stderr())
}

pub(super) async fn has_gpus(kernel: &Kernel, gpus: u32) {
    holds(&format!("the session has {gpus} GPUs"), LONG, async || {
        kernel.record().await.resources.leased == gpus
    })
    .await;
}

pub(super) async fn waits(kernel: &Kernel) -> bool {
    kernel.record().await.resources.awaited.is_some()
}

fn is_stopped(pid: u32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| stat.contains(") T "))
}

#[tokio::test]
async fn heavy_a_child_that_comes_late_is_stopped_until_its_session_has_the_gpu() {
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    let cluster = drivers.hosts(&[&[0]], None).await;
    let ((hers, mut ada), (his, mut bob)) = (session(&cluster).await, session(&cluster).await);
    let flag = cluster.path("go");
    let script = format!(
        "{WORK}import os, time\nwhile not os.path.exists({flag:?}): time.sleep(0.2)\nwork(); {KEEP}; work(600)"
    );
    let (child, _) = start_script(&cluster, &mut ada, &script).await;
    holds("the idle child is listed", LONG, async || {
        hers.record().await.work.iter().any(|it| it.name == child.to_string())
    })
    .await;
    let process = bob.ok("work(); import os; print(os.getpid())").await;
    bob.send_together(&[HOLD]).await;
    bob.until_printed("holds").await;

    std::fs::write(flag, "").expect("the flag");
    holds("the child is stopped", SHORT, async || is_stopped(child)).await;
    ada.until_printed("train.py) is stopped until then").await;
    assert!(is_stopped(child) && waits(&hers).await);
    let worked = drivers.work(0).len();
    his.interrupt().await;
    assert_eq!(bob.ends(1).await, ["KeyboardInterrupt"]);
    holds("the child goes on", SHORT, async || drivers.work(0).len() > worked).await;
    assert_eq!(hers.record().await.resources.leased, 1);

    kill_9(child);
    assert_eq!(
        bob.ok("work(); print(os.getpid())").await,
        process,
        "the memory in the way was not his"
    );
}

#[tokio::test]
async fn heavy_work_whose_memory_cannot_leave_takes_a_lease_when_others_come() {
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    let cluster = drivers.hosts(&[&[0]], None).await;
    let ((hers, mut ada), (his, mut bob)) = (session(&cluster).await, session(&cluster).await);
    ada.ok(&format!("work(); {KEEP}")).await;
    let (child, _) = start_script(&cluster, &mut ada, "import time; time.sleep(600)").await;
    has_gpus(&hers, 0).await;
    bob.send_together(&["work()"]).await;
    ada.until_printed("memory that cannot leave").await;
    has_gpus(&hers, 1).await;
    stays("he waits for her work", A_WHILE, async || {
        is_alive(child) && waits(&his).await
    })
    .await;
    kill_9(child);
    assert_eq!(bob.ends(1).await, ["ok"]);
}

#[tokio::test]
async fn heavy_a_limit_ends_a_child_after_a_warning_and_the_next_cell_says_so() {
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    let cluster = drivers.hosts(&[&[0]], None).await;
    let (kernel, mut cells) = session(&cluster).await;
    cells.ok("kept = 7").await;
    let (child, _) = start_script(&cluster, &mut cells, &format!("{WORK}work(600)")).await;
    eventually("the child works", LONG, async || drivers.work(0).pop()).await;
    has_gpus(&kernel, 1).await;
    let set = cluster
        .nbos(&["settings", "limit", "--user", "admin", "gpu_hours=0.001"])
        .await;
    assert_eq!(set.code, Some(0), "{}", set.stderr);
    cells.until_printed("train.py) will be ended in a minute").await;
    assert!(cells.fails("work()").await.evalue.contains("NB0640"));
    stays("the child has its minute", A_WHILE, async || is_alive(child)).await;
    holds("the child is ended", LONG, async || !is_alive(child)).await;
    has_gpus(&kernel, 0).await;
    let next = cells.run(&Execute::new("%%gpu 0\nprint(kept)")).await;
    let told = next.stderr();
    assert!(
        told.contains("train.py) was ended") && told.contains("NB0640"),
        "{told}"
    );
    assert_eq!(next.stdout(), "7\n");
}
