//! One user's worst cells beside another user's ordinary ones, on a cluster under a cap. `just worst-cell` measures the times.

use std::time::{Duration, Instant};

use nbos::client::{Client, Execute};
use nbos_integration::{Cells, LONG, SHORT, Walled, holds};
use serde_json::json;

use crate::security::isolation::next;

const LIMITS: &str = "max_processes = 150\n[[users.limits]]\nmemory = 419430400";

/// One for each worst cell, since a restraint outlasts its cell.
const NEIGHBOURS: [&str; 5] = ["ada", "carl", "dora", "eve", "finn"];

/// Each says when it is at its worst, and goes on until its kernel is deleted. The number is the weight that the helper leaves its user.
const WORST: [(&str, u64, &str); 5] = [
    (
        "40 busy processes a core",
        25,
        "for _ in range(40 * len(os.sched_getaffinity(0))): subprocess.Popen(['sh', '-c', 'while :; do :; done'])\nworst(); time.sleep(600)",
    ),
    (
        "fork loop",
        25,
        "while True:\n    try: os.posix_spawnp('sleep', ['sleep', '600'], {})\n    except BlockingIOError: worst()",
    ),
    (
        "memory",
        25,
        "while True:\n    if subprocess.run([sys.executable, '-Sc', 'b\"x\" * (1 << 30)']).returncode == -9: worst()",
    ),
    ("endless output", 25, "worst()\nwhile True: print('x' * 999)"),
    (
        "full /tmp",
        100,
        "assert 'No space' in subprocess.getoutput('LC_ALL=C head -c 1G /dev/zero > /tmp/full')\nworst(); time.sleep(600)",
    ),
];

/// The first needs a thread, a process and room for chunks; the second needs 200 ms of a processor, whose speed may vary meanwhile.
const ORDINARY: [&str; 2] = [
    "threading.Thread(target=int).start(); subprocess.run('true', check=True); x = os.urandom(800_000)",
    "end = time.thread_time() + 0.2\nwhile time.thread_time() < end: x = sum(range(50_000))",
];

const IMPORTS: &str = "import functools, os, subprocess, sys, threading, time";

/// The median time of each ordinary cell, all of which must succeed.
async fn work(cells: &mut Cells) -> Vec<Duration> {
    let rounds = std::env::var("NBOS_ROUNDS").map_or(1, |rounds| rounds.parse().expect("a number"));
    let mut medians = Vec::new();
    for code in ORDINARY {
        let mut times = Vec::new();
        for _ in 0..rounds {
            let began = Instant::now();
            cells.ok(code).await;
            times.push(began.elapsed());
        }
        times.sort_unstable();
        medians.push(times[rounds / 2]);
    }
    medians
}

#[tokio::test]
async fn heavy_one_users_worst_cell_makes_no_cell_of_another_fail() {
    let Some(walled) = Walled::start(
        3,
        "user",
        &format!("pool = {{ policy = 'minimum', size = 0 }}\n{LIMITS}"),
    )
    .await
    else {
        return;
    };
    let bob = walled.user("bob").await;
    let (his, mut cells) = walled.session(&bob, "python3").await;
    cells.ok(IMPORTS).await;
    his.settled().await;
    let (host, process) = (his.executor().await, cells.value("os.getpid()").await);
    for ((what, weight, code), name) in WORST.into_iter().zip(NEIGHBOURS) {
        let (hers, mut worst) = walled.session(&walled.user(name).await, "python3").await;
        worst.ok(IMPORTS).await;
        hers.settled().await;
        hers.handover(Some(&host)).await;
        let alone = work(&mut cells).await;
        let cell = Execute::new(format!("worst = functools.cache(lambda: display('worst'))\n{code}"));
        let request = cell.request(worst.connection.session());
        worst.connection.send(&request).await.expect("sent");
        next(&mut worst, "display_data").await;
        let reader = tokio::spawn(async move { while worst.connection.recv().await.is_ok() {} });
        let beside = work(&mut cells).await;
        println!("{what}: alone {alone:.0?}, beside it {beside:.0?}");
        holds(what, SHORT, async || walled.weight(&host, name) == weight).await;
        assert_eq!(walled.weight(&host, "bob"), 100);
        let (new, mut first) = walled.session(&bob, "python3").await;
        first.ok("pass").await;
        new.delete().await;
        hers.delete().await;
        reader.abort();
        let is_calm = async || walled.processes().iter().all(|it| it.command.contains("python"));
        holds("her processes end with her kernel", SHORT, is_calm).await;
    }
    assert_eq!(cells.value("os.getpid()").await, process);
    // Her zygote keeps her cgroup.
    let is_released = async || walled.weight(&host, NEIGHBOURS[0]) == 100;
    holds("her weight comes back", LONG, is_released).await;
}

