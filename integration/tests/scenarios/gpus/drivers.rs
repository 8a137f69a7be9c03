//! Nodes with real GPUs, as far as the driver's libraries can tell: stand-ins that keep what NVIDIA documents.

use std::time::{Duration, Instant};

use nbos::client::{Execute, Framing, Gpu};
use nbos_integration::{
    Cells, Cluster, Drivers, Ended, Kernel, LONG, SHORT, eventually, holds, lasts, this_test, within,
};
use serde_json::json;

/// Takes a gibibyte of the cell's GPU and gives it back. What stays is the context, as after any use of CUDA.
const USE_A_GPU: &str = "
def use():
    import ctypes
    cuda, context, memory = ctypes.CDLL('libcuda.so.1'), ctypes.c_void_p(), ctypes.c_ulonglong()
    return [cuda.cuInit(0), cuda.cuCtxCreate_v2(ctypes.byref(context), 0, 0),
            cuda.cuMemAlloc_v2(ctypes.byref(memory), ctypes.c_size_t(1 << 30)), cuda.cuMemFree_v2(memory)]
";

/// A device that is not clear after this long is reported as quarantined.
const QUARANTINE: Duration = Duration::from_secs(10);

fn on_gpus(gpus: u32, code: &str) -> Execute {
    let mut cell = Execute::new(code);
    cell.metadata = json!({"nbos": {"gpus": gpus}});
    cell
}

async fn gpus(cluster: &Cluster) -> Vec<Gpu> {
    eventually("the host is listed", SHORT, async || {
        let hosts = cluster.client().hosts(SHORT).await.ok()?;
        hosts.into_iter().next().map(|host| host.gpus)
    })
    .await
}

async fn becomes(cluster: &Cluster, index: u32, state: &str) {
    holds(&format!("gpu {index} is {state}"), LONG, async || {
        gpus(cluster)
            .await
            .iter()
            .any(|gpu| gpu.index == index && gpu.state == state)
    })
    .await;
}

/// A node that cannot start says why and ends.
async fn start_alone(cluster: &Cluster) -> Ended {
    let config = cluster.path("cluster.toml").display().to_string();
    let state = cluster.state_dir().display().to_string();
    let ended = cluster
        .nbos_alone(&["node", "h1", "--config", &config, "--state-dir", &state])
        .await;
    assert_eq!(ended.code, Some(1), "{}", ended.stderr);
    ended
}

/// A notebook whose cells can use a GPU.
async fn notebook(cluster: &Cluster) -> Cells {
    let mut cells = cluster.kernel().await.open(Framing::V1).await;
    cells.ok(&format!("kept = [1]; alias = kept{USE_A_GPU}")).await;
    cells
}

/// Uses the node's only GPU in one notebook after the other. None waits, and each comes back to it. Gives the first one and its Python
/// process before.
async fn lends_from_notebook_to_notebook(cluster: &Cluster) -> (Cells, String) {
    let mut notebooks = [
        notebook(cluster).await,
        notebook(cluster).await,
        notebook(cluster).await,
    ];
    let process = notebooks[0].ok("import os; print(os.getpid())").await;
    for round in 2..4 {
        for cells in &mut notebooks {
            let began = Instant::now();
            let code = format!("alias.append({round}); print(use(), len(kept))");
            let outcome = cells.run(&on_gpus(1, &code)).await;
            let took = began.elapsed();
            assert_eq!(
                outcome.stdout(),
                format!("[0, 0, 0, 0] {round}\n"),
                "{:?}",
                outcome.reply
            );
            println!("a cell of round {round} took {took:?}");
            assert!(took < QUARANTINE, "it waited for its GPU: {took:?}");
        }
    }
    becomes(cluster, 0, "free").await;
    let log = cluster.log("h1");
    assert!(!log.contains("quarantined"), "{log}");
    let [first, ..] = notebooks;
    (first, process)
}

#[tokio::test]
async fn a_gpu_goes_from_one_notebook_to_the_next() {
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    let mut cluster = drivers.cluster("");
    cluster.up().await;
    let (mut first, process) = lends_from_notebook_to_notebook(&cluster).await;
    assert_eq!(first.ok("print(os.getpid())").await, process, "it is the same process");
    assert_eq!(drivers.suspensions(), [""; 0]);
}

