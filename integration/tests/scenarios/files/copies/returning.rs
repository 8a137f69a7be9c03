//! A gateway that was away does not deny the files that were written meanwhile.

use nbos_integration::{Hosts, LONG, holds};
use serde_json::{Value, json};

use super::{Gateway, is_done};

#[tokio::test]
async fn heavy_a_gateway_that_has_just_started_knows_every_file_for_every_verb() {
    if is_done() {
        return;
    }
    let mut hosts = Hosts::with_disks(50).await;
    let [a, _, c] = Gateway::all(&hosts);
    hosts.kill_9("h3");
    for name in ["read", "renamed", "deleted", "copied", "marked", "loaded", "untitled"] {
        a.save(name, "{}").await;
    }
    hosts.boot("h3");
    let address = (hosts.network.address("h3"), 8888);
    holds("the gateway listens", LONG, async || {
        tokio::net::TcpStream::connect(&address).await.is_ok()
    })
    .await;
    let (read, listed, loaded, new, ..) = tokio::join!(
        c.read("read"),
        c.read(""),
        c.0.send("GET", "/files/loaded", b""),
        c.ok("POST", "", json!({"type": "file"})),
        c.ok("PATCH", "renamed", json!({"path": "other"})),
        c.ok("DELETE", "deleted", Value::Null),
        c.ok("POST", "", json!({"copy_from": "copied"})),
        c.ok("POST", "marked/checkpoints", Value::Null),
    );
    assert_eq!(json!([read, loaded.body, new["name"]]), json!(["{}", {}, "untitled1"]));
    assert!(listed.to_string().contains("loaded"), "{listed}");
    assert_eq!(a.read("other").await, "{}");
    assert_eq!(a.get("deleted").await.status, 404);
    hosts.end().await;
}

#[tokio::test]
async fn heavy_a_gateway_that_is_cut_off_serves_what_it_has_and_denies_nothing() {
    if is_done() {
        return;
    }
    let hosts = Hosts::with_disks(50).await;
    let [a, _, c] = Gateway::all(&hosts);
    c.save("early", "1").await;
    for other in ["h1", "h2"] {
        hosts.network.cut_link(other, "h3");
    }
    a.save("late", "2").await;
    for method in ["GET", "DELETE"] {
        let answer = c.ask(method, "late", Value::Null).await;
        assert_eq!((answer.status, answer.code()), (503, "NB0576"));
    }
    let early = c.get("early").await.body;
    assert!(
        early["content"] == "1" && early["message"].to_string().contains("NB0576"),
        "{early}"
    );
    assert!(c.save("early", "3").await["message"].to_string().contains("NB0914"));
    for name in hosts.names() {
        hosts.network.join(name);
    }
    holds("both changes arrive", LONG, async || {
        let late = c.get("late").await;
        assert_ne!(late.status, 404);
        late.body["content"] == "2" && a.read("early").await == "3"
    })
    .await;
    hosts.end().await;
}
