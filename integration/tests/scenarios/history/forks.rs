//! Forks, exports and imports: kernels that begin with another session.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream;
use nbos::client::{Access, Client, Execute, ForkOptions, Framing, ImportOptions, StartOptions};
use nbos_integration::{Cluster, Kernel, LONG, Person, SHORT, Shape, holds};
use nbos_objects::export::{self, Index};
use serde_json::json;

/// A session with a shared object, a class, a chunk, a secret and a variable that cannot be copied.
const PREPARE: &str = "
import nbos_kernel, os, random, socket, zlib
class Model:
    def twice(self): return 2 * len(weights)
weights = alias = [1, 2]
model, large = Model(), os.urandom(5_000_000)
check = zlib.crc32(large)
os.environ['API_KEY'] = 'secret'
pinned = socket.socket()";

const IS_WHOLE: &str = "[weights is alias, model.twice(), zlib.crc32(large) == check]";

fn one_node(extra: &str) -> Shape {
    Shape {
        nodes: 1,
        extra: format!("[cluster]\nreplicas = 1\n{extra}"),
        ..Shape::default()
    }
}

async fn fork(client: &Client, source: &Kernel) -> Kernel {
    let forked = client.fork(&source.id, &ForkOptions::default()).await;
    Kernel::new(client.clone(), forked.expect("a fork").id)
}

/// The kernels whose ids a command prints.
async fn made(cluster: &Cluster, arguments: &[&str]) -> Vec<Kernel> {
    let ended = cluster.nbos(arguments).await;
    assert_eq!(ended.code, Some(0), "{arguments:?}: {}", ended.stderr);
    let ids = ended.stdout.lines();
    ids.map(|id| Kernel::new(cluster.client(), id.to_owned())).collect()
}

/// Every file in the nodes' stores, with its inode.
fn chunk_files(cluster: &Cluster) -> BTreeSet<(PathBuf, u64)> {
    fn below(dir: &Path) -> Vec<(PathBuf, u64)> {
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        let files = entries.flat_map(|entry| match entry.metadata() {
            Ok(found) if found.is_file() => vec![(entry.path(), found.ino())],
            _ => below(&entry.path()),
        });
        files.collect()
    }
    let stores = cluster
        .nodes()
        .map(|node| cluster.node_dir(node.name()).join("objects"));
    // A file moves to another folder of its store when it is synced, and keeps its inode.
    let inodes = |dir: PathBuf| below(&dir).into_iter().map(move |(_, inode)| (dir.clone(), inode));
    stores.flat_map(inodes).collect()
}

#[tokio::test]
async fn a_fork_has_the_session_and_a_life_of_its_own() {
    let cluster = Cluster::start().await;
    let source = cluster.kernel().await;
    let mut cells = source.open(Framing::V1).await;
    cells.ok(PREPARE).await;
    cells.ok("%mark prepared").await;
    cells
        .ok("log = open('log.txt', 'w'); log.write('of the source'); weights.append(3)")
        .await;

    let forks = made(&cluster, &["fork", &source.id[..8], "-n", "2"]).await;
    let drawn = cells.value("random.random()").await;
    for (index, fork) in forks.iter().enumerate() {
        let mut own = fork.open(Framing::V1).await;
        assert_eq!(own.value(IS_WHOLE).await, json!([true, 6, true]));
        let found = own.value("[nbos_kernel.fork_index(), random.random(), os.environ['API_KEY']]");
        assert_eq!(found.await, json!([index, drawn, "secret"]));
        for placeholder in ["pinned.fileno()", "log.write('of a fork')"] {
            assert!(own.fails(placeholder).await.evalue.contains("NB09"), "{placeholder}");
        }
        own.ok("weights.clear()").await;
    }
    let found = cells.value("[weights, pinned.fileno() > 0, nbos_kernel.fork_index()]");
    assert_eq!(found.await, json!([[1, 2, 3], true, null]));

    let earlier = &made(&cluster, &["fork", &source.id, "--at", "prepared"]).await[0];
    let nowhere = cluster.nbos(&["fork", &source.id, "--at", "nowhere"]).await;
    assert!(nowhere.stderr.contains("NB0450"), "{nowhere:?}");
    for kernel in forks.iter().chain([&source]) {
        kernel.delete().await;
    }
    assert_eq!(earlier.visit().await.value(IS_WHOLE).await, json!([true, 4, true]));
}

