//! How cells end when something under them ends: the cell says why, and the session goes on.

use std::time::{Duration, Instant};

use nbos::client::{Channel, Execute, Framing, Message};
use nbos_integration::{Cells, Cluster, Kernel, LONG, within};
use serde_json::json;

/// Gateways and replicas wait a minute for a kernel's hosts.
const PATIENCE: Duration = Duration::from_secs(60);

/// Sends a cell.
async fn send(cells: &mut Cells, code: &str) -> Message {
    let request = Execute::new(code).request(cells.connection.session());
    cells.connection.send(&request).await.expect("sent");
    request
}

/// All messages up to the cell's reply and `idle`.
async fn end(cells: &mut Cells, request: &Message) -> Vec<Message> {
    let mut all: Vec<Message> = Vec::new();
    within("the cell ends", LONG, async {
        let (mut replied, mut idle) = (false, false);
        while !(replied && idle) {
            let message = cells.connection.recv().await.expect("a message");
            let own = message.parent_id() == request.msg_id();
            replied |= own && message.channel == Channel::Shell;
            idle |= own && message.status() == Some("idle");
            all.push(message);
        }
    })
    .await;
    all
}

/// JupyterLab forgets a cell when it hears `restarting`, and drops messages when another session id comes.
#[tokio::test]
async fn a_cell_whose_process_died_shows_why_and_the_variables_are_still_there() {
    let cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    let mut cells = kernel.open(Framing::V1).await;
    let mut all = Vec::new();
    for code in [
        "x = 'kept'; import os",
        "x = 'lost'; os.kill(os.getpid(), 9)",
        "print(x)",
    ] {
        let request = send(&mut cells, code).await;
        all.push(end(&mut cells, &request).await);
    }
    let died = &all[1];
    let error = died
        .iter()
        .find(|message| message.msg_type() == "error")
        .expect("an error");
    assert_eq!(error.content["ename"], "KernelDied");
    let text = error.content["evalue"].as_str().unwrap_or_default();
    assert!(text.contains("all variables are still there"), "{text}");
    assert!(text.contains("while it ran this cell (signal: 9 (SIGKILL));"), "{text}");
    let last: Vec<&str> = died[died.len() - 3..].iter().map(Message::msg_type).collect();
    assert_eq!(last[0], "error", "{last:?}");
    assert!(
        all[2].iter().any(|message| message.content["text"] == "kept\n"),
        "{:?}",
        all[2]
    );

    kernel.handover(None).await;
    let request = send(&mut cells, "print(x)").await;
    all.push(end(&mut cells, &request).await);
    let all: Vec<Message> = all.into_iter().flatten().collect();
    assert!(all.iter().all(|message| message.status() != Some("restarting")));
    let mut sessions: Vec<&str> = all
        .iter()
        .filter_map(|message| message.header["session"].as_str())
        .collect();
    sessions.sort_unstable();
    sessions.dedup();
    assert_eq!(
        sessions.len(),
        1,
        "three processes on two hosts, one kernel: {sessions:?}"
    );
}

#[tokio::test]
async fn the_first_cell_after_a_restart_has_number_one() {
    let cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    for round in 0..2 {
        let mut cells = kernel.open(Framing::V1).await;
        for number in 1..3 {
            let outcome = cells.run(&Execute::new("1 + 1")).await;
            assert_eq!(outcome.execution_count(), Some(number), "round {round}");
        }
        within("the kernel restarts", LONG, cluster.client().restart(&kernel.id))
            .await
            .expect("restarted");
    }
}

/// A cell that cannot start tells its client so within a minute or so; it does not run later.
async fn is_given_up(kernel: &Kernel, cluster: &Cluster, gateway: &str) {
    let mut cells = kernel.open_at(&cluster.client_of(gateway), Framing::V1).await;
    let began = Instant::now();
    let request = send(&mut cells, "x.append('too late')").await;
    let all = end(&mut cells, &request).await;
    let took = began.elapsed();
    let error = all
        .iter()
        .find(|message| message.msg_type() == "error")
        .expect("an error");
    println!("after {took:?}: {}", error.content);
    assert_eq!(error.content["ename"], "KernelUnreachable");
    assert!(took > PATIENCE / 2, "hosts may come back: {took:?}");
}

#[tokio::test]
async fn heavy_without_two_of_three_hosts_a_cell_is_given_up_and_does_not_run_later() {
    let cluster = Cluster::start().await;
    let (near, far) = (cluster.kernel().await, cluster.kernel().await);
    for kernel in [&near, &far] {
        kernel.open(Framing::V1).await.ok("x = []").await;
        kernel.settled().await;
    }
    // The node that stays runs the cells of one kernel and stands by for the other.
    near.handover(Some("h1")).await;
    far.handover(Some("h2")).await;
    let (second, third) = (cluster.node("h2"), cluster.node("h3"));
    let gone = (second.kill_for_good().await, third.kill_for_good().await);
    tokio::join!(is_given_up(&near, &cluster, "h1"), is_given_up(&far, &cluster, "h1"));
    gone.0.back().await;
    gone.1.back().await;
    cluster.whole().await;
    for kernel in [&near, &far] {
        let mut cells = kernel.open(Framing::V1).await;
        assert_eq!(cells.value("x").await, json!([]));
        cells.ok("x.append('in time')").await;
        kernel.settled().await;
        assert_eq!(cells.value("x").await, json!(["in time"]));
    }
}
