//! Interrupts: whatever computes for a notebook stops, and the session stays.

use std::time::{Duration, Instant};

use nbos::client::{Channel, Execute, Framing, Message};
use nbos_integration::{Cells, Cluster, Kernel, LONG, SHORT, holds, is_alive, within};
use serde_json::{Value, json};

/// Nothing that is interrupted here would end by itself before that.
const ENDLESS: Duration = Duration::from_secs(60);

/// Sends a request and waits until it prints `begun`.
async fn begin(cells: &mut Cells, request: &Message) {
    cells.connection.send(request).await.expect("sent");
    within("it begins", SHORT, async {
        while cells.connection.recv().await.expect("a message").content["text"] != "begun\n" {}
    })
    .await;
}

async fn begin_cell(cells: &mut Cells, code: &str) -> Message {
    let cell = Execute::new(code).request(cells.connection.session());
    begin(cells, &cell).await;
    cell
}

/// The reply to a request.
async fn reply(cells: &mut Cells, request: &Message) -> Value {
    within("a reply", LONG, async {
        loop {
            let message = cells.connection.recv().await.expect("a message");
            if message.channel == Channel::Shell && message.parent_id() == request.msg_id() {
                return message.content;
            }
        }
    })
    .await
}

/// The Python processes of a kernel.
async fn pids(kernel: &Kernel) -> Vec<u32> {
    let record = kernel.settled().await;
    record.replicas.iter().filter_map(|replica| replica.pid).collect()
}

#[tokio::test]
async fn heavy_an_interrupt_ends_what_the_cell_started_and_waits_for() {
    let cluster = Cluster::start().await;
    let (kernel, other) = (cluster.kernel().await, cluster.kernel().await);
    let (mut cells, mut others) = (kernel.open(Framing::V1).await, other.open(Framing::V1).await);
    cells.ok("import os, subprocess, time").await;
    let nodes: Vec<u32> = cluster.nodes().map(|node| node.pid()).collect();
    let (over, started) = (cluster.path("over"), cluster.path("started"));
    let working =
        format!("import os, time\nprint('begun', flush=True)\nwhile not os.path.exists({over:?}): time.sleep(0.1)");
    let untouched = begin_cell(&mut others, &working).await;

    let seconds = ENDLESS.as_secs();
    // Each child process adds a byte to a file when it has started.
    let shell = format!("echo >> {started:?}; sleep {seconds}");
    let python = format!(
        "import os, time; os.write(os.open({started:?}, os.O_WRONLY | os.O_APPEND), b'.'); time.sleep({seconds})"
    );
    let pool = "from concurrent.futures import ProcessPoolExecutor\nwith ProcessPoolExecutor(2) as pool";
    let waiting = [
        (1, format!("os.system('{shell}')")),
        (1, format!("subprocess.run(['sh', '-c', '{shell}; true'])")),
        (2, format!("{pool}: list(pool.map(exec, [{python:?}] * 2))")),
    ];
    for (children, code) in waiting {
        std::fs::write(&started, "").expect("an empty file");
        let code = format!("print('begun', flush=True)\n{code}");
        let began = Instant::now();
        let cell = begin_cell(&mut cells, &code).await;
        holds("the children run", SHORT, async || {
            started.metadata().is_ok_and(|file| file.len() == children)
        })
        .await;
        kernel.interrupt().await;
        let ended = reply(&mut cells, &cell).await;
        assert!(began.elapsed() < ENDLESS / 2, "{code}: {ended}");
        println!("{:?}: {}", began.elapsed(), ended["ename"]);
    }
    assert_eq!(cells.ok("print('still here')").await, "still here\n");
    std::fs::write(over, "").expect("a file");
    assert_eq!(
        reply(&mut others, &untouched).await["status"],
        "ok",
        "another kernel's cell"
    );
    let now: Vec<u32> = cluster.nodes().map(|node| node.pid()).collect();
    assert_eq!(now, nodes, "no node noticed");
}

#[tokio::test]
async fn an_interrupt_ends_a_callback_that_hangs_between_cells() {
    let cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    let mut cells = kernel.open(Framing::V1).await;
    let seconds = ENDLESS.as_secs();
    let target = format!(
        "import time\ndef hang(comm, message):\n    print('begun', flush=True)\n    time.sleep({seconds})\n\
         get_ipython().kernel.comm_manager.register_target('hang', hang)\nx = [1]"
    );
    cells.ok(&target).await;
    let open = json!({"comm_id": "c", "target_name": "hang", "data": {}});
    let open = Message::request(Channel::Shell, "comm_open", cells.connection.session(), None, open);
    let began = Instant::now();
    begin(&mut cells, &open).await;
    kernel.interrupt().await;
    assert_eq!(cells.value("x").await, json!([1]));
    assert!(began.elapsed() < ENDLESS / 2, "after {:?}", began.elapsed());
}

#[tokio::test]
async fn heavy_a_kernel_that_does_nothing_does_not_mind_an_interrupt() {
    let cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    let mut cells = kernel.open(Framing::V1).await;
    cells.ok("x = list(range(1000))").await;
    let before = pids(&kernel).await;
    for round in 0..5 {
        for _ in 0..5 {
            kernel.interrupt().await;
        }
        // Each hand-over makes processes apply changes and scrub.
        cells.ok(&format!("x.append({round})")).await;
        let (moved, ()) = tokio::join!(kernel.handover(None), kernel.interrupt());
        println!("round {round}: now on {moved}");
        assert_eq!(cells.value("len(x)").await, 1001 + round);
    }
    holds("its processes are the same", SHORT, async || {
        pids(&kernel).await == before
    })
    .await;
    assert!(before.into_iter().all(is_alive));
}
