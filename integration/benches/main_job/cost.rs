//! What a cell costs each process, and how that grows with the session and with the kernels beside it.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use nbos::client::Framing;
use nbos_integration::{
    Cluster, Effort, Instructions, Kernel, LONG, Sample, Shape, marked, millis, private_kib, within,
};

use crate::acknowledging::{Acknowledging, CELLS, Door, ROUNDS, compare};
use crate::jupyter::{Jupyter, TOKEN};
use crate::report::Report;
use crate::server::Server;
use crate::{AT_ONCE, work};

/// Kernels that are made at once.
const BURST: usize = 40;

/// Variables of a large session, and cells of a long one.
const MANY: u32 = 10_000;

/// Standbys have caught up after this time, and a session's full pass is over.
const SETTLES: Duration = Duration::from_secs(2);

/// A kernel at each server.
struct Pair {
    servers: [Server; 2],
    ids: [String; 2],
    clients: [Acknowledging; 2],
    /// The executor's node and Python, a standby's node and Python.
    ours: [u32; 4],
    pythons: Vec<u32>,
    /// The server and its kernel.
    theirs: [u32; 2],
}

impl Pair {
    async fn start(cluster: &Cluster, jupyter: &Jupyter) -> Self {
        let servers = [Server::of_cluster(cluster), Server::of_jupyter(jupyter)];
        let plain = work::warm_kernel(&servers[1], Framing::V1).await.0;
        let ids = [work::warm_kernel(&servers[0], Framing::V1).await.0, plain];
        let replicas = Kernel::new(cluster.client(), ids[0].clone()).settled().await.replicas;
        let [executor, standby] =
            ["executor", "standby"].map(|role| replicas.iter().find(|it| it.role == role).expect("such a replica"));
        let doors = doors(cluster, &executor.host, jupyter);
        let node = |host: &str| Some(cluster.node(host).pid());
        let plain = marked(&jupyter.mark());
        Self {
            clients: [
                Acknowledging::connect(&doors[0], &ids[0]).await,
                Acknowledging::connect(&doors[1], &ids[1]).await,
            ],
            ours: [node(&executor.host), executor.pid, node(&standby.host), standby.pid]
                .map(|pid| pid.expect("a process")),
            pythons: replicas.iter().filter_map(|replica| replica.pid).collect(),
            theirs: ["jupyter-server", "ipykernel"].map(|word| {
                plain
                    .iter()
                    .find(|it| it.command.contains(word))
                    .expect("its process")
                    .pid
            }),
            servers,
            ids,
        }
    }

    /// Two rows: the time of a cell, and the processor time of each process.
    async fn grown(mut self, when: &str, report: &mut Report) {
        tokio::time::sleep(SETTLES).await;
        let pids = [&self.ours[..], &self.theirs].concat();
        let before: Vec<_> = pids.iter().map(|pid| Effort::of(&[*pid])).collect();
        compare(&mut self.clients, "x = 1", when, report).await;
        let cost = |(pid, before): (&u32, Effort)| millis((Effort::of(&[*pid]) - before).processor / (CELLS * ROUNDS));
        let costs: Vec<_> = pids.iter().zip(before).map(cost).collect();
        let (ours, theirs) = (costs[..4].join(", "), costs[4..].join(", "));
        report.line(&format!("| the same, CPU ms | | {ours} | {theirs} |"));
        self.end().await;
    }

    async fn end(self) {
        join_all(self.servers.iter().zip(&self.ids).map(|(server, id)| server.delete(id))).await;
    }
}

fn doors(cluster: &Cluster, host: &str, jupyter: &Jupyter) -> [Door; 2] {
    [
        (cluster.node(host).gateway_address(), cluster.connection().token),
        (jupyter.address.clone(), TOKEN.to_owned()),
    ]
}

pub(crate) async fn of_one_kernel(cluster: &Cluster, jupyter: &Jupyter, report: &mut Report) {
    let mut pair = Pair::start(cluster, jupyter).await;
    tokio::time::sleep(SETTLES).await;
    let (ours, theirs) = (private_kib(&pair.pythons) >> 10, private_kib(&pair.theirs[1..]) >> 10);
    report.line(&format!(
        "| private memory of an idle kernel's Python processes (three, one), MiB | 1 | {ours} | {theirs} |"
    ));
    for code in ["pass", "print(1)"] {
        compare(&mut pair.clients, code, "", report).await;
    }
    let ours = efforts(&mut pair.clients[0], pair.ours).await;
    let theirs = efforts(&mut pair.clients[1], pair.theirs).await;
    let names = [
        "the executor's node and gateway",
        "the executor's Python",
        "a standby's node",
        "a standby's Python",
    ];
    for (at, (name, ours)) in names.into_iter().zip(ours).enumerate() {
        let (runs, theirs) = (CELLS * ROUNDS, theirs.get(at).map_or("", String::as_str));
        report.line(&format!(
            "| `pass` costs {name}: CPU ms, voluntary + forced switches | {runs} | {ours} | {theirs} |"
        ));
    }
    // A cell that calls a library may have changed any setting, so its capture looks further.
    compare(&mut pair.clients, "import os; x = os.getpid()", "", report).await;
    pair.end().await;
}