#[tokio::test]
async fn an_export_comes_back_whole_and_a_bad_one_changes_nothing() {
    let cluster = Cluster::shaped(one_node("")).await;
    let (ada, bob) = (
        Person::at(&cluster, "h1", "ada").await,
        Person::at(&cluster, "h1", "bob").await,
    );
    let (source, mut cells) = ada.opens("a.ipynb").await;
    cells.ok(PREPARE).await;
    made(&cluster, &["export", &source.id, "a.nbos"]).await;
    let mode = fs::metadata(cluster.path("a.nbos"))
        .expect("the file")
        .permissions()
        .mode();
    assert_eq!(mode & 0o077, 0, "others can read it");

    let whole = fs::read(cluster.path("a.nbos")).expect("the file");
    let changed = |at: usize| {
        let mut bytes = whole.clone();
        bytes[at] ^= 1;
        bytes
    };
    let newer = export::head(&Bytes::from_static(br#"{"format": 2, "nbos": "9.0.0"}"#));
    for (bytes, code) in [
        (changed(2_000), "NB0468"),
        (changed(whole.len() - 100_000), "NB0468"),
        (whole[..whole.len() - 1_024].to_vec(), "NB0468"),
        (Vec::new(), "NB0468"),
        (newer.to_vec(), "NB0469"),
    ] {
        fs::write(cluster.path("bad.nbos"), bytes).expect("a file");
        let refused = cluster.nbos(&["import", "--trust", "bad.nbos"]).await;
        assert!(refused.code == Some(1) && refused.stderr.contains(code), "{refused:?}");
    }
    assert!(cluster.nbos(&["import", "a.nbos"]).await.stderr.contains("NB0471"));
    assert_eq!(cluster.client().cluster_kernels().await.expect("a list").len(), 1);

    // Across owners there is only the file.
    ada.client
        .share(&source.id, "bob", Some(Access::Run))
        .await
        .expect("a share");
    let path = format!("/api/cluster/kernels/{}", source.id);
    assert_eq!(bob.http.send("POST", &format!("{path}/forks"), b"{}").await.status, 403);
    assert_eq!(bob.http.send("GET", &format!("{path}/export"), b"").await.status, 403);
    let restore = bob
        .http
        .send("POST", "/api/cluster/imports?trust=true&restore=true", &whole);
    assert_eq!(restore.await.status, 403);
    let imported = bob.http.send("POST", "/api/cluster/imports?trust=true", &whole).await;
    assert_eq!(
        (imported.status, &imported.body["left_behind"]),
        (201, &json!(["pinned"]))
    );
    let his = Kernel::new(
        bob.client.clone(),
        imported.body["id"].as_str().expect("an id").to_owned(),
    );
    assert_eq!(his.record().await.owner, "bob");
    let mut cells = his.open(Framing::V1).await;
    assert_eq!(cells.value(IS_WHOLE).await, json!([true, 4, true]));
    let place = cells.value("['API_KEY' in os.environ, os.path.basename(os.getcwd())]");
    assert_eq!(place.await, json!([false, "bob"]));
    holds("the audit log has the export and the import", SHORT, async || {
        let log = fs::read_to_string(cluster.node_dir("h1").join("audit.log")).unwrap_or_default();
        log.contains(r#""secrets":false"#) && log.contains(&format!(r#""exported_from":"{}""#, source.id))
    })
    .await;

    let shared = cluster
        .nbos(&["export", &source.id, "b.nbos", "--only", "weights"])
        .await;
    assert!(shared.stderr.contains("`alias` shares objects") && !cluster.path("b.nbos").exists());
    made(
        &cluster,
        &["export", &source.id, "b.nbos", "--only", "check,os", "--secrets"],
    )
    .await;
    let part = &made(&cluster, &["import", "--trust", "b.nbos"]).await[0];
    let found = "[check > 0, 'large' in dir(), any('urand' + 'om' in cell for cell in In), os.environ['API_KEY']]";
    assert_eq!(
        part.visit().await.value(found).await,
        json!([true, false, false, "secret"])
    );
}

#[tokio::test]
async fn heavy_a_fork_waits_for_no_cell_and_wakes_no_source() {
    let cluster = Cluster::shaped(Shape {
        extra: "[idle]\nsleep_after = 3\n".to_owned(),
        ..Shape::default()
    })
    .await;
    let (client, source) = (cluster.client(), cluster.kernel().await);
    source.visit().await.ok("import nbos_kernel, os, time; step = 0").await;
    let training = "step = 1\nnbos_kernel.save()\nstep = 2\nopen('saved', 'w').close()\n\
        while not os.path.exists('forked'): time.sleep(0.02)\nprint(os.getcwd())";
    let directory = source.visit().await.value("os.getcwd()").await;
    let directory = Path::new(directory.as_str().expect("a path"));
    let forking = async {
        holds("the cell has saved", LONG, async || directory.join("saved").exists()).await;
        let fork = fork(&client, &source).await;
        assert_eq!(fork.visit().await.value("step").await, json!(1));
        // The source's cell ends only now, and sees the file because both have one directory.
        fork.visit().await.ok("open('forked', 'w').close()").await;
        fork.delete().await;
    };
    tokio::join!(async { source.visit().await.ok(training).await }, forking);

    cluster.hibernating(3, LONG).await;
    let fork = fork(&client, &source).await;
    assert_eq!(fork.visit().await.value("step").await, json!(2));
    let record = source.record().await;
    assert!(
        record.asleep && record.replicas.iter().all(|it| it.pid.is_none()),
        "{record:?}"
    );
}

#[tokio::test]
async fn heavy_a_fork_has_a_change_that_only_the_idle_pass_finds() {
    let cluster = Cluster::shaped(one_node("")).await;
    let source = cluster.kernel().await;
    let mut cells = source.open(Framing::V1).await;
    let prepare = "import ctypes, os; large = bytearray(os.urandom(60_000_000))\n\
        address = ctypes.addressof(ctypes.c_char.from_buffer(large))";
    cells.ok(prepare).await;
    for byte in 1..4 {
        cells.ok(&format!("ctypes.memset(address, {byte}, 8);")).await;
        let fork = fork(&cluster.client(), &source).await;
        assert_eq!(fork.visit().await.value("list(large[:8])").await, json!(vec![byte; 8]));
        fork.delete().await;
    }
}

#[tokio::test]
async fn heavy_eight_runs_start_from_one_session_and_use_eight_gpus() {
    let cluster = Cluster::shaped(Shape {
        nodes: 4,
        gpus: 2,
        ..Shape::default()
    })
    .await;
    let source = cluster.kernel().await;
    source
        .visit()
        .await
        .ok(&format!("{PREPARE}\nos.mkdir('runs'); import time"))
        .await;
    // No run ends before all eight hold a GPU.
    let train = "%%gpu 1\nopen(f\"runs/{nbos_kernel.gpus()[0].uuid}\", 'x').close()\n\
        while len(os.listdir('runs')) < 8: time.sleep(0.05)\nprint('result', rate * model.twice(), zlib.crc32(large) == check)";
    let cell = |source, tags: &[&str]| json!({"cell_type": "code", "metadata": {"tags": tags}, "source": source, "outputs": [], "execution_count": null});
    let cells = [cell("rate = 0", &["parameters"]), cell(train, &[])];
    let notebook = json!({"cells": cells, "metadata": {}, "nbformat": 4, "nbformat_minor": 4});
    fs::write(cluster.path("train.ipynb"), notebook.to_string()).expect("a notebook");
    let runs = (1..=8).map(async |rate: u32| {
        let line = format!(
            "run train.ipynb --from {} --gpus 1 -p rate {rate} -o {rate}.ipynb",
            source.id
        );
        made(&cluster, &line.split(' ').collect::<Vec<_>>()).await;
        let written = fs::read_to_string(cluster.path(&format!("{rate}.ipynb"))).expect("the output");
        assert!(written.contains(&format!("result {} True", 4 * rate)), "{written}");
    });
    join_all(runs).await;
    assert_eq!(cluster.client().kernels().await.expect("a list").len(), 1);
}

#[tokio::test]
async fn heavy_a_held_session_outlives_its_kernel_and_is_restored_in_another_cluster() {
    let mut cluster = Cluster::start().await;
    let ada = Person::at(&cluster, "h1", "ada").await;
    let (source, mut cells) = ada.opens("a.ipynb").await;
    cells.ok(PREPARE).await;
    source.settled().await;
    let client = cluster.client_of("h2");
    let held = client.hold_session(&source.id).await.expect("a hold");
    source.delete().await;
    let old = cluster.node("h1").kill_9();
    cluster.node("h1").restarted(old).await;
    let mut file = vec![export::head(&held.index)];
    for id in Index::from_json(&held.index).expect("an index").image.chunks() {
        let chunk = client.held_chunk(&held.hold, &id.to_string()).await;
        file.extend(export::entry(id, chunk.expect("a chunk")));
    }
    file.push(export::END);
    let unknown = client.held_chunk(&held.hold, &"0".repeat(64)).await;
    assert!(unknown.expect_err("no such chunk").to_string().contains("NB0467"));
    client.release_hold(&held.hold).await.expect("a release");
    cluster.stop().await;

    let mut other = Cluster::start().await;
    let mut options = ImportOptions::default();
    (options.trust, options.restore) = (true, true);
    for _repeated in 0..2 {
        let pieces = stream::iter(file.clone().into_iter().map(Ok));
        assert_eq!(
            other.client().import(pieces, &options).await.expect("a kernel").id,
            source.id
        );
    }
    let restored = Kernel::new(other.client(), source.id.clone());
    let record = restored.record().await;
    assert!(record.owner == "ada" && record.asleep, "{record:?}");
    other.kill_9_everything().await;
    other.up().await;
    other.whole().await;
    let mut cells = Kernel::new(other.client(), source.id.clone()).open(Framing::V1).await;
    assert_eq!(cells.value(IS_WHOLE).await, json!([true, 4, true]));
    let place = cells.value("[os.environ['API_KEY'], os.path.basename(os.getcwd())]");
    assert_eq!(place.await, json!(["secret", "ada"]));
}

#[tokio::test]
async fn heavy_forks_count_against_their_owners_limits() {
    let cluster = Cluster::shaped(one_node(
        "[users]\nlimits = [{ kernels = 2, stored_bytes = 8_000_000 }]",
    ))
    .await;
    let ada = Person::at(&cluster, "h1", "ada").await;
    let (source, mut cells) = ada.opens("a.ipynb").await;
    let mut options = ForkOptions::default();
    options.kernel_id = Some("7e57f04c-0000-4000-8000-000000000001".to_owned());
    let first = ada.client.fork(&source.id, &options).await.expect("a fork");
    assert_eq!(
        ada.client.fork(&source.id, &options).await.expect("the same").id,
        first.id
    );
    let is_refused = async || {
        let refused = ada.client.fork(&source.id, &ForkOptions::default()).await;
        assert_eq!(refused.expect_err("a limit").status(), Some(403));
    };
    is_refused().await;
    ada.client.delete_kernel(&first.id).await.expect("a deletion");
    cells.ok(PREPARE).await;
    is_refused().await;
    assert_eq!(ada.client.kernels().await.expect("a list").len(), 1);
}

#[tokio::test]
async fn heavy_a_fork_of_a_gibibyte_answers_at_once_and_sends_no_chunk() {
    let mut cluster = Cluster::shaped(Shape {
        nodes: 4,
        ..Shape::default()
    })
    .await;
    let without_gpus = StartOptions {
        gpus: Some(0),
        ..StartOptions::default()
    };
    let (client, source) = (cluster.client(), cluster.kernel_with(&without_gpus).await);
    let mut notebook = source.notebook(client.clone());
    let prepare = "import os\nlarge = bytearray(os.urandom(1 << 30)); total = sum(large[::4096]); x = 7";
    assert!(notebook.run_within(&Execute::new(prepare), 5 * LONG).await.is_ok());
    // A standby that has yet to apply the cell lacks nothing that it knows of.
    source.settled().await;
    holds("every host has all chunks", 5 * LONG, async || {
        source.record().await.replicas.iter().all(|it| it.lacks == Some(0))
    })
    .await;
    // The first fork waits for the idle pass.
    fork(&client, &source).await.delete().await;
    let (before, mut times) = (chunk_files(&cluster), Vec::new());
    assert!(before.len() >= 3 * 256);
    for _ in 0..5 {
        let began = Instant::now();
        let fork = fork(&client, &source).await;
        let forked = began.elapsed();
        fork.open(Framing::V1).await.ok("assert x == 7").await;
        times.push((began.elapsed(), forked));
        assert_eq!(chunk_files(&cluster), before, "a chunk was sent");
        fork.delete().await;
        #[expect(clippy::disallowed_methods, reason = "the machine rests between two measurements")]
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    println!("until the first cell's reply, and until the fork's answer: {times:.0?}");
    let most = Duration::from_millis(if cfg!(debug_assertions) { 1_000 } else { 250 });
    assert!(times.iter().any(|(time, _)| *time < most), "{times:?}");

    let last = fork(&client, &source).await;
    source.delete().await;
    cluster.kill_9_everything().await;
    cluster.up().await;
    let mut notebook = last.notebook(cluster.client());
    let check = Execute::new("assert sum(large[::4096]) == total");
    assert!(notebook.run_within(&check, 5 * LONG).await.is_ok());
}
