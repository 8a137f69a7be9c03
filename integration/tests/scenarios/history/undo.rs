//! A session's history: `%undo` and its relatives, what they say, and what the points cost.
//!
//! `NBOS_HISTORY_MIB=1024` gives the large sessions the size of the targets.

use nbos::client::{Execute, Framing, Silent};
use nbos_integration::{Cells, Cluster, Kernel, LONG, Person, Shape, holds};
use serde_json::{Value, json};

const MIB: u64 = 1 << 20;

async fn cluster_with(extra: &str) -> Cluster {
    Cluster::shaped(Shape {
        extra: extra.to_owned(),
        ..Shape::default()
    })
    .await
}

async fn session(cluster: &Cluster) -> (Kernel, Cells) {
    let kernel = cluster.kernel().await;
    let mut cells = kernel.open_at(&cluster.client_of("h1"), Framing::V1).await;
    // The first cell that calls a library brings the settings with which the process has started.
    cells.ok("import json, os, random; os.getcwd()").await;
    (kernel, cells)
}

/// Runs a magic that must succeed. Gives `metadata.nbos.history` of its reply.
async fn report(cells: &mut Cells, magic: &str) -> Value {
    let outcome = cells.run(&Execute::new(magic)).await;
    assert!(outcome.is_ok(), "{magic}: {:?}", outcome.error());
    outcome.metadata["nbos"]["history"].clone()
}

/// The value of an expression, by a request that makes no point.
async fn peek(cells: &mut Cells, expression: &str) -> Value {
    let mut request = Execute::new(format!("print(__import__('json').dumps({expression}))"));
    request.silent = Silent::Yes;
    let outcome = cells.run(&request).await;
    serde_json::from_str(&outcome.stdout()).unwrap_or_else(|_| panic!("{expression}: {:?}", outcome.error()))
}

async fn refused(cells: &mut Cells, magic: &str, code: &str) -> String {
    let evalue = cells.fails(magic).await.evalue;
    assert!(evalue.starts_with(code), "{magic}: {evalue}");
    evalue
}

async fn points(cells: &mut Cells) -> usize {
    let timeline = cells.ok("%timeline").await;
    timeline.lines().filter(|line| line.starts_with('v')).count()
}

/// The most bytes that one host has in chunks.
fn on_disk(cluster: &Cluster) -> u64 {
    fn bytes_below(path: &std::path::Path) -> u64 {
        let Ok(entries) = std::fs::read_dir(path) else {
            return path.metadata().map_or(0, |it| it.len());
        };
        entries.flatten().map(|entry| bytes_below(&entry.path())).sum()
    }
    let hosts = ["h1", "h2", "h3"].map(|host| bytes_below(&cluster.node_dir(host).join("objects")));
    hosts.into_iter().max().unwrap_or_default()
}

fn large_mib() -> u64 {
    std::env::var("NBOS_HISTORY_MIB").map_or(256, |mib| mib.parse().expect("a number"))
}

/// Makes `big`, of which no two chunks are alike.
fn large(mib: u64) -> String {
    format!(
        "big = bytearray(os.urandom(1 << 20)) * {mib}\nfor i in range({mib}): big[i << 20:(i << 20) + 4] = os.urandom(4)"
    )
}

