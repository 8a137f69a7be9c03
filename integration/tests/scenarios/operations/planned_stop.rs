//! A host is stopped or drained on purpose: its cells get time to end, and nothing that they have done is lost.

use nbos::client::Execute;
use nbos_integration::{Cluster, LONG, Ledger, Shape, holds};
use serde_json::json;

use crate::faults::silence::{Counting, on_h1};

async fn with_grace(seconds: u32) -> Cluster {
    let extra = format!("[cells]\nstop_grace = {seconds}\ndrain_grace = {seconds}\n");
    Cluster::shaped(Shape {
        extra,
        ..Shape::default()
    })
    .await
}

#[tokio::test]
async fn a_cell_ends_well_on_a_node_that_gets_sigterm() {
    let cluster = Cluster::start().await;
    let kernel = on_h1(cluster.kernel().await).await;
    let cell = Counting::start(&kernel, cluster.client_of("h2"), "%%gpu 1\n", cluster.path("a")).await;
    let (old, steps) = (cluster.node("h1").terminate(), cell.trace.steps());
    holds("the cell runs on", LONG, async || cell.trace.steps() > steps + 60).await;
    let notices = cell.goes_on().await;
    assert!(notices.contains("[NB0419] h1 is being stopped on purpose"), "{notices}");
    cluster.node("h1").restarted(old).await;
    assert_ne!(kernel.executor().await, "h1");
}

#[tokio::test]
async fn heavy_a_drain_interrupts_a_long_cell_and_keeps_what_it_has_done() {
    let cluster = with_grace(1).await;
    let kernel = on_h1(cluster.kernel().await).await;
    let cell = Counting::start(&kernel, cluster.client_of("h1"), "", cluster.path("a")).await;
    cluster.client().drain("h1").await.expect("the host is drained");
    let (outcome, mut notebook) = cell.outcome().await;
    let error = outcome.error().expect("it is interrupted");
    assert_eq!(error.ename, "KeyboardInterrupt");
    assert!(
        error.evalue.starts_with("NB0419") && error.evalue.contains("h1 is being drained"),
        "{error:?}"
    );
    assert_eq!(notebook.value("count > 50").await, json!(true));
    assert_ne!(kernel.executor().await, "h1");
}

#[tokio::test]
async fn heavy_a_training_leaves_a_stopping_node_at_a_save_point_and_repeats_nothing() {
    let cluster = with_grace(0).await;
    let kernel = on_h1(cluster.kernel().await).await;
    let (begun, mut notebook) = (cluster.path("begun"), kernel.notebook(cluster.client_of("h2")));
    let cell = Execute::new(format!(
        "import nbos_kernel, time\nfor epoch in nbos_kernel.steps(range(40), resume=True):\n    \
         print(epoch, flush=True); open({begun:?}, 'w').close(); time.sleep(0.1)"
    ));
    let stop = async {
        holds("the cell runs", LONG, async || begun.exists()).await;
        cluster.node("h1").terminate();
    };
    let (outcome, ()) = tokio::join!(notebook.run(&cell), stop);
    assert!(outcome.is_ok(), "{:?}", outcome.error());
    assert_eq!(
        outcome.stdout(),
        (0..40).map(|epoch| format!("{epoch}\n")).collect::<String>()
    );
    assert!(
        outcome.stderr().contains("on purpose") && outcome.stderr().contains("NB0936"),
        "{}",
        outcome.stderr()
    );
    assert_ne!(kernel.executor().await, "h1");
}

#[tokio::test]
async fn heavy_ctrl_c_names_the_running_cells_and_a_second_one_ends_them() {
    for (grace, is_repeated) in [(2, false), (600, true)] {
        let mut cluster = with_grace(grace).await;
        let kernel = on_h1(cluster.kernel().await).await;
        let cell = Counting::start(&kernel, cluster.client_of("h1"), "", cluster.path("a")).await;
        let said = || std::fs::read_to_string(cluster.path("up.log")).unwrap_or_default();
        cluster.ctrl_c();
        holds("the cell is named", LONG, async || {
            said().contains(&format!("(kernel {})", kernel.id))
        })
        .await;
        let steps = cell.trace.steps();
        holds("the cell runs on", LONG, async || cell.trace.steps() > steps + 25).await;
        if is_repeated {
            cluster.ctrl_c();
        }
        assert_eq!(cluster.ended().await, Some(0));
        cluster.all_gone().await;
        cluster.up().await;
        let (outcome, mut notebook) = cell.outcome().await;
        let error = outcome.error().expect("it has not ended by itself");
        assert!(error.evalue.starts_with("NB0419"), "{error:?}");
        assert_eq!(
            notebook.value("[before, 'count' in dir()]").await,
            json!([7, !is_repeated])
        );
    }
}

#[tokio::test]
async fn heavy_no_cell_fails_while_the_nodes_are_restarted_one_by_one() {
    let cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    let mut notebook = kernel.program(cluster.client());
    notebook.ok("import time; log = []").await;
    let (mut ledger, is_over) = (Ledger::default(), std::cell::Cell::new(false));
    let answered = std::cell::Cell::new(0);
    let cells = async {
        for number in (0..).take_while(|_| !is_over.get()) {
            let outcome = notebook
                .run(&Execute::new(format!("time.sleep(0.3); {}", Ledger::cell(number))))
                .await;
            assert!(outcome.is_ok(), "{:?}", outcome.error());
            ledger.record(number, &outcome);
            answered.set(number);
        }
    };
    let restarts = async {
        for node in cluster.nodes().chain(cluster.nodes()) {
            node.restarted(node.terminate()).await;
            cluster.whole().await;
            let before = answered.get();
            holds("cells run between the restarts", LONG, async || {
                answered.get() > before + 5
            })
            .await;
        }
        is_over.set(true);
    };
    tokio::join!(cells, restarts);
    ledger.check(&notebook.value("log").await);
}