#[tokio::test]
async fn heavy_a_gpu_goes_to_the_next_notebook_where_sessions_could_be_suspended() {
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    let mut cluster = drivers.cluster("[gpu]\nrelease = \"checkpoint\"");
    drivers.set_cuda_version(12_040);
    let refused = start_alone(&cluster).await;
    assert!(
        refused.stderr.contains("NB0710") && refused.stderr.contains("12.4"),
        "{}",
        refused.stderr
    );
    drivers.set_cuda_version(13_000);
    cluster.up().await;
    let (mut first, process) = lends_from_notebook_to_notebook(&cluster).await;
    assert_eq!(first.ok("print(os.getpid())").await, process, "it is the same process");
}

#[tokio::test]
async fn heavy_a_gpu_goes_clean_to_the_next_notebook_where_processes_end() {
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    let mut cluster = drivers.cluster("[gpu]\nrelease = \"respawn\"");
    cluster.up().await;
    let (mut first, process) = lends_from_notebook_to_notebook(&cluster).await;
    assert_ne!(first.ok("print(os.getpid())").await, process, "its process has ended");
    assert_eq!(first.ok("print(alias, alias is kept)").await, "[1, 2, 3] True\n");
    holds("no process has a context", SHORT, async || drivers.used_by().is_empty()).await;
}

#[tokio::test]
async fn heavy_a_node_lends_the_gpus_that_it_can_read() {
    let Some(drivers) = Drivers::with_gpus(6, &this_test()) else {
        return;
    };
    drivers.forbid(0);
    drivers.unify_memory(1);
    drivers.divide(2, &[]);
    drivers.hang(3);
    drivers.measure_nothing(4);
    let mut cluster = drivers.cluster("");
    cluster.up().await;
    let found: Vec<(u32, String, String)> = gpus(&cluster)
        .await
        .into_iter()
        .map(|gpu| (gpu.index, gpu.uuid, gpu.state))
        .collect();
    let free = |index| (index, drivers.uuid(index), "free".to_owned());
    assert_eq!(found, [free(1), free(4), free(5)]);
    let log = cluster.log("h1");
    for (gpu, why) in [(0, "permission"), (2, "MIG"), (3, "does not answer")] {
        let told: Vec<&str> = log.lines().filter(|line| line.contains("cannot be read")).collect();
        let about: Vec<&&str> = told.iter().filter(|line| line.contains(why)).collect();
        assert_eq!(about.len(), 1, "gpu {gpu} is left out and named once: {told:#?}");
    }

    for _ in 0..2 {
        let mut cells = notebook(&cluster).await;
        let outcome = cells
            .run(&on_gpus(
                3,
                "print(use()); import nbos_kernel; print([it.uuid for it in nbos_kernel.gpus()])",
            ))
            .await;
        let uuids = [1, 4, 5].map(|gpu| format!("'{}'", drivers.uuid(gpu))).join(", ");
        assert_eq!(
            outcome.stdout(),
            format!("[0, 0, 0, 0]\n[{uuids}]\n"),
            "{:?}",
            outcome.reply
        );
    }
}

#[tokio::test]
async fn slices_of_a_gpu_are_lent_like_gpus() {
    let Some(drivers) = Drivers::with_gpus(2, &this_test()) else {
        return;
    };
    drivers.divide(1, &["3g.40gb", "3g.40gb"]);
    let mut cluster = drivers.cluster("");
    cluster.up().await;
    let found: Vec<(u32, String)> = gpus(&cluster)
        .await
        .into_iter()
        .map(|gpu| (gpu.index, gpu.uuid))
        .collect();
    let devices = [drivers.uuid(0), drivers.slice_uuid(1, 0), drivers.slice_uuid(1, 1)];
    let [whole, first, second] = devices.clone();
    assert_eq!(found, [(0, whole), (1_100, first), (1_101, second)]);

    // Each waits until all three have one. CUDA is asked which it shows.
    let held = cluster.path("held");
    std::fs::create_dir(&held).expect("a new directory");
    let cell = on_gpus(
        1,
        &format!(
            "
def show():
    import ctypes, nbos_kernel, os, time
    [lent], held, uuid = [it.uuid for it in nbos_kernel.gpus()], {held:?}, (ctypes.c_ubyte * 16)()
    open(f'{{held}}/{{lent}}', 'w').close()
    while len(os.listdir(held)) < 3: time.sleep(0.05)
    print(use(), ctypes.CDLL('libcuda.so.1').cuDeviceGetUuid(uuid, 0), bytes(uuid).hex())
show()
"
        ),
    );
    let [mut one, mut two, mut three] = [
        notebook(&cluster).await,
        notebook(&cluster).await,
        notebook(&cluster).await,
    ];
    let ended = tokio::join!(one.run(&cell), two.run(&cell), three.run(&cell));
    let mut said = [ended.0, ended.1, ended.2].map(|outcome| outcome.stdout());
    said.sort_unstable();
    let digits = |uuid: String| uuid[4..].replace('-', "");
    let mut shown = devices.map(|uuid| format!("[0, 0, 0, 0] 0 {}\n", digits(uuid)));
    shown.sort_unstable();
    assert_eq!(said, shown);
}

