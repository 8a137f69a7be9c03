//! Sessions take turns on real GPUs, as far as the driver's stand-ins can tell: what a session leaves there goes when another needs the
//! GPU, and no two sessions are at work on one.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use nbos::client::{Execute, Framing, Gpu};
use nbos_integration::{
    Cells, Cluster, Drivers, Kernel, LONG, SHORT, Seed, eventually, holds, is_alive, kill_9, stays, this_test,
};
use serde_json::json;

/// Works on the cell's GPUs for some seconds, alone: a lock for each, which ends with its process, says who else does. CUDA has to see these
/// GPUs and no others, as 0 to n-1. `keep` MiB stay allocated, as what a library keeps that nobody can move.
const WORK: &str = "
contexts = []
def work(seconds=0.0, keep=0):
    global contexts
    import ctypes, fcntl, os, time, uuid, nbos_kernel
    cuda, mine = ctypes.CDLL('libcuda.so.1'), [gpu.uuid for gpu in nbos_kernel.gpus()]
    locks = [open(f'LOCKS/{name}', 'w') for name in mine]
    for lock in locks:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    count, name, memory, seen = ctypes.c_int(), (ctypes.c_ubyte * 16)(), ctypes.c_ulonglong(), []
    assert cuda.cuInit(0) == 0 and cuda.cuDeviceGetCount(ctypes.byref(count)) == 0
    for device in range(count.value):
        assert cuda.cuDeviceGetUuid(name, device) == 0
        seen.append(f'GPU-{uuid.UUID(bytes=bytes(name))}')
    assert seen == mine, (seen, mine)
    if contexts != [os.getpid(), *seen]:
        for device in range(count.value):
            assert cuda.cuCtxCreate_v2(ctypes.byref(ctypes.c_void_p()), 0, device) == 0
        contexts = [os.getpid(), *seen]
    assert cuda.cuMemAlloc_v2(ctypes.byref(memory), ctypes.c_size_t((keep or 256) << 20)) == 0
    time.sleep(seconds)
    if not keep:
        assert cuda.cuMemFree_v2(memory) == 0
    return len(seen)
done = []
";

/// Cells of the short version; `NBOS_CELLS=200` runs as many as are promised.
const CELLS: u64 = 60;

const KERNELS: usize = 12;

fn on_gpus(gpus: u32, code: &str) -> Execute {
    let mut cell = Execute::new(code);
    cell.metadata = json!({"nbos": {"gpus": gpus}});
    cell
}

pub(super) async fn session(cluster: &Cluster) -> (Kernel, Cells) {
    let locks = cluster.path("locks");
    std::fs::create_dir_all(&locks).expect("the test's own directory");
    let kernel = cluster.kernel().await;
    let mut cells = kernel.open(Framing::V1).await;
    cells.ok(&WORK.replace("LOCKS", &locks.display().to_string())).await;
    (kernel, cells)
}

/// Runs a cell with GPUs, and gives what it printed and how long it took.
pub(super) async fn work(cells: &mut Cells, gpus: u32, code: &str) -> (String, Duration) {
    let began = Instant::now();
    let outcome = cells.run(&on_gpus(gpus, code)).await;
    assert!(outcome.is_ok(), "{code}: {:?}", outcome.reply);
    (outcome.stdout().trim().to_owned(), began.elapsed())
}

pub(super) async fn gpus(cluster: &Cluster) -> Vec<Gpu> {
    eventually("the host is listed", SHORT, async || {
        let hosts = cluster.client().hosts(SHORT).await.ok()?;
        hosts.into_iter().next().map(|host| host.gpus)
    })
    .await
}

pub(super) async fn pid(kernel: &Kernel) -> Option<u32> {
    kernel.record().await.replicas.first().and_then(|replica| replica.pid)
}

