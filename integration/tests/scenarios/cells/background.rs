//! Threads, executors, tasks and child processes of a notebook: what keeps them, and what their user reads when they are gone.

use nbos::client::{Channel, Execute, Framing};
use nbos_integration::{Cells, Cluster, Kernel, LONG, Shape, eventually};
use serde_json::json;

/// A counting thread, a busy executor, a task and a child process.
const WORK: &str = "
import asyncio, concurrent.futures, subprocess, threading, time
st = {'n': 0}
def count():
    while True:
        st['n'] += 1
        time.sleep(0.01)
t = threading.Thread(target=count, name='counter', daemon=True); t.start()
def busy():
    time.sleep(600)
ex = concurrent.futures.ThreadPoolExecutor(2); f = ex.submit(busy)
async def tick():
    while True: await asyncio.sleep(0.1)
task = asyncio.create_task(tick(), name='ticker')
child = subprocess.Popen(['sleep', '600'])
";

const WHAT: [&str; 4] = ["count", "busy", "tick", "sleep 600"];

/// Begins the work; returns its host when the cluster knows of all of it.
async fn begin(kernel: &Kernel, cells: &mut Cells) -> String {
    cells.ok(WORK).await;
    let home = kernel.executor().await;
    let known = eventually("the work is known", LONG, async || {
        let work = kernel.record().await.work;
        let is_there = |what: &&str| work.iter().any(|work| work.what == **what && work.host == home);
        WHAT.iter().all(is_there).then_some(work)
    });
    assert_eq!(known.await.len(), WHAT.len(), "nothing else is at work");
    kernel.settled().await;
    home
}

async fn stderr(cells: &mut Cells, code: &str) -> String {
    let outcome = cells.run(&Execute::new(code)).await;
    assert!(outcome.is_ok(), "`{code}` failed: {:?}", outcome.error());
    outcome.stderr()
}

/// The next cell names all the work, and the one after it none.
async fn is_told_once(cells: &mut Cells, what_became: &str) {
    let text = stderr(cells, "plain = 1").await;
    let parts = WHAT.iter().chain([&"NB0421", &what_became]);
    for part in parts {
        assert!(text.contains(part), "`{part}` is missing in: {text}");
    }
    assert_eq!(stderr(cells, "plain = 2").await, "", "it was said");
}

#[tokio::test]
async fn work_beside_the_cells_outlives_a_hand_over_and_its_end_is_told() {
    let cluster = Cluster::shaped(Shape {
        nodes: 4,
        ..Shape::default()
    })
    .await;
    let kernel = cluster.kernel().await;
    let mut cells = kernel.open(Framing::V1).await;
    let home = begin(&kernel, &mut cells).await;

    // Asked for: the old process stays with its work, and gets the cell that needs it.
    let other = kernel.handover(None).await;
    assert_ne!(other, home);
    is_told_once(&mut cells, &format!("stayed on {home}")).await;
    let frozen = cells.value("st['n']").await;
    assert_eq!(kernel.executor().await, other);
    let there = cells
        .value("[t.is_alive(), f.running(), task.done(), child.poll()]")
        .await;
    assert_eq!(there, json!([true, true, false, null]));
    assert_eq!(kernel.executor().await, home, "the cell went to its variables");
    let count = cells.value("st['n']").await;
    assert!(
        count.as_u64() > frozen.as_u64().map(|frozen| frozen + 10),
        "{frozen}, then {count}"
    );

    // A drain takes the process away.
    let drained = cluster.nbos(&["drain", &home]).await;
    assert_eq!(drained.code, Some(0), "{drained:?}");
    // A request that is no cell makes the next hand-over order a pass, in a process that has none of the work.
    let asked = cells
        .connection
        .request(Channel::Shell, "is_complete_request", json!({"code": "1"}));
    asked.await.expect("an answer");
    kernel.handover(None).await;
    is_told_once(&mut cells, &format!("ended with its Python process on {home}")).await;
    let error = cells.fails("t.is_alive()").await;
    assert!(
        error.ename == "PinnedError" && error.evalue.contains("ended with its Python process on host"),
        "{error:?}"
    );

    let home = begin(&kernel, &mut cells).await;
    cluster.node(&home).kill_9();
    is_told_once(&mut cells, &format!("ended with its Python process on {home}")).await;
}
