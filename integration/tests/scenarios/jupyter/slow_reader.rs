//! A flood of output towards a client on a slow line. `just flood` makes it a gigabyte.

use std::time::{Duration, Instant};

use nbos::client::{Execute, Framing};
use nbos_integration::{Cells, Cluster, within};

/// Bytes of one output, and what the client reads in a second.
const OUTPUT: usize = 10_000;

const FLOOD_WITHIN: Duration = Duration::from_secs(900);

#[tokio::test(flavor = "multi_thread")]
async fn heavy_a_slow_reader_costs_bounded_memory_and_holds_no_kernel_up() {
    let megabytes = std::env::var("NBOS_MB")
        .ok()
        .and_then(|size| size.parse().ok())
        .unwrap_or(600_usize);
    let cluster = Cluster::start().await;
    let (kernel, other) = (cluster.kernel().await, cluster.kernel().await);
    kernel.handover(Some("h2")).await;
    let mut neighbour = other.open(Framing::V1).await;
    let alone = median(&mut neighbour, |cells| cells == 40).await;

    let mut slow = kernel.open(Framing::V1).await.connection;
    let done = cluster.path("done");
    // The slow client gets no further than the small outputs; the large ones make the flood fast.
    let flood = Execute::new(format!(
        "for size in [{OUTPUT}] * 1000 + [100_000] * {}: print('x' * size, end='', flush=True)\nopen('{}', 'w').close()",
        (megabytes - 10) * 10,
        done.display()
    ));
    slow.send(&flood.request(slow.session()))
        .await
        .expect("the gateway reads");
    let began = Instant::now();
    let reads = async {
        let mut is_told = false;
        loop {
            let message = slow.recv().await.expect("the connection stays");
            if message.msg_type() == "execute_reply" {
                return (message.content, is_told);
            }
            is_told |= message.content["text"]
                .as_str()
                .is_some_and(|text| text.contains("NB05"));
            if !done.exists() {
                #[expect(clippy::disallowed_methods, reason = "the time is the speed of the slow line")]
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    };
    let both = async { tokio::join!(reads, median(&mut neighbour, |_| done.exists())) };
    let ((reply, is_told), beside) = within("the flood ends", FLOOD_WITHIN, both).await;
    assert_eq!(reply["status"], "ok");
    assert!(is_told, "the client reads that output is missing");
    println!(
        "{megabytes} MB in {:.1?}; another kernel's cell: {alone:.1?} alone, {beside:.1?} beside it",
        began.elapsed()
    );
    for node in cluster.nodes() {
        let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).expect("the node lives");
        let peak = status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:"))
            .expect("its peak");
        let peak: u64 = peak.trim().trim_end_matches(" kB").parse().expect("a number");
        println!("{}: at most {} MiB", node.name(), peak / 1024);
        assert!(peak < 500_000, "{} had {peak} KiB", node.name());
    }
}

/// The usual time of a cell, over as many as it takes.
async fn median(cells: &mut Cells, is_enough: impl Fn(usize) -> bool) -> Duration {
    let mut times = Vec::new();
    while times.is_empty() || !is_enough(times.len()) {
        let began = Instant::now();
        assert_eq!(cells.ok("print(1)").await, "1\n");
        times.push(began.elapsed());
    }
    times.sort();
    times[times.len() / 2]
}
