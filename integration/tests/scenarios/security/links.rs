//! No link, form or cookie of somebody else decides as whom a browser works.

use nbos_integration::{Cluster, Person, SHORT, Shape, holds};

use crate::jupyter::pages::{browse, has_chromium, python};
use crate::support::visitors::{Browser, FORM, OWN_PAGE};

/// One node with pages, a browser without a login, and the tokens of ada and bob.
async fn stage() -> (Cluster, Browser, String, String) {
    let extra = "[cluster]\nreplicas = 1\n".to_owned();
    let cluster = Cluster::shaped(Shape {
        nodes: 1,
        pages: true,
        extra,
        ..Shape::default()
    })
    .await;
    let (ada, bob) = (
        Person::at(&cluster, "h1", "ada").await,
        Person::at(&cluster, "h1", "bob").await,
    );
    let browser = Browser::at(cluster.node("h1").gateway_address());
    (cluster, browser, ada.token, bob.token)
}

#[tokio::test]
async fn a_link_or_a_foreign_form_changes_no_login_without_a_question() {
    let (mut cluster, mut browser, ada, bob) = stage().await;
    let (admin, mut fresh) = (cluster.connection().token, browser.clone());
    browser
        .open(&format!("/lab?token={ada}"))
        .await
        .is(200, "Log in as ada");
    assert_eq!(browser.user().await, "NB0502");
    browser.log_in(&ada).await;
    for page in [
        "/",
        "/lab",
        "/%6cab",
        "/doc/tree/a",
        "/tree",
        "/edit/a",
        "/terminals/1",
        "/cluster",
        "/proxy/1/",
    ] {
        for token in [&bob, &admin] {
            browser.open(&format!("{page}?token={token}")).await.is(200, "Stay ada");
        }
    }
    for from in ["origin: http://elsewhere", "origin: null", "sec-fetch-site: same-site"] {
        let page = browser
            .send("POST /login", &format!("{from}\r\n{FORM}"), &format!("token={bob}"))
            .await;
        page.is(403, "Log in as bob");
    }
    browser
        .send("GET /logout", OWN_PAGE, "")
        .await
        .is(200, "Log out of nbos?");
    browser.open(&format!("/api/me?token={bob}")).await.is(200, "\"bob\"");
    assert_eq!(browser.user().await, "ada");
    browser
        .open(&format!("/lab?token={ada}"))
        .await
        .is(302, "location: /lab\r");

    // A browser that comes from another site, or may do so, has left its cookie out.
    for from in ["sec-fetch-site: cross-site", "upgrade-insecure-requests: 1"] {
        fresh
            .send(
                &format!("GET /lab?token={admin}"),
                &format!("accept: text/html\r\n{from}\r\n"),
                "",
            )
            .await;
        assert_eq!(fresh.user().await, "NB0502", "{from}");
    }
    fresh.open(&format!("/lab?token={admin}")).await.is(302, "set-cookie");
    cluster.stop().await;
}

#[tokio::test]
async fn a_page_of_one_user_does_nothing_as_another() {
    let (mut cluster, mut browser, ada, bob) = stage().await;
    let (of_ada, file) = (
        format!("{OWN_PAGE}x-nbos-user: ada\r\n"),
        r#"{"type": "file", "format": "text", "content": "hers"}"#,
    );
    browser.log_in(&bob).await;
    for line in [
        "PUT /api/contents/a.txt",
        "GET /api/contents",
        "POST /api/kernels",
        "PUT /lab/api/workspaces/default",
    ] {
        browser.send(line, &of_ada, file).await.is(403, "NB0557");
    }
    browser
        .open("/api/events/subscribe?nbos_user=ada")
        .await
        .is(403, "NB0557");
    browser.log_in(&ada).await;
    browser
        .send("PUT /api/contents/a.txt", &of_ada, file)
        .await
        .is(201, "a.txt");
    assert!(cluster.path("users/ada/a.txt").exists() && !cluster.path("users/bob/a.txt").exists());
    cluster.stop().await;
}

#[tokio::test]
async fn cookies_of_other_sites_neither_prevent_nor_plant_a_login() {
    let (mut cluster, mut browser, ada, bob) = stage().await;
    browser.always = "x-forwarded-proto: https\r\n".to_owned();
    let mut planted = browser.clone();
    browser.cookies.insert("city".to_owned(), "Zürich".to_owned());
    browser.log_in(&ada).await;
    assert_eq!(browser.user().await, "ada");

    planted.log_in(&bob).await;
    planted.cookies.retain(|name, _| !name.starts_with("__Host-"));
    holds("a plain cookie opens no page", SHORT, async || {
        planted.open("/cluster").await.status() == 302
    })
    .await;
    planted
        .open(&format!("/lab?token={bob}"))
        .await
        .is(200, "Log in as bob");
    let of_bob = planted.cookies.values().next().expect("a cookie").clone();
    browser
        .cookies
        .extend(planted.cookies.into_iter().chain([("nbos-1".to_owned(), of_bob)]));
    browser.open("/cluster").await.is(200, ">ada<");

    browser
        .send("POST /logout", OWN_PAGE, "")
        .await
        .is(302, "location: /login");
    assert_eq!(browser.cookies.keys().collect::<Vec<_>>(), ["city"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn heavy_a_page_shows_its_user_and_saves_only_as_that_user() {
    let Some(driver) = python("python-browser").filter(|_| has_chromium()) else {
        return println!("skipped: it needs chromium, and the environments that .ci/python makes");
    };
    let (mut cluster, ..) = stage().await;
    browse(&driver, &cluster, "logins:two_users", "h1").await;
    cluster.stop().await;
}
