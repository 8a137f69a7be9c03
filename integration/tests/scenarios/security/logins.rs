//! A person is an account of a provider, and can be shut out.

use std::time::Duration;

use nbos_integration::{Cluster, LONG, Person, SHORT, Shape, holds, within};
use serde_json::{Value, json};

use crate::jupyter::proxy::serve;
use crate::support::visitors::{Browser, OWN_PAGE, Provider, all_serve, is_closed};

/// `login` is more of `[login]`, with `URL` for the provider's address.
async fn stage(nodes: usize, login: &str) -> (Cluster, Provider, Browser) {
    let provider = Provider::start();
    let extra = format!(
        "[cluster]\nreplicas = 1\n[login]\nclient_id = 'nbos'\n{}\n",
        login.replace("URL", &provider.url)
    );
    let cluster = Cluster::shaped(Shape {
        nodes,
        extra,
        ..Shape::default()
    })
    .await;
    all_serve(&cluster).await;
    let browser = Browser::at(cluster.node("h1").gateway_address());
    (cluster, provider, browser)
}

fn account(subject: &str, name: &str) -> Value {
    json!({"sub": subject, "preferred_username": name})
}

async fn nbos(cluster: &Cluster, line: &str) -> String {
    let ended = cluster.nbos(&line.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    ended.stdout + &ended.stderr
}

async fn ticket(browser: &mut Browser, port: u16) -> String {
    let ticket = browser
        .open(&format!("/proxy/{port}/"))
        .await
        .between("location: ", "\r")
        .to_owned();
    browser.open(&ticket).await.is(200, "pid");
    ticket
}

#[tokio::test]
async fn a_name_stays_with_its_account() {
    let (mut cluster, provider, fresh) = stage(1, "issuer = 'URL'").await;
    let (mut ada, mut newcomer, mut renamed) = (fresh.clone(), fresh.clone(), fresh.clone());
    provider.log_in(&mut ada, account("first", "ada")).await;
    provider
        .log_in(&mut newcomer, account("second", "ada"))
        .await
        .is(401, "NB0559");
    provider
        .log_in(&mut newcomer, account("", "ada"))
        .await
        .is(401, "`sub`");
    provider.log_in(&mut renamed, account("first", "lovelace")).await;
    assert_eq!([renamed.user().await, newcomer.user().await], ["ada", "NB0502"]);
    assert!(cluster.log("h1").contains("NB0580"));

    nbos(&cluster, "user bind ada2 second").await;
    provider.log_in(&mut newcomer, account("second", "ada")).await;
    provider
        .log_in(&mut ada, account("second", "ada"))
        .await
        .is(200, "Stay ada");
    assert_eq!([ada.user().await, newcomer.user().await], ["ada", "ada2"]);

    nbos(&cluster, "user bind ada second").await;
    assert_eq!([ada.user().await, newcomer.user().await], ["NB0502", "NB0502"]);
    provider
        .log_in(&mut ada, account("first", "ada"))
        .await
        .is(401, "NB0559");
    nbos(&cluster, "user unbind ada").await;
    provider.log_in(&mut ada, account("first", "ada")).await;
    assert_eq!(ada.user().await, "ada");
    assert!(nbos(&cluster, "user list").await.contains("first"));
    cluster.stop().await;
}

#[tokio::test]
async fn heavy_names_and_blocks_outlast_a_crash_and_a_restore() {
    let (mut cluster, provider, mut browser) = stage(1, "issuer = 'URL'").await;
    provider.log_in(&mut browser.clone(), account("1", "ada")).await;
    nbos(&cluster, "user block bob").await;
    let place = tempfile::tempdir().expect("a directory");
    nbos(&cluster, &format!("backup {}", place.path().display())).await;
    cluster.kill_9_everything().await;
    cluster.up().await;
    browser.gateway = cluster.node("h1").gateway_address();
    provider
        .log_in(&mut browser, account("2", "ada"))
        .await
        .is(401, "NB0559");
    provider
        .log_in(&mut browser, account("3", "bob"))
        .await
        .is(401, "NB0558");
    cluster.stop().await;

    // The same subject at another issuer is another person.
    let same_files = format!("issuer = 'URL'\n[gateway]\nnotebooks = {:?}", cluster.path(""));
    let (mut cluster, other, mut browser) = stage(1, &same_files).await;
    nbos(&cluster, &format!("restore {}", place.path().display())).await;
    other.log_in(&mut browser, account("1", "ada")).await.is(401, "NB0559");
    other.log_in(&mut browser, account("3", "bob")).await.is(401, "NB0558");
    cluster.stop().await;
}

#[tokio::test]
async fn heavy_a_blocked_person_loses_logins_tickets_and_sockets_at_all_gateways() {
    let (mut cluster, provider, mut ada) = stage(2, "issuer = 'URL'").await;
    let (mut bob, by_token) = (ada.clone(), Person::at(&cluster, "h2", "ada").await);
    provider.log_in(&mut ada, account("1", "ada")).await;
    provider.log_in(&mut bob, account("2", "bob")).await;
    let (kernel, mut cells) = by_token.opens("a.ipynb").await;
    let port = serve(&mut cells, 0).await;
    let (old, mut sockets) = (ticket(&mut ada, port).await, Vec::new());
    for node in cluster.nodes() {
        for path in [
            &format!("/api/kernels/{}/channels", kernel.id),
            &format!("{old}echo"),
            "/api/events/subscribe",
        ] {
            sockets.push(ada.via(node.gateway_address()).socket(path).await);
        }
    }

    nbos(&cluster, "user block ada").await;
    for socket in sockets {
        is_closed(socket, SHORT).await;
    }
    for mut ada in cluster.nodes().map(|node| ada.via(node.gateway_address())) {
        ada.open("/cluster").await.is(403, "NB0558");
        ada.open(&old).await.is(404, "NB0562");
    }
    assert_eq!(by_token.http.send("GET", "/api/me", b"").await.code(), "NB0558");
    provider
        .log_in(&mut ada, account("1", "renamed"))
        .await
        .is(401, "NB0558");
    assert_eq!(bob.user().await, "bob");
    assert!(
        cluster
            .nbos(&["user", "block", "admin"])
            .await
            .stderr
            .contains("NB0504")
    );

    nbos(&cluster, "user unblock ada").await;
    holds("her old login stays ended", SHORT, async || {
        ada.user().await == "NB0502"
    })
    .await;
    ada.open(&old).await.is(404, "NB0562");
    provider.log_in(&mut ada, account("1", "ada")).await;
    ticket(&mut ada, port).await;
    cluster.stop().await;
}

#[tokio::test]
async fn logging_out_ends_that_login_and_the_providers_session() {
    let (mut cluster, provider, mut here) = stage(1, "issuer = 'URL'").await;
    let mut at_home = here.clone();
    provider.log_in(&mut here, account("1", "ada")).await;
    provider.log_in(&mut at_home, account("1", "ada")).await;
    let (mut copy, socket) = (here.clone(), here.socket("/api/events/subscribe").await);
    here.open("/logout").await.is(302, "location: /login");
    assert_eq!([copy.user().await, at_home.user().await], ["NB0502", "ada"]);
    is_closed(socket, SHORT).await;
    at_home
        .send("POST /logout", OWN_PAGE, "")
        .await
        .is(302, &format!("{}/end?client_id=nbos", provider.url));
    cluster.stop().await;
}

#[tokio::test]
async fn only_listed_people_with_verified_addresses_come_in() {
    let (mut cluster, provider, mut browser) =
        stage(1, "issuer = 'URL'\nuser_claim = 'email'\nallowed_users = ['a@lab']").await;
    for (name, verified, status) in [
        ("b@lab", json!(true), 401),
        ("a@lab", json!("false"), 401),
        ("a@lab", json!(false), 401),
        ("a@lab", json!("true"), 200),
    ] {
        let claims = json!({"sub": name, "email": name, "email_verified": verified});
        assert_eq!(
            provider.log_in(&mut browser, claims).await.status(),
            status,
            "{name} {verified}"
        );
    }
    assert!(!nbos(&cluster, "user list").await.contains("b@lab") && !cluster.log("h1").contains("NB0580"));
    cluster.stop().await;
}

#[tokio::test]
async fn groups_count_for_limits_or_their_lack_is_named() {
    let (mut cluster, provider, mut browser) = stage(1, "issuer = 'URL'\nallowed_groups = ['/lab/vision']").await;
    let mut claims = account("1", "ada");
    claims["_claim_names"] = json!({"groups": "src1"});
    provider.log_in(&mut browser, claims).await.is(401, "NB0581");

    let limited = ["lab/vision", "Lab Staff", "urn:uni:Büro"];
    for group in limited {
        let change = json!({"limits": {"group": group, "kernels": 1}});
        cluster
            .client_of("h1")
            .post("/api/cluster/settings", &change, SHORT)
            .await
            .expect("a limit");
    }
    let many = (0..300).map(|number| format!("course-{number}"));
    let mut claims = account("1", "ada");
    claims["groups"] = many.chain(limited.map(|group| format!("/{group}"))).collect();
    provider.log_in(&mut browser, claims).await;
    for group in limited {
        browser.open("/api/cluster/limits").await.is(200, group);
    }
    browser.send("POST /api/kernels", OWN_PAGE, "{}").await.is(201, "id");
    browser
        .send("POST /api/kernels", OWN_PAGE, "{}")
        .await
        .is(403, "Resource Limit");
    assert!(cluster.log("h1").contains("does not keep all groups"));
    cluster.stop().await;
}

#[tokio::test]
async fn heavy_the_hubs_last_answer_holds_while_it_hangs() {
    let (mut cluster, hub, mut ada) = stage(2, "hub = 'URL/api'\nadmin_groups = ['staff']").await;
    let user = |name: &str| json!({"kind": "user", "name": name, "groups": ["staff"], "scopes": ["access:services"]});
    let (mut bob, h2) = (ada.clone(), cluster.node("h2").gateway_address());
    hub.log_in(&mut bob, user("bob")).await;
    hub.log_in(&mut ada, user("ada")).await;
    let (_kernel, mut cells) = Person::at(&cluster, "h1", "ada").await.opens("a.ipynb").await;
    let ticket = ticket(&mut ada, serve(&mut cells, 0).await).await;

    // No request with her login makes the gateway ask.
    hub.answers.lock().expect("no panic").remove("of-ada");
    let mut app = Browser::at(h2.clone());
    holds("the end of her ticket", LONG + SHORT, async || {
        app.open(&ticket).await.status() == 404
    })
    .await;
    hub.answers.lock().expect("no panic").clear();
    assert_eq!(ada.via(h2.clone()).user().await, "NB0502");
    bob.open("/api/cluster/tokens").await.is(200, "ada");
    bob.via(h2).open("/api/cluster/tokens").await.is(403, "role admin");
    within(
        "requests that do not wait for the Hub",
        Duration::from_secs(25),
        async {
            for _ in 0..10 {
                assert_eq!(bob.user().await, "bob");
            }
        },
    )
    .await;

    hub.answers
        .lock()
        .expect("no panic")
        .insert("of-cy".to_owned(), user("cy"));
    holds("the Hub is heard again", LONG, async || bob.user().await == "NB0502").await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_share_that_runs_cells_says_what_it_gives() {
    let (mut cluster, ..) = stage(1, "issuer = 'URL'").await;
    let kernel = cluster.kernel().await;
    for (rest, warns) in [
        (" bob --run", true),
        (" bob", false),
        (" bob --undo", false),
        ("", false),
    ] {
        let said = nbos(&cluster, &format!("share {}{rest}", kernel.id)).await;
        assert_eq!(said.contains("whole account"), warns, "{said}");
    }
    cluster.stop().await;
}
