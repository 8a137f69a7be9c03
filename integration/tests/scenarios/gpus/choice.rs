//! Which GPUs a cell gets: by default, by its kernelspec, by its magics, and because CUDA runs in its session.

use std::time::Duration;

use nbos::client::{Execute, Framing, UsageQuery};
use nbos_integration::{Cells, Cluster, Drivers, Kernel, LONG, SHORT, eventually, holds, kill_9, this_test};
use serde_json::json;

/// `work` starts CUDA and computes for so many seconds. No analysis can tell what it does.
pub(crate) const WORK: &str = "
started = None
def work(seconds=0.0):
    global started
    import ctypes, os, time
    cuda, memory, end = ctypes.CDLL('libcuda.so.1'), ctypes.c_ulonglong(), time.time() + seconds
    if started != os.getpid():
        assert (cuda.cuInit(0), cuda.cuCtxCreate_v2(ctypes.byref(ctypes.c_void_p()), 0, 0)) == (0, 0)
        started = os.getpid()
    assert cuda.cuMemAlloc_v2(ctypes.byref(memory), ctypes.c_size_t(1024)) == 0
    while cuda.cuMemsetD8_v2(memory, 0, ctypes.c_size_t(1024)) == 0 and time.time() < end:
        time.sleep(0.05)
    assert cuda.cuMemFree_v2(memory) == 0
";

/// A cell that may use a GPU and does not.
const DOUBTFUL: &str = "import ctypes";

const SHOW: &str = "import nbos_kernel; print(*(gpu.uuid for gpu in nbos_kernel.gpus()))";

/// A session of a kernelspec, opened as JupyterLab does.
async fn open(cluster: &Cluster, kernelspec: &str) -> (Kernel, Cells) {
    let asked = json!({"path": format!("{kernelspec}.ipynb"), "type": "notebook", "kernel": {"name": kernelspec}});
    let session = cluster
        .client()
        .post("/api/sessions", &asked, LONG)
        .await
        .expect("a session");
    assert_eq!(session["kernel"]["name"], kernelspec);
    let kernel = Kernel::new(
        cluster.client(),
        session["kernel"]["id"].as_str().expect("an id").to_owned(),
    );
    let cells = kernel.open(Framing::V1).await;
    (kernel, cells)
}

/// How many GPUs a cell had.
async fn leases(cells: &mut Cells, code: &str) -> u64 {
    let outcome = cells.run(&Execute::new(code)).await;
    assert!(outcome.is_ok(), "{code}: {:?}", outcome.error());
    outcome.metadata["nbos"]["gpus"].as_u64().expect("the reply says it")
}

async fn pid(kernel: &Kernel) -> u32 {
    kernel.settled().await.replicas[0].pid.expect("a process")
}

#[tokio::test]
async fn a_new_kernel_has_a_gpu_and_the_launcher_offers_other_numbers() {
    let Some(drivers) = Drivers::with_gpus(4, &this_test()) else {
        return;
    };
    let cluster = drivers.hosts(&[&[0, 1, 2, 3]], None).await;
    let offered = cluster.client().get("/api/kernelspecs", SHORT).await.expect("a list");
    let offered = offered["kernelspecs"].as_object().expect("by name").iter();
    let offered: Vec<_> = offered
        .map(|(name, it)| json!([name, it["spec"]["display_name"]]))
        .collect();
    let expected = [
        ("python3", "Python 3 (1 GPU)", 1),
        ("python3-2gpu", "Python 3 (2 GPUs)", 2),
        ("python3-4gpu", "Python 3 (4 GPUs)", 4),
        ("python3-cpu", "Python 3 (no GPU)", 0),
    ];
    assert_eq!(offered, expected.map(|(name, shown, _)| json!([name, shown])));
    for (name, _, gpus) in expected {
        let (_, mut cells) = open(&cluster, name).await;
        assert_eq!(
            [leases(&mut cells, DOUBTFUL).await, leases(&mut cells, "x = 1").await],
            [gpus, 0],
            "{name}"
        );
    }
    // VS Code and a local kernelspec ask for a kernel without a session.
    let mut cells = cluster.kernel().await.open(Framing::V1).await;
    assert_eq!(leases(&mut cells, DOUBTFUL).await, 1);
}

