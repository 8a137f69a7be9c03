//! Uploads in pieces, through several gateways.

use nbos::client::UserRole;
use nbos_integration::{Hosts, Http};
use serde_json::json;

use super::{Gateway, is_done, text};
use crate::t23_pages::{browse, with_pages};
use crate::t87_renaming::serving;

/// Each step is a gateway, the piece's number, its text, and perhaps the name of its upload. A `!` marks a request that must fail.
/// The file has the last text afterwards.
const UPLOADS: [(&str, &str); 10] = [
    ("b:1:left a:1:one b:2:two a:-1:three", "onetwothree"),
    ("a:1:p b:2:q c:3:r b:-1:s", "pqrs"),
    ("a:1:p b:1:p b:2:q c:2:q a:-1:r !b:-1:r", "pqr"),
    ("a:1:p !b:3:r !c:-1:s", "old"),
    ("a:1:p b:2:q !c:2:other !a:-1:r", "old"),
    ("a:1:p b:2:q c:1:p !a:-1:r", "old"),
    ("a:1:p b:2:q c:1:p a:2:q b:-1:r", "pqr"),
    ("a:1:p:mine b:1:x:yours !c:-1:q:mine a:2:y:yours c:-1:z:yours", "xyz"),
    ("!a:2:q !b:-1:r", "old"),
    ("a:1:p !b:0:q !c:-1:r", "old"),
];

async fn send(gateways: &[Gateway; 3], path: &str, steps: &str) {
    for step in steps.split(' ') {
        let parts: Vec<&str> = step.trim_start_matches('!').split(':').collect();
        let mut piece = text(parts[2]);
        (piece["chunk"], piece["upload"]) = (parts[1].parse().expect("a number"), json!(parts.get(3)));
        let answer = gateways["abc".find(parts[0]).expect("a gateway")]
            .ask("PUT", path, piece)
            .await;
        assert_eq!(
            answer.status >= 400,
            step.starts_with('!'),
            "{step} of {steps}: {}",
            answer.body
        );
    }
}

async fn try_all(gateways: &[Gateway; 3]) {
    for (steps, content) in UPLOADS {
        gateways[0].save("file", "old").await;
        send(gateways, "file", steps).await;
        for gateway in gateways {
            assert_eq!(gateway.read("file").await, content, "{steps}");
        }
    }
}

#[tokio::test]
async fn a_file_has_all_pieces_of_one_upload_through_any_mix_of_gateways() {
    if is_done("uploads::a_file_has_all_pieces_of_one_upload_through_any_mix_of_gateways") {
        return;
    }
    let hosts = Hosts::with_disks(50).await;
    try_all(&Gateway::all(&hosts)).await;
    hosts.end().await;
}

#[tokio::test]
async fn gateways_on_one_disk_keep_the_same_rules() {
    let (cluster, root, _) = serving(3, "").await;
    let http = |name| Http::new(cluster.node(name).gateway_address(), &cluster.connection().token);
    try_all(&["h1", "h2", "h3"].map(http).map(Gateway)).await;
    assert_eq!(root.read_dir().expect("the directory").count(), 1, "pieces are left");
}

#[tokio::test]
async fn heavy_an_upload_fails_with_its_gateway_and_the_next_one_works() {
    if is_done("uploads::heavy_an_upload_fails_with_its_gateway_and_the_next_one_works") {
        return;
    }
    let mut hosts = Hosts::with_disks(100).await;
    let gateways = Gateway::all(&hosts);
    gateways[0].save("file", "old").await;
    send(&gateways, "file", "a:1:p b:2:q").await;
    hosts.kill_9("h1");
    send(&gateways, "file", "!b:3:r !c:-1:s").await;
    assert_eq!(gateways[2].read("file").await, "old");
    let large = "y".repeat(11 << 20);
    send(&gateways, "file", &format!("b:1:x c:2:{large}")).await;
    hosts.boot("h1");
    hosts.whole().await;
    send(&gateways, "file", "a:-1:z").await;
    assert!(gateways[2].read("file").await == format!("x{large}z"));
    hosts.end().await;
}

#[tokio::test]
async fn heavy_the_pieces_of_two_users_stay_apart() {
    if is_done("uploads::heavy_the_pieces_of_two_users_stay_apart") {
        return;
    }
    let hosts = Hosts::with_disks(50).await;
    let of = async |user: &str| {
        let made = hosts.client_of(&["h1"]).add_token(user, UserRole::User).await;
        let token = made.expect("a token").token;
        hosts.names().map(|name| Gateway(hosts.http(name, token.as_deref())))
    };
    let (ada, bob, admin) = (of("ada").await, of("bob").await, Gateway::all(&hosts));
    send(&ada, "file", "a:1:p").await;
    send(&bob, "file", "!a:2:w b:1:x").await;
    send(&admin, "users/ada/file", "!b:-1:w").await;
    send(&ada, "file", "b:-1:q").await;
    send(&bob, "file", "a:-1:y").await;
    // The third gateway has neither home yet.
    assert_eq!([ada[2].read("file").await, bob[2].read("file").await], ["pq", "xy"]);
    hosts.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn heavy_a_page_names_its_upload_and_shows_the_gateways_notice() {
    let Some((driver, mut cluster)) = with_pages().await else {
        return;
    };
    browse(&driver, &cluster, "uploading:pieces", "h1").await;
    assert_eq!(cluster.path("table").metadata().expect("the file").len(), 2_500_000);
    cluster.stop().await;
}
