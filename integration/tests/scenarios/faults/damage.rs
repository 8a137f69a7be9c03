//! Stored state that is damaged, or restored from copies, heals from the other replicas.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use nbos::client::Execute;
use nbos_integration::{Cluster, Kernel, LONG, Shape, eventually, holds};
use serde_json::json;

use crate::support::lone_node::LoneNode;

/// Its cells count in `n`.
async fn session(cluster: &Cluster) -> Kernel {
    let kernel = cluster.kernel().await;
    kernel.visit().await.ok("n = 0").await;
    kernel
}

/// Returns the count when all replicas have it.
async fn count(kernel: &Kernel, cells: usize) -> serde_json::Value {
    let mut notebook = kernel.visit().await;
    for _ in 0..cells {
        notebook.ok("n += 1").await;
    }
    let count = notebook.value("n").await;
    kernel.settled().await;
    count
}

/// Shows that a replica is sound: it runs the cells and votes while another host is gone.
async fn counts(cluster: &Cluster, kernel: &Kernel, host: &str, expected: u64) {
    cluster.whole().await;
    kernel.settled().await;
    holds("no log is in trouble", LONG, async || {
        let tree = cluster.nbos(&["tree"]).await;
        tree.code == Some(0) && !tree.stdout.contains(" log ")
    })
    .await;
    kernel.handover(Some(host)).await;
    let _gone = cluster.other_than(&[host]).kill_for_good().await;
    let mut notebook = kernel.notebook(cluster.client_of(host));
    assert_eq!(notebook.value("n").await, json!(expected));
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    entries
        .flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] })
        .collect()
}

/// Returns the damaged content.
fn flip(path: &Path, at: usize) -> Vec<u8> {
    let mut bytes = fs::read(path).expect("the file is read");
    bytes[at] ^= 1;
    fs::write(path, &bytes).expect("the file is written");
    bytes
}

fn is_kept(cluster: &Cluster, host: &str, content: &[u8]) -> bool {
    let aside = files_below(&cluster.node_dir(host).join("consensus/aside"));
    aside
        .iter()
        .any(|file| fs::read(file).is_ok_and(|kept| kept == content))
}

/// Copies a node's directory as a snapshot of its disk would.
async fn back_up(cluster: &Cluster, host: &str) {
    let frozen = cluster.node(host).freeze().await;
    let copied = Command::new("cp")
        .arg("-a")
        .args([cluster.node_dir(host), cluster.path(host)])
        .status();
    assert!(copied.expect("cp runs").success());
    frozen.wake().await;
    cluster.whole().await;
}

fn restore(cluster: &Cluster, host: &str) {
    for part in ["consensus", "objects"] {
        let place = cluster.node_dir(host).join(part);
        fs::remove_dir_all(&place).expect("the newer state is deleted");
        fs::rename(cluster.path(host).join(part), place).expect("the copy takes its place");
    }
}

#[tokio::test]
async fn heavy_a_replica_with_a_damaged_snapshot_is_shown_and_learns_its_state_again() {
    let cluster = Cluster::start().await;
    let kernel = session(&cluster).await;
    let mut cells = kernel.visit().await;
    // The log keeps its last 64 entries, and a snapshot is made after 4 MiB.
    for cell in 0..45 {
        let code = if cell < 35 {
            "n += 1"
        } else {
            "import os; n += 1; a, b, c, d, e, f, g, h = (os.urandom(60_000) for _ in range(8))"
        };
        cells.ok(code).await;
    }
    drop(cells);
    let executor = kernel.executor().await;
    let host = cluster.other_than(&[&executor]).name().to_owned();
    let snapshot = eventually("a snapshot is made", LONG, async || {
        let is_it = |path: &PathBuf| {
            path.to_string_lossy().contains(&kernel.id) && path.extension().is_some_and(|it| it == "snapshot")
        };
        files_below(&cluster.node_dir(&host).join("consensus"))
            .into_iter()
            .find(is_it)
    })
    .await;
    count(&kernel, 1).await;
    let gone = cluster.node(&host).kill_for_good().await;
    let damaged = flip(&snapshot, 1_000);

    // The recovery needs the answers of both other replicas, so it lasts while one of them is away.
    let third = cluster.other_than(&[&executor, &host]).kill_for_good().await;
    gone.back().await;
    cluster.node(&host).logs("NB0309").await;
    let url = cluster.node(&executor).gateway();
    let shows = async |command, text: &str| {
        let token = fs::read_to_string(cluster.state_dir().join("secrets/token")).expect("the token");
        let shown = async || {
            cluster
                .nbos_alone(&[command, "--url", &url, "--token", token.trim()])
                .await
                .stdout
                .contains(text)
        };
        holds(&format!("`nbos {command}` shows `{text}`"), LONG, shown).await;
    };
    shows("tree", "NB0316").await;
    shows("kernels", "too few good replicas, 1 of 3").await;
    third.back().await;
    counts(&cluster, &kernel, &host, 46).await;
    assert!(is_kept(&cluster, &host, &damaged));
}