/// Starts a kernel whose GPUs need so much memory.
async fn large_kernel(cluster: &Cluster, gpus: u32, gib: u64) -> Result<Kernel, String> {
    let asked = json!({"resources": {"gpus": gpus, "vram": gib << 30}});
    let client = cluster.client();
    let started = within("a kernel starts", LONG, client.post("/api/kernels", &asked, LONG)).await;
    let started = started.map_err(|error| format!("{error:?}"))?;
    let id = started["id"].as_str().expect("an id").to_owned();
    Ok(Kernel::new(client, id))
}

#[tokio::test]
async fn heavy_a_small_slice_keeps_no_large_kernel_off_its_host() {
    let Some(drivers) = Drivers::with_gpus(2, &this_test()) else {
        return;
    };
    drivers.divide(1, &["1g.10gb"]);
    let mut cluster = drivers.cluster("");
    cluster.up().await;
    holds(
        "the scheduler knows the memory of the GPUs",
        SHORT,
        async || match large_kernel(&cluster, 1, 1_000).await {
            Ok(unchecked) => {
                unchecked.delete().await;
                false
            }
            Err(refused) => refused.contains("too little memory on a GPU"),
        },
    )
    .await;
    for (gib, gpu) in [(60, drivers.uuid(0)), (5, drivers.slice_uuid(1, 0))] {
        let kernel = large_kernel(&cluster, 1, gib).await.expect("the host has such a GPU");
        let mut cells = kernel.open(Framing::V1).await;
        let cell = on_gpus(1, "print(__import__('nbos_kernel').gpus()[0].uuid)");
        assert_eq!(cells.run(&cell).await.stdout(), format!("{gpu}\n"));
    }
    let Err(refused) = large_kernel(&cluster, 2, 60).await else {
        panic!("the host has one such GPU");
    };
    assert!(refused.contains("too little memory on a GPU"), "{refused}");
}

#[tokio::test]
async fn a_node_without_a_usable_gpu_says_so() {
    let Some(drivers) = Drivers::with_gpus(2, &this_test()) else {
        return;
    };
    drivers.forbid(0);
    drivers.forbid(1);
    let cluster = drivers.cluster("");
    let refused = start_alone(&cluster).await;
    assert!(
        refused.stderr.contains("NB0708") && refused.stderr.contains("permission"),
        "{}",
        refused.stderr
    );
}

#[tokio::test]
async fn heavy_a_gpu_that_is_lost_takes_no_other_with_it() {
    let Some(drivers) = Drivers::with_gpus(3, &this_test()) else {
        return;
    };
    let mut cluster = drivers.cluster("");
    cluster.up().await;
    let mut cells = notebook(&cluster).await;
    drivers.lose(0);
    becomes(&cluster, 0, "failed").await;
    // The driver still reports errors of the other GPUs: one that only ends an application, and one that needs a reset.
    cluster.node("h1").logs("gpus cannot be waited for").await;
    // The driver does not keep those that it reports before the node waits again.
    holds("the node hears of xids", SHORT, async || {
        drivers.report_xid(1, 13);
        let is_unheard = async || !cluster.log("h1").contains("gpu reported an xid");
        !lasts(Duration::from_millis(100), is_unheard).await
    })
    .await;
    drivers.report_xid(2, 79);
    becomes(&cluster, 2, "failed").await;
    let outcome = cells.run(&on_gpus(1, "print(use(), kept)")).await;
    assert_eq!(outcome.stdout(), "[0, 0, 0, 0] [1]\n", "{:?}", outcome.reply);
    becomes(&cluster, 1, "free").await;
    let log = cluster.log("h1");
    assert_eq!(log.matches("gpus cannot be waited for").count(), 1, "{log}");

    drivers.hang(1);
    becomes(&cluster, 1, "failed").await;
}

#[tokio::test]
async fn a_cell_without_a_lease_finds_no_gpu() {
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    let mut cluster = drivers.cluster("");
    cluster.up().await;
    let mut cells = notebook(&cluster).await;
    // 100 is CUDA_ERROR_NO_DEVICE.
    for (gpus, found) in [(0, "100\n"), (1, "0\n")] {
        assert_eq!(cells.run(&on_gpus(gpus, "print(use()[0])")).await.stdout(), found);
    }
}