#[tokio::test]
async fn what_a_session_cannot_move_goes_when_another_needs_the_gpu() {
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    let mut cluster = drivers.cluster("");
    cluster.up().await;
    let (first, mut cells) = session(&cluster).await;
    work(&mut cells, 1, "done.append(work(keep=40_000))").await;
    let before = pid(&first).await;
    // Nobody needs the GPU: the process keeps what it has there, however long that is.
    stays("the process lives", Duration::from_secs(2), async || {
        before.is_some_and(is_alive)
    })
    .await;
    work(&mut cells, 1, "done.append(work())").await;
    assert_eq!(pid(&first).await, before, "two cells in a row run in one process");
    let gpu = &gpus(&cluster).await[0];
    assert_eq!(
        (gpu.state.as_str(), gpu.vacated.times),
        ("free", 0),
        "nothing was moved"
    );

    let (_, mut others) = session(&cluster).await;
    let (_, took) = work(&mut others, 1, "work(keep=60_000)").await;
    println!("another session had the GPU after {took:?}");
    assert!(took < LONG / 2, "it waited for the GPU: {took:?}");
    assert_eq!(
        work(&mut cells, 1, "done.append(work()); print(done)").await.0,
        "[1, 1, 1]"
    );
    assert_ne!(pid(&first).await, before, "its process was replaced");
    assert_eq!(drivers.suspensions(), [""; 0]);
    let gpu = &gpus(&cluster).await[0];
    assert_eq!(gpu.vacated.times, 2, "once for each change of hands");
}

#[tokio::test]
async fn heavy_memory_of_any_library_is_put_aside_for_others_and_comes_back() {
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    let mut cluster = drivers.cluster("[gpu]\nrelease = \"checkpoint\"");
    cluster.up().await;
    let (first, mut cells) = session(&cluster).await;
    work(&mut cells, 1, "done.append(work(keep=40_000))").await;
    // It cannot leave its process.
    cells.ok("import socket; line = socket.socket()").await;
    let before = pid(&first).await;
    let (_, mut others) = session(&cluster).await;
    let busy = tokio::spawn(async move { work(&mut others, 1, "work(6, keep=60_000)").await });
    holds("another session works", LONG, async || {
        gpus(&cluster).await[0].state == "leased"
    })
    .await;
    // Its own memory is not on the GPU, and a cell that provably uses none does not wait for it.
    let shown = "print(done, line.fileno() > 0)";
    assert_eq!(cells.ok(shown).await, "[1] True\n");
    assert_eq!(gpus(&cluster).await[0].state, "leased", "the other session works still");
    // This one asks for no GPU, and may need what the session has there.
    cells.ok("done.append(work())").await;
    assert!(busy.is_finished(), "it has waited for the GPU");
    assert_eq!(cells.ok(shown).await, "[1, 1] True\n");
    assert_eq!(pid(&first).await, before, "it is the same process");
    let pid = before.expect("it has run a cell");
    let calls = drivers.suspensions();
    for call in ["lock", "checkpoint", "restore", "unlock"] {
        let call = format!("{call} {pid}");
        assert!(calls.iter().any(|it| it.starts_with(&call)), "{call}: {calls:?}");
    }
}

#[tokio::test]
async fn heavy_a_session_that_the_driver_cannot_suspend_goes_on_in_another_process() {
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    let mut cluster = drivers.cluster("[gpu]\nrelease = \"checkpoint\"");
    cluster.up().await;
    let (_, mut others) = session(&cluster).await;
    // With the first the driver fails and with the second it hangs.
    for (switch, within) in [("managed", 20), ("linked", 50)] {
        let (kernel, mut cells) = session(&cluster).await;
        work(&mut cells, 1, "done.append(work(keep=40_000))").await;
        let before = pid(&kernel).await;
        drivers.burden(before.expect("it has run a cell"), switch);
        let (_, took) = work(&mut others, 1, "work()").await;
        println!("{switch}: another session had the GPU after {took:?}");
        assert!(
            took < Duration::from_secs(within),
            "{switch}: it waited for the GPU: {took:?}"
        );
        assert_eq!(
            work(&mut cells, 1, "done.append(work()); print(done)").await.0,
            "[1, 1]"
        );
        assert_ne!(pid(&kernel).await, before, "its process was replaced");
        kernel.delete().await;
    }
    holds("the GPU is in service", LONG, async || {
        gpus(&cluster).await[0].state == "free"
    })
    .await;
}