/// What a cell costs each of these processes.
async fn efforts<const N: usize>(client: &mut Acknowledging, pids: [u32; N]) -> [String; N] {
    let before = pids.map(|pid| (pid, Instructions::start(pid), Effort::of(&[pid])));
    for _ in 0..ROUNDS {
        client.round("pass", &mut Sample::default()).await;
    }
    let each = |count: u64| count / u64::from(CELLS * ROUNDS);
    before.map(|(pid, counter, before)| {
        let effort = Effort::of(&[pid]) - before;
        let counted = counter
            .and_then(Instructions::end)
            .map(|count| format!("; {} instructions", each(count)));
        format!(
            "{}, {} + {}{}",
            millis(effort.processor / (CELLS * ROUNDS)),
            each(effort.voluntary),
            each(effort.forced),
            counted.unwrap_or_default()
        )
    })
}

/// How soon a burst of kernels has run a cell each, and the cells a second of some of them at once.
pub(crate) async fn of_many(cluster: &Cluster, jupyter: &Jupyter, servers: &[Server; 2], report: &mut Report) {
    let (mut started, mut kernels) = (Vec::new(), Vec::new());
    for (server, door) in servers.iter().zip(doors(cluster, "h1", jupyter)) {
        let began = Instant::now();
        let start = async |_| {
            let id = server.start_kernel().await;
            let mut client = Acknowledging::connect(&door, &id).await;
            within("a first cell", 2 * LONG, client.execute("pass")).await;
            (id, client)
        };
        let burst = join_all((0..BURST).map(start)).await;
        started.push(began.elapsed().as_secs_f64());
        join_all(burst.iter().map(|(id, _)| server.delete(id))).await;
        kernels.push(join_all((0..AT_ONCE).map(start)).await);
        tokio::time::sleep(SETTLES).await;
    }
    report.line(&format!(
        "| {BURST} kernels made at once: → all have run a cell, s | 1 | {:.1} | {:.1} |",
        started[0], started[1]
    ));
    let mut times = [Sample::default(), Sample::default()];
    for turn in 0..2 * crate::ROUNDS {
        let began = Instant::now();
        join_all(
            kernels[turn % 2]
                .iter_mut()
                .map(async |(_, client)| client.round("pass", &mut Sample::default()).await),
        )
        .await;
        times[turn % 2].add(began.elapsed());
    }
    let cells = AT_ONCE * CELLS as usize;
    let [ours, theirs] = times.map(|times| cells as f64 / times.median().as_secs_f64());
    let (runs, ratio) = (cells * crate::ROUNDS, ours / theirs);
    report.line(&format!(
        "| {AT_ONCE} kernels at once, quick ACK: cells a second | {runs} | {ours:.0} ({ratio:.2}×) | {theirs:.0} |"
    ));
    for (server, kernels) in servers.iter().zip(&kernels) {
        join_all(kernels.iter().map(|(id, _)| server.delete(id))).await;
    }
}

pub(crate) async fn of_large_sessions(cluster: &Cluster, jupyter: &Jupyter, report: &mut Report) {
    Pair::start(cluster, jupyter)
        .await
        .grown(" in a new session", report)
        .await;
    let variables = format!("globals().update({{f'v{{i}}': i for i in range({MANY})}})");
    for (code, times, what) in [(variables.as_str(), 1, "variables"), ("pass", MANY, "cells before it")] {
        let mut pair = Pair::start(cluster, jupyter).await;
        for _ in 0..times {
            within(
                code,
                LONG,
                join_all(pair.clients.iter_mut().map(|client| client.execute(code))),
            )
            .await;
        }
        pair.grown(&format!(" with {MANY} {what}"), report).await;
    }
}

/// jupyter_server, whose kernels cannot sleep, keeps its single one.
pub(crate) async fn beside_sleepers(jupyter: &Jupyter, report: &mut Report) {
    let cluster = Cluster::shaped(Shape {
        extra: "[idle]\nsleep_after = 5\n".to_owned(),
        ..Shape::default()
    })
    .await;
    for count in 1..=100 {
        cluster.kernel().await.open(Framing::V1).await.ok("x = 1").await;
        if count == 10 || count == 100 {
            cluster.all_asleep(LONG).await;
            Pair::start(&cluster, jupyter)
                .await
                .grown(&format!(" beside {count} sleeping kernels"), report)
                .await;
        }
    }
}
