//! Other control nodes in `cluster.toml` never make an empty cluster, or two.

use std::fs;

use nbos::client::UserRole;
use nbos_integration::{Cluster, LONG, Shape, holds};
use serde_json::json;

use crate::support::lone_node::LoneNode;

async fn refuses(node: &mut LoneNode, words: &str) {
    assert_eq!(node.end().await, Some(1));
    let log = node.log();
    assert!(log.contains("error NB0127") && log.contains(words), "{log}");
}

/// The node has no part in any cluster: it makes no token.
async fn waits(cluster: &Cluster, node: &LoneNode, name: &str) {
    holds("the new node says what it waits for", LONG, async || {
        node.log().contains("NB0316")
    })
    .await;
    assert!(cluster.client_of(name).add_token("bob", UserRole::User).await.is_err());
}

#[tokio::test]
async fn heavy_a_replaced_control_node_is_refused_and_the_old_file_brings_all_back() {
    let mut cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    kernel.visit().await.ok("x = 5").await;
    cluster.stop().await;
    let file = cluster.path("cluster.toml");
    let before = fs::read_to_string(&file).expect("cluster.toml");
    for (replaced, others, now) in [("h1", ["h2", "h3"], "h2, h3, h4"), ("h3", ["h1", "h2"], "h1, h2, h4")] {
        fs::write(&file, before.replace(&format!("\"{replaced}\""), "\"h4\"")).expect("cluster.toml");
        let _new = LoneNode::start(&cluster, "h4");
        for mut node in others.map(|name| LoneNode::start(&cluster, name)) {
            refuses(&mut node, &format!("h1, h2, h3, but cluster.toml names {now}")).await;
        }
    }
    fs::write(&file, before).expect("cluster.toml");
    cluster.up().await;
    assert_eq!(kernel.visit().await.value("x").await, json!(5));
}

#[tokio::test]
async fn heavy_one_control_node_does_not_grow_to_three() {
    // The old control node keeps its number among the three, or gets another one.
    for (old, new) in [("h1", ["h2", "h3"]), ("h3", ["h1", "h2"])] {
        let mut cluster = Cluster::prepared(&Shape::default());
        let file = cluster.path("cluster.toml");
        let three = fs::read_to_string(&file).expect("cluster.toml");
        let without_role = |text: String, name: &&str| {
            text.replace(
                &format!("\"{name}\"\nroles = [\"control\", "),
                &format!("\"{name}\"\nroles = ["),
            )
        };
        let one = new.iter().fold(three.clone(), without_role);
        fs::write(&file, &one).expect("cluster.toml");
        cluster.up().await;
        let kernel = cluster.kernel().await;
        kernel.visit().await.ok("x = 5").await;
        cluster.kill_9_everything().await;

        fs::write(&file, &three).expect("cluster.toml");
        let mut others = new.map(|name| LoneNode::start(&cluster, name));
        refuses(
            &mut LoneNode::start(&cluster, old),
            &format!("control nodes {old}, but"),
        )
        .await;
        waits(&cluster, &others[0], new[0]).await;
        fs::write(&file, &one).expect("cluster.toml");
        let running = LoneNode::start(&cluster, old);
        if old == "h1" {
            // The new ones hear from the old one what the group's members are.
            for node in &mut others {
                refuses(node, "control nodes h1, but").await;
            }
        }
        drop((others, running));
        cluster.up().await;
        assert_eq!(kernel.visit().await.value("x").await, json!(5));
    }
}
