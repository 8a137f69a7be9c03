//! What sleeping sessions cost, and how fast one wakes: `just bench-idle`.

#![allow(clippy::disallowed_methods, reason = "a measurement lets the machine rest")]

use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use nbos::client::{Framing, StartOptions};
use nbos_integration::{Cluster, Effort, Http, Kernel, LONG, Sample, Shape, facts, millis, private_kib, write_results};

const INTRODUCTION: &str = "\
# What sleeping sessions cost

Three nodes run on one machine. Each session has run twenty cells with outputs, and has then fallen asleep. Browser
pages are open only in the last row. Processor time and private memory are those of the three nodes together. The time
of a first cell includes opening its WebSocket.

";

/// The scheduler writes down new sessions within a minute, and its group is parked ten seconds later.
const SETTLES: Duration = Duration::from_secs(75);

/// Long enough for the chores that come once a minute.
const WATCHED: Duration = Duration::from_secs(60);

/// Sessions that are woken, with time between them for the hosts to start the next Python ahead.
const WOKEN: usize = 10;
const BETWEEN: Duration = Duration::from_secs(1);

/// Each leaves a variable and 2 KB of output.
const CELLS: usize = 20;

#[tokio::main]
async fn main() {
    let most: usize = std::env::var("NBTEST_SESSIONS").map_or(1_000, |count| count.parse().expect("a number"));
    let mut text = format!(
        "{INTRODUCTION}{}\n\
         | sessions | % of a core | memory, MiB | KB for each session | first cell, median / longest ms |\n|---|---|---|---|---|\n",
        facts("just bench-idle")
    );
    let mut cluster = Cluster::shaped(Shape {
        extra: "[idle]\nsleep_after = 1\n".to_owned(),
        ..Shape::default()
    })
    .await;
    let (mut kernels, mut before) = (Vec::new(), 0);
    for count in [0, most] {
        let more = count - kernels.len();
        kernels.extend(
            stream::iter(0..more)
                .map(|_| session(&cluster))
                .buffered(2)
                .collect::<Vec<_>>()
                .await,
        );
        let (share, kib) = at_rest(&cluster).await;
        let each = (kib.saturating_sub(before) * 1_024)
            .checked_div(more as u64 * 1_000)
            .map(|each| each.to_string());
        let row = format!(
            "| {count} | {share:.2} | {} | {} | {} |\n",
            kib >> 10,
            each.unwrap_or_default(),
            wake(&kernels).await
        );
        eprint!("{row}");
        (text, before) = (text + &row, kib);
    }
    let watched = watched(&cluster).await;
    cluster.kill_9_everything().await;
    cluster.up().await;
    let (share, kib) = at_rest(&cluster).await;
    text += &format!(
        "| {most}, after `kill -9` of everything | {share:.2} | {} | | {} |\n",
        kib >> 10,
        wake(&kernels).await
    );
    for kernel in kernels.iter().take(most / 10) {
        let mut page = kernel.open(Framing::V1).await;
        page.ok("x").await;
        tokio::spawn(async move { while page.connection.recv().await.is_ok() {} });
    }
    let (share, kib) = at_rest(&cluster).await;
    text += &format!(
        "| {most}, {} of them with an open page | {share:.2} | {} | | |\n",
        most / 10,
        kib >> 10
    );
    write_results("idle.md", &(text + &watched));
}

/// The cost of the questions that the page `/cluster`, `nbos top` with its tree, and Prometheus ask one gateway, each at its own pace.
async fn watched(cluster: &Cluster) -> String {
    let client = cluster.client_of("h1");
    let overview = client.admin("overview").await.expect("an overview");
    let fresh_for = Duration::from_millis(overview["fresh_for_ms"].as_u64().expect("a time"));
    let http = Http::new(cluster.node("h1").gateway_address(), &cluster.connection().token);
    let ask = async |(path, pause): (&str, Duration)| loop {
        assert_eq!(http.send("GET", path, b"").await.status, 200);
        tokio::time::sleep(pause).await;
    };
    let askers = [
        ("/api/cluster/overview", fresh_for),
        ("/api/cluster/timeline", Duration::from_secs(12)),
        ("/api/cluster/overview", fresh_for),
        ("/api/cluster/tree", fresh_for),
        ("/metrics", Duration::from_secs(5)),
    ];
    let gateway = [cluster.node("h1").pid()];
    let before = Effort::of(&gateway).processor;
    let _ = tokio::time::timeout(WATCHED, futures_util::future::join_all(askers.map(&ask))).await;
    let share = 100.0 * (Effort::of(&gateway).processor - before).as_secs_f64() / WATCHED.as_secs_f64();
    format!(
        "\nWhile the page `/cluster`, `nbos top` with its tree, and Prometheus watch all these sessions through one node, that\n\
         node takes {share:.2} % of a core in all. The target is below 5 %. The benchmark asks their questions at their pace.\n"
    )
}

async fn session(cluster: &Cluster) -> Kernel {
    let started = cluster.client().start_kernel(&StartOptions::default()).await;
    let kernel = Kernel::new(cluster.client(), started.expect("a kernel").id);
    let mut cells = kernel.visit().await;
    for cell in 0..CELLS {
        cells
            .ok(&format!("x = 42; y{cell} = list(range(400)); print(y{cell})"))
            .await;
    }
    kernel
}

/// The nodes' share of a core in percent, and their memory.
async fn at_rest(cluster: &Cluster) -> (f64, u64) {
    cluster.all_asleep(4 * LONG).await;
    tokio::time::sleep(SETTLES).await;
    let nodes: Vec<u32> = cluster.nodes().map(|node| node.pid()).collect();
    let before = Effort::of(&nodes);
    tokio::time::sleep(WATCHED).await;
    (
        (Effort::of(&nodes) - before).processor.div_duration_f64(WATCHED) * 100.0,
        private_kib(&nodes),
    )
}

async fn wake(kernels: &[Kernel]) -> String {
    let mut times = Sample::default();
    for kernel in kernels.iter().take(WOKEN) {
        let began = Instant::now();
        kernel.visit().await.ok("assert x == 42").await;
        times.add(began.elapsed());
        tokio::time::sleep(BETWEEN).await;
    }
    match times.count() {
        0 => String::new(),
        _ => format!("{} / {}", millis(times.median()), millis(times.longest())),
    }
}
