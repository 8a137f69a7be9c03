//! A suspended process comes back only as NVIDIA's driver allows, and gets the time that its memory needs.

use std::time::Duration;

use nbos::client::Framing;
use nbos_integration::{Cells, Cluster, Drivers, LONG, eventually, holds, stays_pending, this_test};

/// Only the driver can move these 70 GiB.
const ALLOCATE: &str = "%%gpu 1\nimport ctypes as c, os\ndef allocate():\n    cuda, out = c.CDLL('libcuda.so.1'), c.byref(c.c_void_p())\n    \
    assert cuda.cuInit(0) == cuda.cuCtxCreate_v2(out, 0, 0) == cuda.cuMemAlloc_v2(out, c.c_size_t(70 << 30)) == 0\nallocate()";
const WHERE: &str = "%%gpu 1\nprint(os.getpid(), os.environ['NBOS_GPUS'])";

/// A session that is suspended from GPU 0, which is the only A100, and its answer to [`WHERE`] before that.
async fn suspended(drivers: &Drivers) -> (Cluster, Cells, String) {
    drivers.model(0, "NVIDIA A100", 81_000);
    let mut cluster = drivers.cluster("[gpu]\nrelease = \"checkpoint\"");
    cluster.up().await;
    let mut cells = cluster.kernel().await.open(Framing::V1).await;
    cells.ok(ALLOCATE).await;
    let before = cells.ok(WHERE).await;
    assert!(before.contains(&drivers.uuid(0)));
    let mut other = cluster.kernel().await.open(Framing::V1).await;
    other.ok("%%gpu 1 --model A100\npass").await;
    assert!(drivers.suspensions().iter().any(|call| call.starts_with("checkpoint")));
    (cluster, cells, before)
}

#[tokio::test]
async fn heavy_a_suspended_process_waits_for_its_own_gpu_while_another_is_free() {
    let Some(drivers) = Drivers::with_gpus(2, &this_test()) else {
        return;
    };
    let (cluster, mut cells, before) = suspended(&drivers).await;
    let holder = cluster.kernel().await;
    let mut holding = holder.open(Framing::V1).await;
    holding
        .send_together(&["%%gpu 1 --model A100\nimport time; print('held', flush=True); time.sleep(600)"])
        .await;
    holding.until_printed("held").await;
    let mut after = Box::pin(cells.ok(WHERE));
    stays_pending("the cell waits", Duration::from_secs(2), &mut after).await;
    holder.interrupt().await;
    assert_eq!(after.await, before);
}

#[tokio::test]
async fn heavy_a_suspended_session_whose_gpu_has_failed_goes_on_with_another() {
    let Some(drivers) = Drivers::with_gpus(2, &this_test()) else {
        return;
    };
    let (cluster, mut cells, _) = suspended(&drivers).await;
    drivers.lose(0);
    holds("the GPU has failed", LONG, async || {
        let hosts = eventually("hosts", LONG, async || cluster.client().hosts(LONG).await.ok()).await;
        hosts[0].gpus[0].state == "failed"
    })
    .await;
    assert!(cells.ok(WHERE).await.contains(&drivers.uuid(1)));
    assert!(!drivers.suspensions().iter().any(|call| call.starts_with("restore")));
}

#[tokio::test]
async fn heavy_a_large_process_gets_the_time_that_its_memory_needs() {
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    // Each way takes 25 seconds.
    drivers.set("copy_rate", "3000000000");
    let (_cluster, mut cells, before) = suspended(&drivers).await;
    assert_eq!(cells.ok(WHERE).await, before);
}
