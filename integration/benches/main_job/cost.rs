//! A cell without the stall of delayed acknowledgements, and what it costs each process.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use futures_util::{SinkExt, StreamExt};
use nbos::client::Framing;
use nbos_integration::{Cluster, Effort, Kernel, LONG, Sample, marked, millis, private_kib, within};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;

use crate::jupyter::{Jupyter, TOKEN};
use crate::report::Report;
use crate::server::Server;
use crate::{AT_ONCE, ROUNDS, work};

/// Cells of one round, and before the first.
const CELLS: u32 = 100;

/// Kernels that are made at once.
const BURST: usize = 40;

/// A client that acknowledges every segment at once.
struct Acknowledging {
    socket: WebSocketStream<TcpStream>,
    sent: u64,
}

impl Acknowledging {
    async fn connect((address, token): &(String, String), kernel: &str) -> Self {
        let stream = TcpStream::connect(address).await.expect("the server accepts");
        stream.set_nodelay(true).expect("a TCP socket");
        let url = format!("ws://{address}/api/kernels/{kernel}/channels?session_id={kernel}&token={token}");
        let (socket, _) = tokio_tungstenite::client_async(url, stream).await.expect("a WebSocket");
        Self { socket, sent: 0 }
    }

    async fn round(&mut self, code: &str, times: &mut Sample) {
        for _ in 0..CELLS {
            times.add(within(code, LONG, self.execute(code)).await);
        }
    }

    /// The time until both the reply and `idle` are there.
    async fn execute(&mut self, code: &str) -> Duration {
        self.sent += 1;
        let id = self.sent.to_string();
        let request = json!({
            "header": {"msg_id": id, "msg_type": "execute_request", "session": "bench", "username": "", "version": "5.3"},
            "parent_header": {}, "metadata": {}, "channel": "shell", "content": {"code": code, "silent": false},
        });
        let (began, mut ends) = (Instant::now(), 0);
        self.socket
            .send(Message::text(request.to_string()))
            .await
            .expect("the server reads");
        while ends < 2 {
            // The system takes the option back by itself.
            #[cfg(target_os = "linux")]
            self.socket.get_ref().set_quickack(true).expect("a TCP socket");
            let frame = self.socket.next().await.expect("an answer").expect("a frame");
            let message: Value = serde_json::from_slice(&frame.into_data()).unwrap_or_default();
            let is_end = message["content"]["status"] == "ok" || message["content"]["execution_state"] == "idle";
            ends += u32::from(is_end && message["parent_header"]["msg_id"] == id);
        }
        began.elapsed()
    }
}

