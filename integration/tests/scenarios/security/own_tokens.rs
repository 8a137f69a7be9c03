//! Tokens that users make for themselves.

use nbos_integration::{Cluster, Http, LONG, Person, holds};
use serde_json::{Value, json};

/// The secret and the id of a new token.
pub(super) async fn make(maker: &Http, wanted: Value) -> (String, String) {
    let made = maker
        .send("POST", "/api/me/tokens", wanted.to_string().as_bytes())
        .await;
    assert_eq!(made.status, 201, "{}", made.body);
    ["token", "id"]
        .map(|key| made.body[key].as_str().expect("a text").to_owned())
        .into()
}

#[tokio::test]
async fn a_token_has_its_users_rights_until_it_expires_is_revoked_or_the_user_is_out() {
    let mut cluster = Cluster::start().await;
    let (ada, bob) = (
        Person::at(&cluster, "h1", "ada").await,
        Person::at(&cluster, "h1", "bob").await,
    );
    let nbos = async |token: &str, line: &str| {
        cluster
            .nbos(&Vec::from_iter(line.split(' ').chain(["--token", token])))
            .await
    };
    let elsewhere = |token: &str| Http::new(cluster.node("h2").gateway_address(), token);
    let answers = async |token: &str, status| {
        let is_so = async || elsewhere(token).send("GET", "/api/me", b"").await.status == status;
        holds(&format!("another gateway answers {status}"), LONG, is_so).await;
    };

    let (token, id) = make(&ada.http, json!({"note": "laptop"})).await;
    answers(&token, 200).await;
    assert_eq!(
        elsewhere(&token).send("GET", "/api/me", b"").await.body["identity"]["username"],
        "ada"
    );
    for (token, line, code) in [
        (&token, "token add", "cannot make another"),
        (&token, "tree", "role admin"),
        (&ada.token, "token add bob", "role admin"),
        (&ada.token, "token add ada --role admin", "role admin"),
        (&ada.token, "token add --expires 91d", "1s to 90d"),
        (&bob.token, &format!("token remove {id}"), "HTTP 404"),
        (&bob.token, "token remove ada", "HTTP 404"),
    ] {
        let refused = nbos(token, line).await;
        assert!(
            refused.code == Some(1) && refused.stderr.contains(code),
            "{line}: {}",
            refused.stderr
        );
    }
    assert_eq!(cluster.nbos(&["token", "add"]).await.code, Some(2));
    assert!(nbos(&ada.token, "token list").await.stdout.contains("laptop"));
    assert_eq!(nbos(&bob.token, "token list").await.stdout, "no named tokens\n");
    assert_eq!(nbos(&ada.token, &format!("token remove {id}")).await.code, Some(0));
    answers(&token, 401).await;

    let (brief, _) = make(&ada.http, json!({"expires": "5s"})).await;
    answers(&brief, 401).await;
    holds("it is removed", LONG, async || {
        ada.http.send("GET", "/api/me/tokens", b"").await.body == json!([])
    })
    .await;

    let (hers, his) = (
        nbos(&ada.token, "token add ada").await.stdout,
        nbos(&bob.token, "token add").await.stdout,
    );
    answers(hers.trim(), 200).await;
    cluster.client().block_user("ada").await.expect("blocked");
    cluster.client().unblock_user("ada").await.expect("unblocked");
    answers(&ada.token, 200).await;
    answers(hers.trim(), 401).await;

    cluster.stop().await;
    cluster.up().await;
    let his = Http::new(cluster.node("h1").gateway_address(), his.trim());
    assert!(his.send("GET", "/api/me/tokens", b"").await.body[0]["expires"].is_string());
    let admin = cluster.client_of("h1");
    let given = admin
        .tokens()
        .await
        .expect("a list")
        .into_iter()
        .find(|it| it.user == "bob");
    admin
        .remove_token(&given.expect("his first token").id)
        .await
        .expect("removed");
    assert_eq!(his.send("GET", "/api/me", b"").await.status, 401);
    cluster.stop().await;
}
