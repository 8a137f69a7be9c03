//! Hosts that share machines.

use nbos_integration::{Fleet, Kernel, LONG, holds};
use serde_json::json;

async fn hosts_of(kernel: &Kernel) -> Vec<String> {
    let mut hosts = Vec::from_iter(kernel.record().await.replicas.into_iter().map(|it| it.host));
    hosts.sort();
    hosts
}

#[tokio::test]
async fn replicas_part_when_machines_come_and_survive_the_loss_of_the_large_one() {
    let mut fleet = Fleet::empty();
    let mut nodes = ["h1", "h2", "h3", "h4", "h5", "h6"].map(|name| (name, "host"));
    nodes[0].1 = "control,gateway";
    fleet.configure(&nodes, "");
    for (name, _) in nodes {
        fleet.boot_with(name, &[("NBOS_MACHINE", "large")]);
    }
    fleet.hosts_are_up(5).await;
    holds("all nodes say where they are", LONG, async || {
        let status = fleet.client().admin("status").await.unwrap_or_default();
        nodes
            .iter()
            .all(|(name, _)| status["locations"][name]["machine"] == "large")
    })
    .await;
    for name in ["h5", "h6"] {
        fleet.terminate(name).await;
    }
    let early = fleet.kernel().await;
    early.visit().await.ok("x = 1").await;
    let executor = early.executor().await;
    let warning = "Warning: 1 kernel would not survive the loss of one machine: large.";
    holds(warning, LONG, async || {
        fleet.nbos(&["status"]).await.stdout.contains(warning)
    })
    .await;

    fleet.boot_with("h5", &[("NBOS_MACHINE", "second")]);
    fleet.boot_with("h6", &[("NBOS_MACHINE", "third"), ("NBOS_ZONE", "west")]);
    holds("the standbys move", LONG, async || {
        hosts_of(&early).await == [&executor, "h5", "h6"]
    })
    .await;
    let status = fleet.client().admin("status").await.expect("a status");
    assert_eq!(status["warnings"], json!([]));
    assert_eq!(status["locations"]["h6"], json!({"machine": "third", "zone": "west"}));

    // The policy alone would choose the two empty hosts of the large machine.
    let late = fleet.kernel().await;
    assert_eq!(hosts_of(&late).await[1..], ["h5", "h6"]);
    let log = fleet.log("h1");
    assert!(
        !log.lines()
            .any(|it| it.contains("replica leaves a machine") && it.contains(&late.id))
    );
    late.visit().await.ok("x = 2").await;
    ["h2", "h3", "h4"].iter().for_each(|name| fleet.kill_9(name));
    assert_eq!(early.visit().await.value("x").await, 1);
    assert_eq!(late.visit().await.value("x").await, 2);
}