pub(crate) async fn measure(cluster: &Cluster, jupyter: &Jupyter, servers: &[Server; 2], report: &mut Report) {
    let ids = [
        work::warm_kernel(&servers[0], Framing::V1).await.0,
        work::warm_kernel(&servers[1], Framing::V1).await.0,
    ];
    let replicas = Kernel::new(cluster.client(), ids[0].clone()).settled().await.replicas;
    let of = |role: &str| {
        replicas
            .iter()
            .find(|replica| replica.role == role)
            .expect("such a replica")
    };
    let (executor, standby) = (of("executor"), of("standby"));
    let doors = [
        (
            cluster.node(&executor.host).gateway_address(),
            cluster.connection().token,
        ),
        (jupyter.address.clone(), TOKEN.to_owned()),
    ];
    let mut clients = [
        Acknowledging::connect(&doors[0], &ids[0]).await,
        Acknowledging::connect(&doors[1], &ids[1]).await,
    ];
    for code in ["pass", "print(1)"] {
        let mut times = [Sample::default(), Sample::default()];
        for turn in 0..2 * ROUNDS {
            clients[turn % 2].round(code, &mut times[turn % 2]).await;
        }
        let [ours, theirs] = times
            .each_ref()
            .map(|times| format!("{} / {}", millis(times.median()), millis(times.percentile(0.99))));
        let (runs, ratio) = (times[0].count(), times[0].median().div_duration_f64(times[1].median()));
        report.line(&format!("| `{code}`, acknowledging client: → reply and idle, p50 / p99 ms | {runs} | {ours} ({ratio:.2} times) | {theirs} |"));
    }

    let plain = marked(&jupyter.mark());
    let plain = |word: &str| {
        plain
            .iter()
            .find(|process| process.command.contains(word))
            .expect("its process")
            .pid
    };
    let node = |host: &str| Some(cluster.node(host).pid());
    let pids =
        [node(&executor.host), executor.pid, node(&standby.host), standby.pid].map(|pid| pid.expect("a process"));
    let ours = efforts(&mut clients[0], pids).await;
    let theirs = efforts(&mut clients[1], [plain("jupyter-server"), plain("ipykernel")]).await;
    let names = [
        "the executor's node with its gateway",
        "the executor's Python",
        "a standby's node",
        "a standby's Python",
    ];
    for (at, name) in names.into_iter().enumerate() {
        let theirs = theirs.get(at).map_or("", String::as_str);
        report.line(&format!(
            "| `pass` costs {name}: processor ms, voluntary + forced switches | {CELLS} | {} | {theirs} |",
            ours[at]
        ));
    }
    let pythons: Vec<u32> = replicas.iter().filter_map(|replica| replica.pid).collect();
    let (ours, theirs) = (private_kib(&pythons) >> 10, private_kib(&[plain("ipykernel")]) >> 10);
    report.line(&format!(
        "| private memory of that kernel's Python processes (three, one), MiB | 1 | {ours} | {theirs} |"
    ));

    let mut seen = Vec::new();
    for ((server, door), id) in servers.iter().zip(&doors).zip(&ids) {
        server.delete(id).await;
        seen.push(many(server, door).await);
    }
    report.line(&format!(
        "| {BURST} kernels made at once: → all have run a cell, s | 1 | {:.1} | {:.1} |",
        seen[0].0, seen[1].0
    ));
    let runs = AT_ONCE * CELLS as usize;
    report.line(&format!(
        "| {AT_ONCE} kernels at once, acknowledging clients: cells a second | {runs} | {:.0} | {:.0} |",
        seen[0].1, seen[1].1
    ));
}

/// What a cell costs each of these processes.
async fn efforts<const N: usize>(client: &mut Acknowledging, pids: [u32; N]) -> [String; N] {
    let before = pids.map(|pid| (pid, Effort::of(&[pid])));
    client.round("pass", &mut Sample::default()).await;
    before.map(|(pid, before)| {
        let Effort {
            processor,
            voluntary,
            forced,
        } = Effort::of(&[pid]) - before;
        format!(
            "{}, {} + {}",
            millis(processor / CELLS),
            voluntary / u64::from(CELLS),
            forced / u64::from(CELLS)
        )
    })
}

/// Seconds until a burst of kernels has run a cell each, and the cells a second of some of them at once.
async fn many(server: &Server, door: &(String, String)) -> (f64, f64) {
    let began = Instant::now();
    let start = async |_| {
        let id = server.start_kernel().await;
        let mut client = Acknowledging::connect(door, &id).await;
        within("a first cell", 2 * LONG, client.execute("pass")).await;
        (id, client)
    };
    let mut kernels = join_all((0..BURST).map(start)).await;
    let started = began.elapsed();
    join_all(kernels.split_off(AT_ONCE).iter().map(|(id, _)| server.delete(id))).await;
    let mut took = Duration::ZERO;
    // The second round counts: standbys are still starting in the first.
    for _ in 0..2 {
        let began = Instant::now();
        join_all(
            kernels
                .iter_mut()
                .map(async |(_, client)| client.round("pass", &mut Sample::default()).await),
        )
        .await;
        took = began.elapsed();
    }
    join_all(kernels.iter().map(|(id, _)| server.delete(id))).await;
    (
        started.as_secs_f64(),
        AT_ONCE as f64 * f64::from(CELLS) / took.as_secs_f64(),
    )
}