#[tokio::test]
async fn heavy_a_cell_that_fills_the_disk_is_ended_and_leaves_room_for_others() {
    let Some(walled) = Walled::start(3, "user", "").await.filter(|_| Walled::has_disks()) else {
        return println!("skipped: it needs isolation and loop devices");
    };
    let (his, mut bob) = walled.session(&walled.user("bob").await, "python3").await;
    let (hers, mut ada) = walled.session(&walled.user("ada").await, "python3").await;
    for cells in [&mut ada, &mut bob] {
        cells.ok(IMPORTS).await;
    }
    hers.settled().await;
    hers.handover(Some(&his.executor().await)).await;
    his.settled().await;
    let alone = work(&mut bob).await;
    for fills in [
        // `numpy.save` also asks for the room first, and writes where that is not supported.
        "subprocess.run('touch full; fallocate --keep-size --length 2G full; cat /dev/zero >> full', shell=True)",
        "with open('more', 'wb') as file:\n    while True: file.write(os.urandom(1 << 16))",
        "os.mkdir('many')\nfor name in range(1 << 20): subprocess.run(f'head -c 256K /dev/zero > many/{name}', shell=True)",
    ] {
        let told = ada.fails(fills).await.evalue;
        assert!(told.contains("NB0443"), "{fills}: {told}");
        bob.ok("with open('model', 'ab') as file: file.write(os.urandom(2 << 20))")
            .await;
    }
    println!("full disk: alone {alone:.0?}, beside it {:.0?}", work(&mut bob).await);
    ada.ok(
        "subprocess.run('rm -r full more many && head -c 200M /dev/zero > again && rm again', shell=True, check=True)",
    )
    .await;
    his.handover(None).await;
    assert_eq!(bob.value("os.path.getsize('model')").await, 6 << 20);
}

#[tokio::test]
async fn heavy_uploads_and_copies_leave_room_for_others_too() {
    const MIB: u64 = 1 << 20;
    let Some(walled) = Walled::start(1, "user", "").await else {
        return;
    };
    let (ada, bob) = (walled.user("ada").await, walled.user("bob").await);
    let disk = walled.path_on("h1", "notebooks");
    let room = || {
        let found = nix::sys::statvfs::statvfs(&disk).expect("the disk");
        found.blocks_available() * found.fragment_size()
    };
    let ballast = std::fs::File::create(disk.join("ballast")).expect("a file");
    nix::fcntl::posix_fallocate(&ballast, 0, (room() - 14 * MIB).cast_signed()).expect("a nearly full disk");
    let mib = "AAAA".repeat(MIB as usize / 3);
    let is_refused = |error: nbos::client::Error| {
        let is_told = error.to_string().contains("MiB of the disk are kept for other users");
        assert!(error.status() == Some(507) && is_told, "{error}");
    };
    let copy = async |user: &Client, from: &str| user.post("/api/contents", &json!({"copy_from": from}), SHORT).await;

    let mut chunk = 1;
    is_refused(loop {
        match ada.upload("large", &mib, Some(chunk)).await {
            Ok(_) => chunk += 1,
            Err(error) => break error,
        }
    });
    assert!((6..=8).contains(&chunk) && room() > 13 * MIB, "{chunk}, {}", room());
    ada.upload("small", &mib, None)
        .await
        .expect("the refused upload has given its room back");
    is_refused(loop {
        if let Err(error) = copy(&ada, "small").await {
            break error;
        }
    });
    is_refused(ada.upload("more", &mib, None).await.expect_err("she has her half"));
    ada.upload("small", &mib, None).await.expect("it does not grow");
    ada.upload("work.ipynb", &mib, None)
        .await
        .expect("she can save her work");
    bob.upload("his", &mib, None).await.expect("he has room");
    copy(&bob, "his").await.expect("he has room");
}

