//! The survivors of a majority that is lost for good become a cluster, and grow again.

use std::fs;

use nbos::client::UserRole;
use nbos_integration::{Ended, Fleet, Kernel, LONG, holds};
use serde_json::json;

const FILLS: &str = "n = 41; big = bytearray(range(256)) * 8192; open('f.txt', 'w').write('kept')";
const SHOWS: &str = "[n, big == bytes(range(256)) * 8192, open('f.txt').read()]";

async fn session(fleet: &Fleet) -> Kernel {
    let kernel = fleet.kernel().await;
    kernel.visit().await.ok(FILLS).await;
    kernel.settled().await;
    kernel
}

/// Runs `nbos recover` as soon as the first gateway answers and has noticed the loss.
async fn recover(fleet: &Fleet, lost: &[&str]) -> Ended {
    let command = [&["recover", "--yes"], lost].concat();
    nbos_integration::eventually("the cluster recovers", LONG, async || {
        let ended = fleet.nbos(&command).await;
        let is_early = ended.stderr.contains("NB0132") || ended.stderr.contains(" runs; ");
        assert!(is_early || ended.code == Some(0), "{ended:?}");
        (!is_early).then_some(ended)
    })
    .await
}

#[tokio::test]
async fn heavy_one_survivor_of_three_goes_on_alone_and_new_machines_take_the_old_names() {
    let mut fleet = Fleet::found(&["h1", "h2", "h3"], "[kernel]\ntake_files = true\n").await;
    let kernel = session(&fleet).await;
    fleet.client().add_token("ada", UserRole::User).await.expect("a token");
    holds("h1 has the token", LONG, async || {
        fleet.client_of("h1").tokens().await.is_ok_and(|all| all.len() == 1)
    })
    .await;
    for refused in [&["h2", "h3"][..], &["h2", "h3", "--yes"], &["h9", "--yes"]] {
        let ended = fleet.nbos(&[&["recover"], refused].concat()).await;
        assert!(ended.stderr.starts_with("error NB0185: "), "{ended:?}");
    }
    ["h1", "h2", "h3"].iter().for_each(|name| fleet.kill_9(name));
    fleet.boot("h1");
    let said = recover(&fleet, &["h2", "h3"]).await.stdout;
    assert_eq!(said.matches("may be missing").count(), 3, "{said}");
    assert!(
        said.contains(&kernel.id) && said.contains("goes on after cell [1]"),
        "{said}"
    );
    let mut cells = kernel.visit().await;
    assert_eq!(cells.value(SHOWS).await, json!([41, true, "kept"]));
    cells.ok("n += 1; big += b''; open('g.txt', 'w').write('new')").await;
    drop(cells);
    fleet.voters_are(&["h1"]).await;
    recover(&fleet, &["h2", "h3"]).await;

    // A lost node that returns with its disk must not bring the old history back.
    fleet.kill_9("h1");
    ["h1", "h2"].iter().for_each(|name| fleet.boot(name));
    holds("h1 refuses h2", LONG, async || fleet.log("h2").contains("NB0207")).await;
    fleet.kill_9("h2");
    // The mesh of a node answers before its gateway listens.
    fleet.voters_are(&["h1"]).await;
    for name in ["h2", "h3"] {
        fs::remove_dir_all(fleet.state_dir(name)).expect("the disk is lost");
        fleet.join(name, "control,host,gateway").await;
    }
    fleet.voters_are(&["h1", "h2", "h3"]).await;
    holds("the kernel has three replicas", LONG, async || {
        kernel.record().await.replicas.len() == 3
    })
    .await;
    kernel.settled().await;
    kernel.handover(Some("h2")).await;
    fleet.kill_9("h1");
    let mut notebook = kernel.program(fleet.client());
    assert_eq!(notebook.value(SHOWS).await, json!([42, true, "kept"]));
    assert_eq!(fleet.client().tokens().await.expect("tokens").len(), 1);
}

#[tokio::test]
async fn heavy_kernels_lose_their_majority_while_the_control_group_keeps_its_own() {
    let mut fleet = Fleet::empty();
    let hosts = ["h2", "h3", "h4"].map(|name| (name, "host"));
    fleet.configure(&[&[("h1", "control,gateway")], &hosts[..]].concat(), "");
    ["h1", "h2", "h3", "h4"].iter().for_each(|name| fleet.boot(name));
    fleet.hosts_are_up(3).await;
    let kernel = session(&fleet).await;
    let executor = kernel.executor().await;
    let survivor = hosts
        .iter()
        .map(|host| host.0)
        .find(|name| *name != executor)
        .expect("a standby");
    let lost: Vec<&str> = hosts
        .iter()
        .map(|host| host.0)
        .filter(|name| *name != survivor)
        .collect();
    lost.iter().for_each(|name| fleet.kill_9(name));
    let said = recover(&fleet, &lost).await.stdout;
    assert!(
        said.contains("goes on after cell [1]") && !said.contains("may be missing"),
        "{said}"
    );
    assert_eq!(kernel.visit().await.value(SHOWS).await, json!([41, true, "kept"]));

    fleet.kill_9(survivor);
    let said = recover(&fleet, &[survivor]).await.stdout;
    assert!(said.contains(&format!("--kernel {}", kernel.id)), "{said}");
    assert!(fleet.client().cluster_kernels().await.expect("kernels").is_empty());
}
