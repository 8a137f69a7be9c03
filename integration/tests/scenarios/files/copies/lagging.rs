//! A host that hears late of changes of files.

use nbos::client::Execute;
use nbos_integration::{Hosts, LONG, holds};

use super::{Gateway, is_done};
use crate::files::replication::notebook_on;

#[tokio::test]
async fn heavy_a_cell_reads_the_newest_file_or_is_told_that_it_may_not() {
    if is_done() {
        return;
    }
    let hosts = Hosts::with_disks_and_single_replicas(50).await;
    let ([_, b, _], (kernel, _)) = (Gateway::all(&hosts), notebook_on(&hosts, "h1").await);
    let mut cells = kernel.notebook(hosts.client_of(&["h1"]));
    let read = || Execute::new("print(open('job').read(), end='')");
    b.save("job", "old").await;
    assert_eq!(cells.run(&read()).await.stdout(), "old");
    for other in ["h2", "h3"] {
        hosts.network.cut_link(other, "h1");
    }
    b.save("job", "new").await;
    for _ in 0..2 {
        let outcome = cells.run(&read()).await;
        assert_eq!(outcome.stdout(), "old");
        assert!(outcome.stderr().contains("NB0915"), "{}", outcome.stderr());
    }
    hosts.names().iter().for_each(|name| hosts.network.join(name));
    holds("the notice ends", LONG, async || {
        let outcome = cells.run(&read()).await;
        let is_told = ["NB0915", "NB0938"].iter().any(|code| outcome.stderr().contains(code));
        assert!(is_told || outcome.stdout() == "new", "{}", outcome.stdout());
        !is_told
    })
    .await;
    hosts.end().await;
}

#[tokio::test]
async fn heavy_a_cell_that_is_interrupted_while_it_waits_for_files_runs_no_code() {
    if is_done() {
        return;
    }
    // A cell waits only for control nodes that its host does not suspect.
    let patient = "[cluster]\nreplicas = 1\n[mesh]\nsuspect_after_ms = 20000\ndown_after_ms = 30000\n";
    let hosts = Hosts::with(patient, Some(50)).await;
    let ((kernel, _), client) = (notebook_on(&hosts, "h1").await, hosts.client_of(&["h1"]));
    let mut cells = kernel.notebook(client.clone());
    cells.ok("x = 1").await;
    for other in ["h2", "h3"] {
        hosts.network.cut_link(other, "h1");
    }
    let (cell, has_ended) = (Execute::new("x = 2"), std::cell::Cell::new(false));
    let runs = async {
        let outcome = cells.run(&cell).await;
        has_ended.set(true);
        outcome
    };
    let interrupts = holds("the cell ends", LONG, async || {
        client.interrupt(&kernel.id).await.expect("the interrupt is taken");
        has_ended.get()
    });
    let (outcome, ()) = tokio::join!(runs, interrupts);
    assert!(format!("{outcome:?}").contains("KeyboardInterrupt"), "{outcome:?}");
    assert_eq!(cells.value("x").await, 1);
    hosts.end().await;
}