#[tokio::test]
async fn cells_and_restarts_are_undone_and_mistakes_are_refused() {
    let cluster = cluster_with("[history]\nmarks = 1").await;
    let (kernel, mut cells) = session(&cluster).await;
    cells.ok("frame = same = [1, 2]; gone = 7; random.seed(5)").await;
    cells.ok("%mark prepared").await;
    cells.ok("frame.append(random.random()); del gone; new = 1").await;
    cells.ok("frame").await;
    cells.ok("len(frame)").await;

    let undo = Execute::new("%undo");
    let first = cells.run(&undo).await;
    // A gateway passes each output on once.
    let again = kernel
        .open_at(&cluster.client_of("h3"), Framing::V1)
        .await
        .run(&undo)
        .await;
    let text = first.stdout();
    assert!(text.contains("before cell [3]: frame.append("), "{text}");
    assert!(
        text.contains("Changed: frame, same\nBack again: gone\nRemoved: new\n"),
        "{text}"
    );
    assert_eq!(first.metadata["nbos"]["history"]["fresh"], false);
    assert_eq!(first.metadata, again.metadata, "a repeated request acts once");
    let facts = "[frame, frame is same, gone, 'new' in globals(), random.getstate() == random.Random(5).getstate()]";
    for _ in 0..2 {
        assert_eq!(peek(&mut cells, facts).await, json!([[1, 2], true, 7, false, true]));
        kernel.handover(None).await;
    }
    assert!(cells.ok("%timeline").await.contains("before cell [3] (undone)"));
    cells.ok("%redo").await;
    assert_eq!(
        peek(&mut cells, "[len(frame), new, Out[5], _]").await,
        json!([3, 1, 3, 3])
    );

    cluster.client().restart(&kernel.id).await.expect("it restarts");
    assert_eq!(peek(&mut cells, "'frame' in globals()").await, false);
    assert_eq!(report(&mut cells, "%undo").await["fresh"], true);
    let outcome = cells.run(&Execute::new("print(len(same), In[4])")).await;
    assert_eq!(
        (outcome.stdout().trim(), outcome.execution_count()),
        ("3 frame", Some(6))
    );

    refused(&mut cells, "%checkout nowhere", "NB0450").await;
    refused(&mut cells, "%undo 99", "NB0450").await;
    refused(&mut cells, "%undo twice", "NB0451").await;
    refused(&mut cells, "%mark second", "NB0453").await;
    let misplaced = cells.run(&Execute::new("pass\n%undo")).await;
    assert!(!misplaced.is_ok() && misplaced.stderr().contains("NB0451"));
    cells.ok("%forget").await;
    assert_eq!(points(&mut cells).await, 1, "the mark stays");
    refused(&mut cells, "%undo", "NB0450").await;
    cells.ok("%checkout prepared").await;
    assert_eq!(peek(&mut cells, "same").await, json!([1, 2]));
    cells.ok("%forget --all").await;
    refused(&mut cells, "%redo", "NB0450").await;

    cells.ok("import socket; one, other = socket.socketpair()").await;
    cells.ok("os.environ['STAGE'] = 'late'").await;
    let why = refused(&mut cells, "%undo", "NB0452").await;
    assert!(why.contains("environ") && why.contains("`one`"), "{why}");
    assert_eq!(
        report(&mut cells, "%undo --force").await["lost"],
        json!(["one", "other"])
    );
    assert_eq!(peek(&mut cells, "os.environ.get('STAGE')").await, Value::Null);

    cells.ok("log = open('log.txt', 'w'); log.write('a')").await;
    cells.ok("log.write('bc'); log.flush()").await;
    assert!(cells.run(&Execute::new("%undo")).await.stderr().contains("NB0454"));
    assert!(cells.fails("log.write('x')").await.evalue.contains("open it again"));
    assert_eq!(peek(&mut cells, "open('log.txt').read()").await, "abc");
}

#[tokio::test]
async fn heavy_the_reply_names_what_cannot_go_back() {
    let cluster = Cluster::start().await;
    let (kernel, mut cells) = session(&cluster).await;
    cells.ok("import socket; kept, deleted = socket.socketpair()").await;
    cells.ok("deleted.send(b'x'); del deleted; x = 1").await;
    let undone = report(&mut cells, "%undo").await;
    assert_eq!(
        (&undone["kept"], &undone["lost"]),
        (&json!(["kept"]), &json!(["deleted"]))
    );
    cells.ok("assert kept.recv(1) == b'x'").await;
    assert_eq!(cells.fails("deleted.send(b'x')").await.ename, "PinnedError");
    cells.ok("del kept, deleted").await;

    // No capture sees this change, and the undo comes before the idle pass.
    let hides = "import ctypes; hidden = bytearray(b'a' * 5_000_000)\n\
        address = ctypes.addressof(ctypes.c_char.from_buffer(hidden))\n\
        slow = [[i] for i in range(50_000)]";
    cells.ok(hides).await;
    cells.ok("%mark clean").await;
    cells.ok("ctypes.memset(address, 98, 1)").await;
    assert_eq!(
        report(&mut cells, "%checkout clean").await["changed"],
        json!(["hidden"])
    );
    assert_eq!(peek(&mut cells, "hidden[0]").await, 97);

    let opens = "files = {'written': open('w.txt', 'w'), 'appended': open('a.txt', 'a'), 'count': 0}";
    cells.ok(opens).await;
    cells
        .ok("files['written'].write('new'); files['appended'].write('new')")
        .await;
    cells.ok("%undo").await;
    // A process that is built later does not open the file either.
    cluster.node(&kernel.executor().await).kill_9();
    let mut notebook = kernel.notebook(cluster.client());
    notebook.run(&Execute::new("os._exit(1)")).await;
    let outcome = notebook.run(&Execute::new("files['written'].write('x')")).await;
    assert_eq!(outcome.error().expect("a placeholder").ename, "PinnedError");
    notebook
        .ok("files['appended'].write('er'); files['appended'].flush()")
        .await;
    assert_eq!(
        notebook.value("[open(it).read() for it in ('w.txt', 'a.txt')]").await,
        json!(["new", "newer"])
    );
}