#[tokio::test]
async fn a_session_that_has_started_cuda_never_reaches_a_gpu_without_a_lease() {
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    let cluster = drivers.hosts(&[&[0]], None).await;
    let (kernel, mut cells) = open(&cluster, "python3-cpu").await;
    assert_eq!(leases(&mut cells, WORK).await, 0);
    assert_eq!(leases(&mut cells, "%%gpu\nwork()").await, 1);
    assert_eq!(
        [leases(&mut cells, "work()").await, leases(&mut cells, "x = 1").await],
        [1, 0]
    );

    let killed = pid(&kernel).await;
    kill_9(killed);
    holds("another process is there", LONG, async || pid(&kernel).await != killed).await;
    let with_cuda = pid(&kernel).await;
    assert_eq!(
        leases(&mut cells, "work()").await,
        1,
        "the new process goes on where the old one was"
    );

    assert_eq!(leases(&mut cells, "%%gpu 0\nx += 1").await, 0);
    assert_eq!(pid(&kernel).await, with_cuda, "that cell cannot reach a GPU");
    let no_device = "%%gpu 0\nimport ctypes; assert (ctypes.CDLL('libcuda.so.1').cuInit(0), x) == (100, 2)";
    assert_eq!(leases(&mut cells, no_device).await, 0);

    cells.ok("import socket; pinned = socket.socket(); work()").await;
    assert_eq!(
        leases(&mut cells, "%%gpu 0\nwork(); pinned.fileno()").await,
        1,
        "its process cannot be replaced"
    );
    nbos_integration::assert_work_was_leased(&cluster.client(), &drivers, 1).await;
}

#[tokio::test]
async fn a_library_whose_import_starts_cuda_unseen_finds_a_gpu_after_a_move_and_a_crash() {
    let Some(drivers) = Drivers::with_gpus(2, &this_test()) else {
        return;
    };
    let cluster = drivers.hosts(&[&[0], &[1], &[]], None).await;
    cluster.whole().await;
    let folder = cluster.path("site-packages");
    let source = "import ctypes\nSTARTED = ctypes.CDLL('libcuda.so.1').cuInit(0)";
    std::fs::create_dir(&folder).expect("a folder");
    std::fs::write(folder.join("late.py"), source).expect("a library");
    let (kernel, mut cells) = open(&cluster, "python3").await;
    cells.ok(&format!("{WORK}work()")).await;
    cells
        .ok(&format!("import sys; sys.path.append({folder:?}); import late"))
        .await;

    let shown = "work(); print(late.STARTED, 'NBOS_FOUND_NO_GPU' in __import__('os').environ)";
    kernel.settled().await;
    kernel.handover(None).await;
    assert_eq!(cells.ok(shown).await, "0 False\n");
    for replica in kernel.settled().await.replicas {
        kill_9(replica.pid.expect("a process"));
    }
    assert_eq!(cells.ok(shown).await, "0 False\n");
}

#[tokio::test]
async fn the_magics_stack_with_others_and_explain_themselves() {
    let cluster = Cluster::start().await;
    let (kernel, mut cells) = open(&cluster, "python3").await;
    let count = "len(__import__('nbos_kernel').gpus())";
    for magic in ["%%time", "%%capture"] {
        for head in [
            format!("%%gpu 2\n{magic}"),
            format!("{magic}\n%%gpu 2"),
            format!("# why\n%%gpu 2\n{magic}"),
        ] {
            cells.ok(&format!("{head}\nseen = {count}")).await;
            assert_eq!(cells.ok("print(seen); del seen").await, "2\n", "{head}");
        }
    }
    for head in ["%%gpu 2\n%%bash", "%%bash\n%%gpu 2"] {
        let shown = cells.ok(&format!("{head}\necho $CUDA_VISIBLE_DEVICES")).await;
        assert_eq!(shown.matches("GPU-").count(), 2, "{head}");
    }
    for asked in ["%%gpu?", "%gpu?"] {
        let help = cells.run(&Execute::new(asked)).await.reply["payload"].to_string();
        assert!(help.contains("--model"), "{asked}: {help}");
    }
    for misplaced in ["x = 1\n%%gpu 1", "if True:\n    %gpu 1", "%%gpu 1 A100"] {
        let outcome = cells.run(&Execute::new(misplaced)).await;
        let said = format!("{:?} {}", outcome.error(), outcome.stderr());
        assert!(!outcome.is_ok() && said.contains("NB0414"), "{misplaced}: {said}");
    }

    assert_eq!(leases(&mut cells, "%gpu 3").await, 0, "it has no code");
    kernel.handover(None).await;
    assert_eq!(leases(&mut cells, DOUBTFUL).await, 3);
    assert_eq!(leases(&mut cells, "%%gpu 1\npass").await, 1);
    assert_eq!(leases(&mut cells, DOUBTFUL).await, 3);
    cluster.client().restart(&kernel.id).await.expect("a restart");
    assert_eq!(leases(&mut cells, DOUBTFUL).await, 0);
}