/// Starts a program that takes 9 GiB of the cell's GPU and stays; with `&` at the end of its command it loses its parent.
const TRAIN: &str = r#"
def train(ending=''):
    import shlex, subprocess, sys
    code = ("from ctypes import *; import time; c = CDLL('libcuda.so.1'); p = byref(c_void_p()); "
            "print(c.cuInit(0), c.cuCtxCreate_v2(p, 0, 0), c.cuMemAlloc_v2(p, c_size_t(9 << 30)), flush=True); time.sleep(600)")
    started = subprocess.Popen(shlex.join([sys.executable, '-c', code]) + ending, shell=True, stdout=subprocess.PIPE)
    assert started.stdout.readline() == b'0 0 0\n'
"#;

/// The driver would fail or hang on each of these processes.
#[tokio::test]
async fn heavy_child_processes_keep_their_gpus_and_managed_memory_leaves_without_the_driver() {
    let Some(drivers) = Drivers::with_gpus(4, &this_test()) else {
        return;
    };
    let mut cluster = drivers.cluster("[gpu]\nrelease = \"checkpoint\"");
    cluster.up().await;
    let managed = "work(keep=9_000); import ctypes as c\n\
                   assert c.CDLL('libcuda.so.1').cuMemAllocManaged(c.byref(c.c_void_p()), c.c_size_t(1 << 20), 1) == 0";
    let (mut sessions, mut kernels) = (Vec::new(), Vec::new());
    for code in ["train()", "work(); train()", "train(' &')", managed] {
        let (kernel, mut cells) = session(&cluster).await;
        work(&mut cells, 1, &format!("{TRAIN}{code}\ndone.append(7)")).await;
        kernels.extend(pid(&kernel).await);
        sessions.push(cells);
    }
    let before = drivers.used_by();
    assert_eq!(before.len(), 5, "all stay while no other session needs their GPUs");
    let (_, mut others) = session(&cluster).await;
    work(&mut others, 1, "work()").await;
    let gone: Vec<u32> = before.iter().copied().filter(|pid| !is_alive(*pid)).collect();
    assert_eq!(gone, kernels[3..], "only the process without work is replaced");
    before.into_iter().filter(|pid| !kernels.contains(pid)).for_each(kill_9);
    work(&mut others, 4, "work()").await;
    assert_eq!(drivers.suspensions(), [""; 0]);
    for cells in &mut sessions {
        assert_eq!(cells.ok("print(done)").await, "[7]\n");
    }
}

#[tokio::test]
async fn heavy_a_session_finds_other_gpus_under_the_same_numbers() {
    let Some(drivers) = Drivers::with_gpus(2, &this_test()) else {
        return;
    };
    let mut cluster = drivers.cluster("");
    cluster.up().await;
    let (_, mut cells) = session(&cluster).await;
    let where_am_i = "done.append(work()); import nbos_kernel; print(nbos_kernel.gpus()[0].uuid)";
    let (first, _) = work(&mut cells, 1, where_am_i).await;
    assert_eq!(
        work(&mut cells, 2, "print(work())").await.0,
        "2",
        "another process, which sees both"
    );
    // CUDA in a cell without GPUs finds none, and is no obstacle to the next cell.
    let none = "import ctypes; print(ctypes.CDLL('libcuda.so.1').cuInit(0))";
    let (_, mut others) = session(&cluster).await;
    assert_eq!(others.ok(none).await, "100\n", "CUDA_ERROR_NO_DEVICE");

    let busy = tokio::spawn(async move {
        let (uuid, _) = work(&mut others, 1, &format!("{where_am_i}; work(8)")).await;
        uuid
    });
    holds("another session works", LONG, async || {
        gpus(&cluster).await.iter().any(|gpu| gpu.state == "leased")
    })
    .await;
    let (second, _) = work(&mut cells, 1, where_am_i).await;
    let others = busy.await.expect("its cell ends");
    assert_ne!(second, others);
    println!("first on {first}, then on {second}, beside {others}");
    assert_eq!(cells.ok("print(len(done))").await, "2\n");
}