/// Runs out of memory; gives the message.
async fn runs_out(cells: &mut Cells) -> String {
    cells.ok("x = 'kept'").await;
    let told = cells.fails("x = [b'x' * (1 << 20) for _ in range(1_000)]").await.evalue;
    let had = told
        .split_once("NB0440: it ran out of memory at ")
        .and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
    assert!(had.is_some_and(|mib: u32| (150..500).contains(&mib)), "{told}");
    assert_eq!(cells.value("x").await, "kept");
    let killed = cells.fails("import os; os.kill(os.getpid(), 9)").await.evalue;
    assert!(killed.contains("(signal: 9 (SIGKILL));"), "{killed}");
    told
}

#[tokio::test]
async fn a_cell_beyond_its_users_memory_says_so_and_the_session_goes_on() {
    let Some(walled) = Walled::start(1, "sandbox", &format!("zygote = false\n{LIMITS}")).await else {
        return;
    };
    let (_, mut cells) = walled.session(&walled.user("ada").await, "python3").await;
    // A running generator stays in its process, so that no capture copies what it holds.
    cells.ok("def hold():\n    held = []\n    while True: yield held.append(b'x' * (20 << 20))\nholder = hold(); next(holder)").await;
    let mut warnings = Vec::new();
    for _ in 0..16 {
        let more = Execute::new("holder.send(None)");
        warnings.push(cells.run(&more).await.stderr());
        if warnings.concat().contains("NB0642") {
            break;
        }
    }
    assert!(
        warnings.len() > 5 && warnings.concat().contains("of user ada are in use"),
        "{warnings:?}"
    );
    assert_eq!(
        cells.run(&Execute::new("holder.close(); del holder")).await.stderr(),
        "",
        "it is said once"
    );
    let told = runs_out(&mut cells).await;
    assert!(told.contains("may have 400 MiB"), "{told}");
}

#[tokio::test]
async fn heavy_a_cell_beyond_its_hosts_memory_says_so_without_isolation() {
    for keys in ["zygote = true", "zygote = false"] {
        let Some(walled) = Walled::start(1, "none", keys).await else {
            return;
        };
        walled.cap().limit_memory(Some(400 << 20)).expect("a small host");
        let told = runs_out(&mut walled.session(&walled.admin(), "python3").await.1).await;
        assert!(told.contains("its host had no more"), "{told}");
    }
}

#[tokio::test]
async fn heavy_the_guard_ends_the_largest_kernel_before_linux_ends_any() {
    for level in ["none", "user"] {
        let started = Walled::with_variables(1, level, "[gateway]\nlab = false", &[], "NBOS_MEMORY_GUARD=true");
        let Some(walled) = started.await else {
            return;
        };
        walled.cap().limit_memory(Some(1 << 30)).expect("a small host");
        let (_, mut modest) = walled.session(&walled.user("bob").await, "python3").await;
        let (_, mut greedy) = walled.session(&walled.user("ada").await, "python3").await;
        let pid = modest.value("__import__('os').getpid()").await;
        greedy.ok("import time; x = 'kept'").await;
        // The cell stays below the limit, so Linux would let it sleep.
        let told = greedy.fails("x = b'x' * (740 << 20); time.sleep(600)").await.evalue;
        assert!(told.contains("NB0440: it ran out of memory at "), "{told}");
        assert_eq!(greedy.value("x").await, "kept");
        assert_eq!(modest.value("__import__('os').getpid()").await, pid);
    }
}