#[tokio::test]
async fn a_cell_chooses_among_unlike_gpus_and_standbys_need_none() {
    let Some(drivers) = Drivers::with_gpus(4, &this_test()) else {
        return;
    };
    for gpu in [0, 1] {
        drivers.model(gpu, "Tesla T4", 15_360);
    }
    drivers.model(2, "NVIDIA A10", 23_028);
    drivers.model(3, "NVIDIA A100-SXM4-40GB", 40_960);
    let cluster = drivers.hosts(&[&[0, 1, 2], &[], &[], &[3]], None).await;
    cluster.whole().await;
    assert!(
        cluster
            .nbos(&["hosts"])
            .await
            .stdout
            .contains("NVIDIA A10 (24 GB), Tesla T4 (16 GB)")
    );
    // Only h1 has two GPUs. The standbys go to the first of the others, so that one has to move to h4 later.
    let (kernel, mut cells) = open(&cluster, "python3-2gpu").await;
    cells.ok("kept = 1").await;
    let hosts: Vec<String> = kernel
        .settled()
        .await
        .replicas
        .into_iter()
        .map(|replica| replica.host)
        .collect();
    assert_eq!((hosts.len(), hosts[0].as_str()), (3, "h1"), "{hosts:?}");
    for (options, gpus) in [
        ("1 --model A10", &[2][..]),
        ("1 --memory 40G --model A100", &[3]),
        ("2 --model t4", &[0, 1]),
        ("--memory 30G", &[3]),
    ] {
        let uuids: Vec<String> = gpus.iter().map(|gpu| drivers.uuid(*gpu)).collect();
        let shown = cells.ok(&format!("%%gpu {options}\nkept += 1; {SHOW}")).await;
        assert_eq!(shown.trim(), uuids.join(" "), "{options}");
    }
    assert_eq!(cells.ok("print(kept)").await, "5\n");
    let refused = cells.fails("%%gpu 1 --model H200\npass").await.evalue;
    assert!(
        refused.contains("NB0701") && refused.contains("2 × Tesla T4 (16 GB)"),
        "{refused}"
    );
}

#[tokio::test]
async fn heavy_a_cell_that_leaves_its_gpu_unused_is_told_once_and_the_accounts_show_it() {
    let Some(drivers) = Drivers::with_gpus(2, &this_test()) else {
        return;
    };
    let cluster = drivers.hosts(&[&[0, 1]], None).await;
    let run = async |code: &str| {
        let kernel = cluster.kernel().await;
        let mut cells = kernel.open(Framing::V1).await;
        cells.ok(WORK).await;
        let outcome = nbos_integration::within(code, Duration::from_secs(300), cells.connection.execute(code)).await;
        (kernel.id, outcome.expect("an answer").stderr())
    };
    let ((idle, told), (busy, quiet)) = tokio::join!(run("work(); import time; time.sleep(80)"), run("work(80)"));
    assert_eq!((told.matches("NB0423").count(), quiet.as_str()), (1, ""), "{told}");
    assert!(told.contains("%%gpu 0"), "{told}");
    let rows = eventually("the accounts have both leases", SHORT, async || {
        let rows = cluster
            .client()
            .measured_usage("kernel", &UsageQuery::default())
            .await
            .ok()?
            .rows;
        rows.iter().all(|row| row.held.gpu_seconds >= 80.0).then_some(rows)
    })
    .await;
    let in_use = |kernel: &str| {
        rows.iter()
            .find(|row| row.held.name == kernel)
            .expect("a row")
            .in_use_seconds
    };
    assert!(in_use(&idle) < 20.0 && in_use(&busy) > 70.0, "{rows:#?}");
    let table = cluster.nbos(&["usage"]).await.stdout;
    let words = table.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        words.contains("GPU TIME IN USE") && words.contains("admin 4 2 min "),
        "{table}"
    );
}
