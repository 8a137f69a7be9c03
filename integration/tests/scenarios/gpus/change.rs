//! A cell gets other GPUs than those on which CUDA runs in its session's process.

use std::fs;

use nbos_integration::{Cells, Cluster, Drivers, Kernel, LONG, eventually, holds, is_alive, kill_9, this_test};
use serde_json::json;

use super::turns::{gpus, pid, session, work};

/// A library that notes who imports it, and whose import lasts while the file `slow` exists. A `Large` knows whether it was loaded under a
/// lease.
const LIBRARY: &str = "
import os, pathlib, time, nbos_kernel
here = pathlib.Path(__file__).parent
(here / f'importer-{os.getpid()}').touch()
while (here / 'slow').exists():
    time.sleep(0.02)
class Large:
    def __init__(self, data):
        self.data = data
        (here / f'loader-{os.getpid()}').write_text(str(len(nbos_kernel.gpus())))
    def __reduce__(self):
        return Large, (self.data,)
";

/// The session has started CUDA on the first of two GPUs.
async fn with_library(drivers: &Drivers, settings: &str) -> (Cluster, Kernel, Cells) {
    let mut cluster = drivers.cluster(&format!("defer_above = 1000000\n{settings}"));
    cluster.up().await;
    let folder = cluster.path("site-packages");
    fs::create_dir(&folder).expect("the test's own directory");
    fs::write(folder.join("library.py"), LIBRARY).expect("the library is written");
    let (kernel, mut cells) = session(&cluster).await;
    cells
        .ok(&format!("import os, sys; sys.path.append({folder:?}); import library"))
        .await;
    cells.ok("large = library.Large(os.urandom(2_000_000))").await;
    work(&mut cells, 1, "done.append(work())").await;
    (cluster, kernel, cells)
}

/// The spare has loaded the large variable. Linux would end it before any other process.
async fn spare(cluster: &Cluster) -> u32 {
    let is_spare =
        |pid: &u32| fs::read_to_string(format!("/proc/{pid}/oom_score_adj")).is_ok_and(|it| it.trim() == "1000");
    eventually("a spare has the session", LONG, async || {
        let files = fs::read_dir(cluster.path("site-packages")).ok()?.flatten();
        let mut loaders = files.filter_map(|it| it.file_name().to_str()?.strip_prefix("loader-")?.parse().ok());
        loaders.find(|pid| is_alive(*pid) && is_spare(pid))
    })
    .await
}

#[tokio::test]
async fn a_spare_process_follows_the_session_and_takes_it_to_other_gpus() {
    let Some(drivers) = Drivers::with_gpus(2, &this_test()) else {
        return;
    };
    let (cluster, kernel, mut cells) = with_library(&drivers, "env = { NBOS_CHECK = 'off' }").await;
    let (_, mut others) = session(&cluster).await;
    work(&mut others, 2, "work()").await;
    let first = spare(&cluster).await;
    cells.ok("done.append('kept')").await;
    cells.ok("done.append('undone')").await;
    cells.ok("%undo").await;
    work(&mut cells, 2, "done.append(work())").await;
    assert_eq!(pid(&kernel).await, Some(first));
    assert_eq!(
        cells.value("[done, len(large.data)]").await,
        json!([[1, "kept", 2], 2_000_000])
    );

    let second = spare(&cluster).await;
    kill_9(second);
    work(&mut cells, 1, "done.append(work())").await;
    assert_eq!(cells.value("done").await, json!([1, "kept", 2, 1]));

    let third = spare(&cluster).await;
    kernel.delete().await;
    holds("the spare ends with its kernel", LONG, async || !is_alive(third)).await;
}

#[tokio::test]
async fn a_new_process_imports_and_loads_without_a_lease() {
    let Some(drivers) = Drivers::with_gpus(2, &this_test()) else {
        return;
    };
    let (cluster, kernel, mut cells) =
        with_library(&drivers, "env = { NBOS_CHECK = 'off' }\n[gpu]\nspare_memory = 0").await;
    let (old, slow) = (pid(&kernel).await, cluster.path("site-packages/slow"));
    fs::write(&slow, "").expect("the test's own file");
    cells.send_together(&["%%gpu 2\ndone.append('interrupted')"]).await;
    let new = eventually("a new process imports", LONG, async || {
        let new = pid(&kernel).await.filter(|it| Some(*it) != old)?;
        cluster
            .path(&format!("site-packages/importer-{new}"))
            .exists()
            .then_some(new)
    })
    .await;
    assert!(gpus(&cluster).await.iter().all(|gpu| gpu.lease.is_none()));
    let (_, mut others) = session(&cluster).await;
    work(&mut others, 2, "work()").await;
    kernel.interrupt().await;
    assert_eq!(cells.next("execute_reply").await["ename"], "KeyboardInterrupt");

    cells
        .send_together(&["%%gpu 2\nprint(done, work(), len(large.data))"])
        .await;
    fs::remove_file(slow).expect("the test's own file");
    cells.until_printed("[1] 2 2000000").await;
    let lent = fs::read_to_string(cluster.path(&format!("site-packages/loader-{new}")));
    assert_eq!(lent.expect("the new process has loaded it"), "0");
}
