//! An embedder's authenticator, which the fixture's gateway has beside its own.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use tokio_tungstenite::connect_async;
use tokio_tungstenite::tungstenite::Message;

use super::fixture::{TOKEN, run};
use super::http::ask;
use crate::{Authentication, Authenticator, Credentials, Error, Identity};

static HAS_LEFT: AtomicBool = AtomicBool::new(false);

/// Believes the name on a badge.
pub(super) struct Badges;

impl Authenticator for Badges {
    fn authenticate<'a>(&'a self, request: Credentials<'a>) -> Authentication<'a> {
        let in_token = request.token().and_then(|token| token.strip_prefix("badge-"));
        let badge = request.header("x-badge").or_else(|| request.cookie("badge"));
        Box::pin(async move {
            match badge.or(in_token) {
                Some("thief") => Err(Error::Forbidden("stolen".to_owned())),
                Some("slow") => std::future::pending().await,
                Some("temp") if HAS_LEFT.load(Ordering::Relaxed) => Ok(None),
                name => Ok(name.map(Identity::new).map(|mut identity| {
                    identity.recheck_after = Duration::ZERO;
                    identity
                })),
            }
        })
    }
}

#[test]
fn its_answers_count_under_the_rules_of_the_gateway() {
    run(|fixture| async move {
        let with_cluster_token = format!("x-badge: thief\r\nauthorization: token {TOKEN}\r\n");
        for (path, headers, answer) in [
            ("/api/me", "x-badge: ada\r\n", "ada"),
            ("/api/me", "cookie: a=b; badge=ada\r\norigin: http://test\r\n", "ada"),
            ("/api/me?token=badge-ada", "", "ada"),
            ("/api/me", &with_cluster_token, "nbos"),
            ("/api/me", "x-badge: ada\r\nx-badge: bob\r\n", "NB0502"),
            ("/api/me", "x-badge: thief\r\n", "NB0550"),
            ("/api/me", "x-badge: admin\r\n", "NB0550"),
            ("/api/me", "x-badge: ../ada\r\n", "NB0550"),
            ("/api/cluster/tokens", "x-badge: ada\r\n", "NB0550"),
            (
                "/api/me?token=any",
                "cookie: badge=ada\r\norigin: http://elsewhere\r\n",
                "NB0503",
            ),
            ("/api/me", "x-badge: slow\r\n", "NB0555"),
        ] {
            let body = ask(fixture, "GET", path, headers, "").await.body;
            let told = body.get("code").unwrap_or_else(|| &body["identity"]["username"]);
            assert_eq!(told, answer, "{path} {headers}");
        }
    });
}

#[test]
fn a_socket_lasts_as_long_as_its_login() {
    run(|fixture| async move {
        let ((kernel, _), address) = (fixture.kernel_of("temp").await, fixture.address());
        let url = format!("ws://{address}/api/kernels/{kernel}/channels?token=badge-temp");
        let (mut socket, _) = connect_async(url).await.unwrap();
        let early = tokio::time::timeout(Duration::from_millis(1_500), socket.next()).await;
        assert!(early.is_err(), "{early:?}");
        HAS_LEFT.store(true, Ordering::Relaxed);
        let Some(Ok(Message::Close(Some(frame)))) = socket.next().await else {
            panic!("no close frame");
        };
        assert_eq!(
            (u16::from(frame.code), frame.reason.as_str()),
            (1008, "NB0550 your login has ended")
        );
    });
}
