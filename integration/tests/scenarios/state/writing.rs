//! Large changes: replaced chunks go at once, equal chunks are stored once, and a process gets no chunk by its name alone.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use nbos::client::{Execute, Framing};
use nbos_integration::{Cells, Cluster, LONG, Person, Shape, holds, small_disks_work};
use serde_json::json;

/// MiB that the store leaves to the log on every disk.
const RESERVE: u64 = 256;

/// A cell that makes `w` of so many MiB. The same seed gives the same bytes. Its chunks differ, and do not compress.
fn weights(seed: u32, mib: u64) -> String {
    format!(
        "import random; w = bytearray(random.Random({seed}).randbytes(1 << 20)) * {mib}\nfor i in range({mib}): w[i << 20] = 0; w[(i << 20) + 1] = i"
    )
}

/// The MiB of all files in a host's store, those that wait for reuse included.
fn stored_mib(cluster: &Cluster, host: &str) -> u64 {
    let folders = ["fresh", "blobs"].map(|folder| cluster.node_dir(host).join("objects").join(folder));
    let files = folders.iter().flat_map(|folder| fs::read_dir(folder).expect("a store"));
    // A file that is moved meanwhile is counted once.
    let sizes = files.filter_map(|file| file.ok()?.metadata().ok());
    let sizes: BTreeMap<u64, u64> = sizes.map(|file| (file.ino(), file.len())).collect();
    sizes.values().sum::<u64>() >> 20
}

/// Changes every chunk of `w` again and again. Returns the most MiB that one of the hosts has stored meanwhile.
async fn steps(cluster: &Cluster, cells: &mut Cells, hosts: &[&str], count: u32) -> u64 {
    let mut most = 0;
    for step in 0..count {
        let run = Execute::new("for i in range(0, len(w), 1 << 20): w[i] += 1");
        let work = cells.run(&run);
        tokio::pin!(work);
        let outcome = loop {
            if let Ok(outcome) = tokio::time::timeout(Duration::from_millis(20), &mut work).await {
                break outcome;
            }
            most = hosts.iter().map(|host| stored_mib(cluster, host)).fold(most, u64::max);
        };
        assert!(outcome.is_ok(), "step {step}: {:?}", outcome.reply);
        assert!(
            !outcome.stderr().contains("NB0802"),
            "step {step}: {}",
            outcome.stderr()
        );
    }
    most
}

#[tokio::test]
async fn heavy_rewrites_of_an_array_go_on_without_a_wait_on_disks_that_hold_few_of_them() {
    if !small_disks_work() {
        return;
    }
    let hosts = ["h1", "h2", "h3"];
    let cluster = Cluster::shaped(Shape {
        small_disks: hosts.map(|host| (host.to_owned(), RESERVE + 200)).into(),
        ..Shape::default()
    })
    .await;
    let kernel = cluster.kernel().await;
    let mut cells = kernel.open(Framing::V1).await;
    cells.ok(&weights(1, 16)).await;
    for host in hosts {
        cluster.leave_room(host, RESERVE + 64);
    }
    steps(&cluster, &mut cells, &hosts, 12).await;
    kernel.handover(None).await;
    assert_eq!(cells.value("list(set(w[::1 << 20]))").await, json!([12]));
}

#[tokio::test]
async fn heavy_a_disk_holds_little_more_than_two_versions_also_while_a_host_is_away() {
    let shape = Shape {
        // The history of a larger session is bounded by that session's size alone.
        extra: "[history]\nold_at_least = 0\n".to_owned(),
        ..Shape::default()
    };
    let (mib, cluster) = (192, Cluster::shaped(shape).await);
    let kernel = cluster.kernel().await;
    let mut cells = kernel.open(Framing::V1).await;
    cells.ok("pass").await;
    kernel.settled().await;
    kernel.handover(Some("h1")).await;
    cells.ok(&weights(1, mib)).await;
    let most = steps(&cluster, &mut cells, &["h1", "h2", "h3"], 20).await;
    println!("{most} MiB for a session of {mib}");
    assert!(most <= mib * 5 / 2, "{most} MiB for a session of {mib}");

    let frozen = cluster.node("h3").freeze().await;
    let most = steps(&cluster, &mut cells, &["h1", "h2"], 8).await;
    assert!(most <= mib * 4, "{most} MiB while a host is away");
    frozen.wake().await;
    cluster.whole().await;
    kernel.settled().await;
    kernel.handover(Some("h3")).await;
    assert_eq!(cells.value("list(set(w[::1 << 20]))").await, json!([28]));
}

#[tokio::test]
async fn heavy_a_model_that_ten_sessions_of_two_users_load_is_stored_once() {
    let (mib, cluster) = (64, Cluster::start().await);
    let people = [
        Person::at(&cluster, "h1", "ada").await,
        Person::at(&cluster, "h2", "bob").await,
    ];
    for (number, person) in people.iter().cycle().take(10).enumerate() {
        let (_, mut cells) = person.opens(&format!("{number}.ipynb")).await;
        cells.ok(&weights(7, mib)).await;
    }
    for host in ["h1", "h2", "h3"] {
        let has_one_copy = async || (mib..mib + 4).contains(&stored_mib(&cluster, host));
        holds("a host has one copy", LONG, has_one_copy).await;
    }
}

#[tokio::test]
async fn a_chunk_without_its_bytes_is_refused_alike_whether_or_not_another_session_has_it() {
    let cluster = Cluster::start().await;
    let (owner, other) = (cluster.kernel().await, cluster.kernel().await);
    let mut own = owner.open(Framing::V1).await;
    own.ok(&weights(1, 1)).await;
    owner.settled().await;
    let mut cells = other.open(Framing::V1).await;
    cells.ok("kept = 1").await;
    let nothing = "lambda name, data: None";
    let zeros =
        "lambda name, data, send=get_ipython().kernel._state.chunks.send: send(name, memoryview(bytes(len(data))))";
    for (seed, send, code) in [(1, nothing, "NB0811"), (2, nothing, "NB0811"), (1, zeros, "NB0803")] {
        let cell = format!("get_ipython().kernel._state.chunks.send = {send}\n{}", weights(seed, 1));
        let outcome = cells.run(&Execute::new(cell)).await;
        let error = outcome.error().expect("the change is refused");
        assert!(error.evalue.contains(code), "{}", error.evalue);
    }
    assert_eq!(cells.value("[kept, 'w' in globals()]").await, json!([1, false]));
    assert_eq!(own.value("len(w)").await, 1 << 20);
}