#[tokio::test]
async fn heavy_a_hundred_small_changes_of_a_large_variable_share_its_chunks_and_outlive_everything() {
    let (mut cluster, mib) = (Cluster::start().await, large_mib());
    let (kernel, mut cells) = session(&cluster).await;
    cells.ok(&format!("{}\nbig[100:200] = bytes(100)", large(mib))).await;
    for step in 0..100 {
        cells.ok(&format!("big[{}] = 1", 100 + step)).await;
    }
    kernel.settled().await;
    let (timeline, taken) = (cells.ok("%timeline").await, on_disk(&cluster) / MIB);
    println!("{mib} MiB and 100 changes take {taken} MiB on a host");
    assert!(taken <= mib + 512, "{taken} MiB");
    cluster.kill_9_everything().await;
    cluster.up().await;
    let mut cells = kernel.open(Framing::V1).await;
    assert_eq!(cells.ok("%timeline").await, timeline);
    // Each checkout has the point's own chunk settled on a majority. Few are loaded, because that reads the whole variable.
    for step in (0..100).rev() {
        cells.ok(&format!("%checkout {}", step + 3)).await;
        if step % 33 == 0 {
            assert_eq!(peek(&mut cells, "sum(big[100:200])").await, step);
        }
    }
}

#[tokio::test]
async fn heavy_a_training_that_rewrites_its_state_stays_within_the_bound() {
    let (cluster, mib) = (cluster_with("[history]\nold_at_least = 0").await, large_mib() / 2);
    let (_kernel, mut cells) = session(&cluster).await;
    cells.ok(&large(mib)).await;
    for step in 1..=8 {
        let rewrites = format!("for i in range({mib}): big[(i << 20) + 9] = {step}");
        cells.ok(&rewrites).await;
        assert_eq!(points(&mut cells).await, 1 + usize::from(step == 1) * 2);
    }
    let most = mib * MIB * 5 / 2;
    holds("old chunks are gone", LONG, async || on_disk(&cluster) <= most).await;
    cells.ok("print('a small cell')").await;
    cells.ok("%undo").await;
    assert_eq!(peek(&mut cells, "sorted(set(big[9::1 << 20]))").await, json!([7]));
    cells.ok("%forget --all").await;
    let most = mib * MIB * 5 / 4;
    holds("forgotten chunks are gone", LONG, async || on_disk(&cluster) <= most).await;
}

