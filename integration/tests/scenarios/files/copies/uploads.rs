//! Uploads in pieces, through several gateways.

use futures_util::future::join_all;
use nbos::client::UserRole;
use nbos_integration::{Hosts, Http, LONG, holds};
use serde_json::json;

use super::{Gateway, is_done, text};
use crate::files::renaming::serving;
use crate::jupyter::pages::{browse, with_pages};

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

async fn ask(gateways: &[Gateway; 3], path: &str, step: &str) -> Result<String, String> {
    let parts: Vec<&str> = step.split(':').collect();
    let mut piece = text(parts[2]);
    (piece["chunk"], piece["upload"]) = (parts[1].parse().expect("a number"), json!(parts.get(3)));
    let gateway = &gateways["abc".find(parts[0]).expect("a gateway")];
    let answer = gateway.ask("PUT", path, piece).await;
    match answer.status {
        400.. => Err(answer.body.to_string()),
        _ => Ok(answer.body.to_string()),
    }
}

/// Gives the last answer.
async fn send(gateways: &[Gateway; 3], path: &str, steps: &str) -> String {
    let mut last = String::new();
    for step in steps.split(' ') {
        let answer = ask(gateways, path, step.trim_start_matches('!')).await;
        assert_eq!(answer.is_err(), step.starts_with('!'), "{step} of {steps}: {answer:?}");
        last = answer.unwrap_or_else(|error| error);
    }
    last
}

/// Clients of one user that upload to one path at once, without names for their uploads.
const RIVALS: [&[&str]; 4] = [
    &["a:1:p a:-1:q", "a:1:x a:2:y a:-1:z"],
    &["a:1:p a:-1:q", "b:1:x b:2:y b:-1:z"],
    &["a:1:p c:2:q b:-1:r", "b:1:p a:2:y c:3:y b:-1:z"],
    &["a:1:p b:-1:q", "b:1:x c:-1:y", "c:1:m a:-1:n"],
];

async fn try_all(gateways: &[Gateway; 3]) {
    join_all(UPLOADS.iter().enumerate().map(async |(index, (steps, content))| {
        let path = format!("file{index}");
        gateways[0].save(&path, "old").await;
        let last = send(gateways, &path, steps).await;
        assert_eq!(last.contains("NB0582"), [0, 6].contains(&index), "{steps}: {last}");
        for gateway in gateways {
            assert_eq!(gateway.read(&path).await, *content, "{steps}");
        }
    }))
    .await;
    join_all(RIVALS.iter().enumerate().map(async |(index, clients)| {
        let path = format!("rivals{index}");
        let uploads = clients.iter().map(async |steps| {
            let mut content = String::new();
            for step in steps.split(' ') {
                ask(gateways, &path, step).await.ok()?;
                content.extend(step.rsplit(':').next());
            }
            Some(json!(content))
        });
        let complete = join_all(uploads).await;
        let content = gateways[2].read(&path).await;
        assert!(complete.contains(&Some(content.clone())), "{content} of {clients:?}");
    }))
    .await;
}

#[tokio::test]
async fn heavy_a_file_has_all_pieces_of_one_upload_through_any_mix_of_gateways() {
    if is_done() {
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
    let gateways = ["h1", "h2", "h3"].map(http).map(Gateway);
    try_all(&gateways).await;
    // A shorter upload with the same first piece overtakes one that has nearly ended.
    send(&gateways, "file0", "b:1:p b:2:y b:3:y").await;
    let overtaken = async {
        let is_new = |it: std::fs::DirEntry| std::fs::read(it.path()).is_ok_and(|pieces| pieces == b"p");
        holds("the later upload begins", LONG, async || {
            root.read_dir().expect("the directory").flatten().any(is_new)
        })
        .await;
        send(&gateways, "file0", "!b:-1:z").await
    };
    tokio::join!(send(&gateways, "file0", "a:1:p a:-1:r"), overtaken);
    assert_eq!(gateways[2].read("file0").await, "pr");
    assert_eq!(
        root.read_dir().expect("the directory").count(),
        UPLOADS.len() + RIVALS.len(),
        "pieces are left"
    );
}

#[tokio::test]
async fn heavy_an_upload_fails_with_its_gateway_and_the_next_one_works() {
    if is_done() {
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
    if is_done() {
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
