//! What users send and name cannot block a kernel or steer a terminal, and a removed token does not live on at a lonely gateway.

use std::time::Duration;

use nbos::client::{Client, UserRole};
use nbos_integration::{Cluster, Hosts, Isolation, LONG, Person, eventually, holds, this_test};
use serde_json::json;

#[tokio::test]
async fn a_deep_request_is_refused_and_odd_names_stay_text() {
    let cluster = Cluster::start().await;
    let ada = Person::at(&cluster, "h1", "ada").await;
    let (kernel, mut cells) = ada.opens("a.ipynb").await;
    cells.ok("x = 1").await;
    let header =
        r#"{"msg_id": "deep", "msg_type": "execute_request", "session": "s", "username": "", "version": "5.4"}"#;
    let request = |depth: usize| {
        let (open, close) = ("[".repeat(depth), "]".repeat(depth));
        format!(
            r#"{{"header": {header}, "metadata": {{"x": {open}{close}}}, "content": {{"code": "x += 1", "silent": false}}}}"#
        )
    };
    let closed = ada
        .http
        .socket(&kernel.id)
        .await
        .expect("a socket")
        .text(&request(20_000))
        .await;
    assert!(
        closed.code == 1007 && closed.reason.starts_with("NB0513") && closed.reason.contains("127"),
        "{closed:?}"
    );
    assert_eq!(cells.value("x").await, json!(1));

    let thread = "import threading, time\nthreading.Thread(target=lambda: time.sleep(600), name='odd\\x1b[2J\\nsecond', daemon=True).start()";
    cells.ok(thread).await;
    ada.client
        .upload("odd\u{1b}[2J\nsecond", "", None)
        .await
        .expect("a file");
    for command in [["kernel", &kernel.id].as_slice(), &["files", "ls", "users/ada"]] {
        let shown = eventually(command[0], LONG, async || {
            Some(cluster.nbos(command).await.stdout).filter(|shown| shown.contains("odd"))
        });
        let shown = shown.await;
        assert!(
            shown.contains("odd?[2J?second") && !shown.contains('\u{1b}'),
            "{shown:?}"
        );
    }
}

#[tokio::test]
async fn heavy_a_gateway_without_the_control_nodes_stops_honouring_named_tokens() {
    let cluster = Cluster::start().await;
    let ada = Person::at(&cluster, "h3", "ada").await;
    let (kernel, _cells) = ada.opens("a.ipynb").await;
    let socket = ada.http.socket(&kernel.id).await.expect("a socket");
    let listing = async || ada.http.send("GET", "/api/contents", b"").await;
    assert_eq!(listing().await.status, 200);

    let away = [cluster.node("h1").freeze().await, cluster.node("h2").freeze().await];
    let began = std::time::Instant::now();
    let closed = socket
        .text(r#"{"channel": "iopub", "header": {"msg_id": "1", "msg_type": "none"}}"#)
        .await;
    assert!(closed.code == 1013 && closed.reason.starts_with("NB0554"), "{closed:?}");
    assert!(
        began.elapsed() > Duration::from_secs(5),
        "a short outage has to pass unnoticed"
    );
    let refused = listing().await;
    assert_eq!((refused.status, refused.code()), (503, "NB0554"));
    cluster
        .client_of("h3")
        .files("")
        .await
        .expect("the cluster's own token still counts");

    drop(away);
    holds("the token counts again", LONG, async || listing().await.status == 200).await;
}

#[tokio::test]
async fn heavy_a_removed_token_ends_at_a_control_node_that_lost_only_the_leader() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let hosts = Hosts::start("[gateway]\nplain_http = true\n").await;
    // One of these links is the leader's.
    for (one, other, third) in [("h1", "h2", "h3"), ("h1", "h3", "h2"), ("h2", "h3", "h1")] {
        let admin = hosts.client_of(&[third]);
        let made = admin.add_token(third, UserRole::User).await.expect("a token");
        let token = made.token.expect("its secret");
        let at = |host| Client::at(&format!("http://{}:8888", hosts.network.address(host)), &token).expect("a URL");
        for host in [one, other] {
            holds("the token counts", LONG, async || at(host).kernels().await.is_ok()).await;
        }
        hosts.network.cut_link(one, other);
        admin.remove_token(third).await.expect("it is removed");
        for host in [one, other] {
            let is_refused = async || at(host).kernels().await.is_err_and(|error| error.status().is_some());
            holds("the token is refused", Duration::from_secs(30), is_refused).await;
        }
        hosts.network.join(one);
        hosts.whole().await;
    }
    hosts.end().await;
}