#[tokio::test]
async fn heavy_points_survive_sleep_and_the_move_of_every_replica() {
    let cluster = Cluster::shaped(Shape {
        nodes: 6,
        extra: "[idle]\nsleep_after = 3\n[history]\nasleep_points = 2".to_owned(),
        ..Shape::default()
    })
    .await;
    let (kernel, mut cells) = session(&cluster).await;
    for step in 0..5 {
        cells.ok(&format!("big = bytes([{step}]) * 1_000_000")).await;
        if step == 0 {
            cells.ok("%mark first").await;
        }
    }
    holds("the session sleeps", LONG, async || kernel.record().await.asleep).await;
    assert_eq!(points(&mut cells).await, 3);
    drop(cells);
    let old: Vec<String> = kernel.record().await.replicas.into_iter().map(|it| it.host).collect();
    let free = cluster.nodes().filter(|node| !old.iter().any(|it| it == node.name()));
    for (from, to) in old.iter().zip(free) {
        let moved = cluster.client().migrate(&kernel.id, Some(from), Some(to.name())).await;
        moved.expect("the replica moves");
    }
    let mut cells = kernel.open(Framing::V1).await;
    for (magic, value) in [("%undo", 3), ("%checkout first", 0)] {
        cells.ok(magic).await;
        assert_eq!(peek(&mut cells, "big[-1]").await, value);
    }
}

#[tokio::test]
async fn heavy_points_give_way_to_a_quota_and_a_mark_stays() {
    let cluster = cluster_with(&format!("[[users.limits]]\nstored_bytes = {}\n", 40 * MIB)).await;
    let (_kernel, mut cells) = Person::at(&cluster, "h1", "ada").await.opens("a").await;
    let make = |seed: u32| format!("import random; big = random.Random({seed}).randbytes(8 << 20)");
    cells.ok(&make(0)).await;
    cells.ok("%mark first").await;
    for seed in 1..=12 {
        cells.ok(&make(seed)).await;
    }
    // The quota has room for five versions, of which one is live.
    assert!(points(&mut cells).await <= 5);
    holds("old chunks are gone", LONG, async || on_disk(&cluster) <= 41 * MIB).await;
    for (magic, seed) in [("%undo", 11), ("%checkout first", 0)] {
        cells.ok(magic).await;
        let is_it = format!("big == random.Random({seed}).randbytes(8 << 20)");
        assert_eq!(peek(&mut cells, &is_it).await, true);
    }
}

#[tokio::test]
async fn heavy_an_import_goes_back_with_the_settings_that_it_made_and_a_thread_is_named() {
    let cluster = Cluster::start().await;
    let (kernel, mut cells) = session(&cluster).await;
    let site = cluster.path("site-packages");
    std::fs::create_dir(&site).expect("a directory");
    std::fs::write(site.join("eager.py"), "import os; os.environ['EAGER'] = '1'").expect("a module");
    cells.ok(&format!("import sys, xml; sys.path.append({site:?})")).await;
    let is_there = "['eager' in sys.modules, 'EAGER' in os.environ]";
    cells.ok("import eager").await;
    assert_eq!(report(&mut cells, "%undo").await["settings"], json!(["environ"]));
    assert_eq!(peek(&mut cells, is_there).await, json!([false, false]));
    cells.ok("%redo").await;
    assert_eq!(peek(&mut cells, is_there).await, json!([true, true]));

    // A process that goes on keeps the module, so the second import loads nothing. A new process needs it all the same.
    cells.ok("import xml.dom.minidom; x = 1").await;
    assert_eq!(report(&mut cells, "%undo").await["fresh"], false);
    cells.ok("import xml.dom.minidom").await;
    let mut notebook = kernel.notebook(cluster.client());
    let executor = kernel.executor().await;
    notebook.run(&Execute::new("os._exit(1)")).await;
    notebook.ok("xml.dom.minidom.Document()").await;
    assert_eq!(kernel.executor().await, executor, "its process is built from the log");

    // The library's table shares the class with the variable, so both are in one group.
    cells
        .ok("import copyreg\nclass P: pass\ndef reduce(p): return P, ()")
        .await;
    cells.ok("copyreg.pickle(P, reduce); reduce.kept = P.kept = []").await;
    assert_eq!(
        report(&mut cells, "%undo").await["settings"],
        json!(["registry:copyreg"])
    );
    assert_eq!(peek(&mut cells, "P in copyreg.dispatch_table").await, false);

    let counts = "import threading, time\ndef count():\n    while True: n[0] += 1; time.sleep(0.01)\n\
        n = [0]; threading.Thread(target=count, name='counter', daemon=True).start()";
    cells.ok(counts).await;
    cells.ok("x = 2").await;
    assert_eq!(report(&mut cells, "%undo").await["work"], json!(["thread 'counter'"]));
}