#[tokio::test]
async fn heavy_twelve_sessions_with_kills_never_work_on_one_gpu_at_once() {
    if let Some(drivers) = Drivers::with_gpus(4, &this_test()) {
        take_turns_with_kills(&drivers, "").await;
    }
}

#[tokio::test]
async fn heavy_twelve_suspended_sessions_with_kills_never_work_on_one_gpu_at_once() {
    if let Some(drivers) = Drivers::with_gpus(4, &this_test()) {
        take_turns_with_kills(&drivers, "[gpu]\nrelease = \"checkpoint\"").await;
        let suspensions = drivers.suspensions();
        println!("{} calls suspended or resumed a process", suspensions.len());
        assert!(suspensions.iter().any(|call| call.starts_with("restore")));
    }
}

/// Twelve sessions want four GPUs, and processes are killed meanwhile.
async fn take_turns_with_kills(drivers: &Drivers, options: &str) {
    let mut seed = Seed::announced();
    let mut cluster = drivers.cluster(options);
    cluster.up().await;
    let all = std::env::var("NBOS_CELLS").ok().and_then(|text| text.parse().ok());
    let each = all.unwrap_or(CELLS).div_ceil(KERNELS as u64);
    let mut sessions = Vec::new();
    for _ in 0..KERNELS {
        sessions.push(session(&cluster).await);
    }
    let began = Instant::now();
    let running = sessions.into_iter().enumerate().map(|(number, (kernel, mut cells))| {
        let mut seed = seed.fork();
        async move {
            let (mut done, mut killed) = (0, 0);
            for _ in 0..each {
                let gpus = [1, 1, 1, 2, 4][seed.between(0, 4) as usize];
                let keep = [0, 0, 0, 3_000][seed.between(0, 3) as usize];
                let milliseconds = seed.between(0, 60);
                let kill = seed.between(0, 9) == 0;
                // One session comes back for its memory with every seed, so that there is a process to resume.
                let (gpus, keep, kill) = if number == 0 {
                    (2, 3_000, false)
                } else {
                    (gpus, keep, kill)
                };
                let code = format!("done.append(work({milliseconds} / 1000, {keep}))");
                let victim = pid(&kernel).await.filter(|_| kill);
                let execute = on_gpus(gpus as u32, &code);
                let cell = cells.run(&execute);
                let outcome = match victim {
                    None => cell.await,
                    Some(pid) => {
                        let dies = async {
                            seed.moment(0..=200).await;
                            kill_9(pid);
                        };
                        tokio::join!(cell, dies).0
                    }
                };
                // A killed process costs its own cell at most.
                assert!(
                    outcome.is_ok() || victim.is_some(),
                    "{code} on {gpus}: {:?}",
                    outcome.reply
                );
                done += usize::from(outcome.is_ok());
                killed += usize::from(victim.is_some());
            }
            assert_eq!(cells.value("len(done)").await, json!(done), "{killed} kills");
            killed
        }
    });
    let killed: usize = join_all(running).await.into_iter().sum();
    println!(
        "{} cells with {killed} kills took {:?}",
        each * KERNELS as u64,
        began.elapsed()
    );
    holds("every GPU is in service", LONG, async || {
        gpus(&cluster).await.iter().all(|gpu| gpu.state == "free")
    })
    .await;
    assert!(
        !cluster.log("h1").contains("quarantined"),
        "a GPU was out of service for a while"
    );
}