#[tokio::test]
async fn heavy_a_damaged_log_is_put_aside_unless_it_is_the_only_copy() {
    let cluster = Cluster::start().await;
    let kernel = session(&cluster).await;
    count(&kernel, 5).await;
    let segment = "consensus/log/0000000000000001.wal";
    let gone = cluster.node("h2").kill_for_good().await;
    let damaged = flip(&cluster.node_dir("h2").join(segment), 40);
    gone.back().await;
    cluster.node("h2").logs("NB0301").await;
    counts(&cluster, &kernel, "h2", 5).await;
    assert!(is_kept(&cluster, "h2", &damaged));
    drop(cluster);

    let mut alone = Cluster::shaped(Shape {
        nodes: 1,
        extra: "[cluster]\nreplicas = 1\n".to_owned(),
        ..Shape::default()
    })
    .await;
    alone.stop().await;
    let damaged = flip(&alone.node_dir("h1").join(segment), 40);
    let ended = alone.nbos(&["node", "h1", "--config", "cluster.toml"]).await;
    assert!(
        ended.code == Some(1) && ended.stderr.contains("error NB0301"),
        "{ended:?}"
    );
    assert!(fs::read(alone.node_dir("h1").join(segment)).is_ok_and(|stays| stays == damaged));
}

#[tokio::test]
async fn heavy_a_standby_that_is_restored_from_an_older_copy_catches_up() {
    let cluster = Cluster::start().await;
    let kernel = session(&cluster).await;
    count(&kernel, 5).await;
    let host = cluster.other_than(&[&kernel.executor().await]).name().to_owned();
    back_up(&cluster, &host).await;
    count(&kernel, 20).await;
    let gone = cluster.node(&host).kill_for_good().await;
    restore(&cluster, &host);
    gone.back().await;
    cluster.node(&host).logs("NB0318").await;
    counts(&cluster, &kernel, &host, 25).await;
}

#[tokio::test]
async fn heavy_copies_of_different_times_become_one_history() {
    let mut cluster = Cluster::start().await;
    let kernel = session(&cluster).await;
    for host in ["h1", "h2", "h3"] {
        count(&kernel, 10).await;
        // The control group has to differ too.
        let user = format!("before-{host}");
        cluster
            .client()
            .add_token(&user, nbos::client::UserRole::User)
            .await
            .expect("a token");
        if host == "h3" {
            cluster.kernel().await.delete().await;
        }
        back_up(&cluster, host).await;
    }
    cluster.kill_9_everything().await;
    ["h1", "h2", "h3"].iter().for_each(|host| restore(&cluster, host));

    // The two older copies go on alone.
    let nodes = ["h1", "h2"].map(|host| LoneNode::start(&cluster, host));
    holds("the kernel is there", LONG, async || {
        cluster.client_of("h1").cluster_kernel(&kernel.id).await.is_ok()
    })
    .await;
    let mut notebook = kernel.notebook(cluster.client_of("h1"));
    assert_eq!(notebook.value("n").await, json!(20));
    notebook.ok("n += 100").await;
    let third = LoneNode::start(&cluster, "h3");
    cluster.whole().await;
    kernel.settled().await;
    eventually("h3 takes over", LONG, async || {
        cluster.client_of("h1").handover(&kernel.id, Some("h3")).await.ok()
    })
    .await;
    assert_eq!(notebook.value("n").await, json!(120));
    assert!(third.log().contains("NB0318"));
    holds("h3 has the tokens of the others", LONG, async || {
        cluster
            .client_of("h3")
            .tokens()
            .await
            .is_ok_and(|tokens| tokens.len() == 2)
    })
    .await;
    assert!(!files_below(&cluster.node_dir("h3").join("consensus/aside")).is_empty());
    drop(nodes);
}

#[tokio::test]
async fn heavy_a_cell_that_names_a_variable_with_a_lost_chunk_is_told() {
    let mut cluster = Cluster::start().await;
    let kernel = session(&cluster).await;
    kernel
        .visit()
        .await
        .ok("import hashlib, os; big = bytearray(os.urandom(3_000_000))")
        .await;
    let chunks = |cluster: &Cluster, host| {
        let all = files_below(&cluster.node_dir(host).join("objects")).into_iter();
        all.filter(|file| file.metadata().is_ok_and(|found| found.len() > 1 << 20))
            .collect::<Vec<_>>()
    };
    let hosts = ["h1", "h2", "h3"];
    holds("all hosts have the chunk", LONG, async || {
        hosts.iter().all(|host| !chunks(&cluster, host).is_empty())
    })
    .await;
    kernel.settled().await;
    cluster.stop().await;
    hosts
        .iter()
        .flat_map(|host| chunks(&cluster, host))
        .for_each(|chunk| drop(flip(&chunk, 500_000)));
    cluster.up().await;
    let mut cells = kernel.visit().await;
    let untouched = cells.run(&Execute::new("print(n)")).await;
    assert_eq!(
        (untouched.stdout(), untouched.stderr()),
        ("0\n".to_owned(), String::new())
    );
    for code in [
        "hashlib.sha1(big)",
        "memoryview(big)",
        "isinstance(big, bytearray)",
        "def f(): return type(big)\nf()",
    ] {
        let said = cells.run(&Execute::new(code)).await.stderr();
        assert!(
            said.contains("'big'") && said.matches("NB0801").count() == 1,
            "{code}: {said}"
        );
    }
    cells.ok("big = 1").await;
    assert_eq!(cells.run(&Execute::new("big")).await.stderr(), "");
}
