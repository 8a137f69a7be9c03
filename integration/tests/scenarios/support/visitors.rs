//! A browser's requests with its cookies, and a server that stands in for an OpenID provider and for JupyterHub.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nbos_integration::{Cluster, LONG, SHORT, holds, within};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub(crate) const OWN_PAGE: &str = "sec-fetch-site: same-origin\r\n";
pub(crate) const FORM: &str = "content-type: application/x-www-form-urlencoded\r\n";

/// The first export fetches jupyter_server and nbconvert.
const ANSWER_WITHIN: Duration = Duration::from_secs(300);

#[derive(Clone, Default)]
pub(crate) struct Browser {
    pub(crate) gateway: String,
    pub(crate) cookies: BTreeMap<String, String>,
    /// Headers of all requests.
    pub(crate) always: String,
}

/// An answer with its head.
pub(crate) struct Page(pub(crate) String);

pub(crate) struct Provider {
    pub(crate) url: String,
    /// The answers, by path or by the Hub's token. Others are refused, and without any the server hangs.
    pub(crate) answers: Arc<Mutex<BTreeMap<String, Value>>>,
}

impl Browser {
    pub(crate) fn at(gateway: String) -> Self {
        Self {
            gateway,
            ..Self::default()
        }
    }

    /// The same cookies at another gateway.
    pub(crate) fn via(&self, gateway: String) -> Self {
        Self {
            gateway,
            ..self.clone()
        }
    }

    /// `line` is a method and a path.
    pub(crate) async fn send(&mut self, line: &str, headers: &str, body: &str) -> Page {
        let rest = format!("content-length: {}\r\n{headers}\r\n{body}", body.len());
        let (mut stream, mut text) = (self.begin(&format!("{line} HTTP/1.0"), &rest).await, String::new());
        within(line, ANSWER_WITHIN, stream.read_to_string(&mut text))
            .await
            .expect("a text");
        let set = text
            .lines()
            .filter_map(|it| it.strip_prefix("set-cookie: ")?.split(';').next()?.split_once('='));
        self.cookies
            .extend(set.map(|(name, value)| (name.to_owned(), value.to_owned())));
        self.cookies.retain(|_, value| !value.is_empty());
        Page(text)
    }

    pub(crate) async fn open(&mut self, path: &str) -> Page {
        self.send(&format!("GET {path}"), "accept: text/html\r\n", "").await
    }

    pub(crate) async fn log_in(&mut self, token: &str) {
        let page = self
            .send("POST /login", &format!("{OWN_PAGE}{FORM}"), &format!("token={token}"))
            .await;
        page.is(303, "set-cookie");
    }

    /// The user's name, or the code of the refusal.
    pub(crate) async fn user(&mut self) -> String {
        let page = self.open("/api/me").await;
        let key = if page.status() == 200 { "username" } else { "code" };
        page.between(&format!("\"{key}\":\""), "\"").to_owned()
    }

    pub(crate) async fn socket(&self, path: &str) -> TcpStream {
        let upgrade = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==";
        let mut stream = self
            .begin(&format!("GET {path} HTTP/1.1"), &format!("{OWN_PAGE}{upgrade}\r\n\r\n"))
            .await;
        let mut status = [0; 12];
        within(path, SHORT, stream.read_exact(&mut status))
            .await
            .expect("an answer");
        assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 101", "{path}");
        stream
    }

    async fn begin(&self, line: &str, rest: &str) -> TcpStream {
        let cookies: Vec<String> = self
            .cookies
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let request = format!(
            "{line}\r\nhost: {}\r\ncookie: {}\r\n{}{rest}",
            self.gateway,
            cookies.join("; "),
            self.always
        );
        let mut stream = TcpStream::connect(&self.gateway).await.expect("a gateway");
        stream.write_all(request.as_bytes()).await.expect("it reads");
        stream
    }
}

/// Waits for all gateways and for the level. A cluster with one replica is ready as soon as its first node is.
pub(crate) async fn all_serve(cluster: &Cluster) {
    for node in cluster.nodes() {
        holds("a gateway listens", LONG, async || {
            TcpStream::connect(node.gateway_address()).await.is_ok()
        })
        .await;
    }
    holds("the level has risen", LONG, async || {
        let versions = cluster.client_of("h1").get("/api/cluster/versions", SHORT).await;
        versions.is_ok_and(|it| it["level"].as_u64() > Some(1))
    })
    .await;
}

/// Waits until the gateway has cut a WebSocket, or has said that its login has ended.
pub(crate) async fn is_closed(mut socket: TcpStream, patience: Duration) {
    within("the end of a WebSocket", patience, async {
        let mut read = Vec::new();
        while socket.read_buf(&mut read).await.is_ok_and(|count| count > 0)
            && !String::from_utf8_lossy(&read).contains("NB0550")
        {}
    })
    .await;
}

impl Page {
    pub(crate) fn status(&self) -> u16 {
        self.0[9..12].parse().expect("a status")
    }

    #[track_caller]
    pub(crate) fn is(&self, status: u16, part: &str) {
        assert!(
            self.status() == status && self.0.contains(part),
            "not {status} with {part:?}: {:.3000}",
            self.0
        );
    }

    #[track_caller]
    pub(crate) fn between(&self, before: &str, after: &str) -> &str {
        let found = self.0.split_once(before).and_then(|(_, rest)| rest.split_once(after));
        found.expect(&self.0).0
    }
}

impl Provider {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("its address"));
        let known = json!({
            "issuer": url, "authorization_endpoint": format!("{url}/authorize"),
            "token_endpoint": format!("{url}/api/oauth2/token"), "end_session_endpoint": format!("{url}/end"),
        });
        let answers = Arc::new(Mutex::new(BTreeMap::from([("/.well-known/".to_owned(), known)])));
        let shared = Arc::clone(&answers);
        std::thread::spawn(move || {
            let mut hanging = Vec::new();
            for mut stream in listener.incoming().flatten() {
                let mut reader = BufReader::new(&stream);
                let head: Vec<String> = (&mut reader)
                    .lines()
                    .map_while(Result::ok)
                    .take_while(|it| !it.is_empty())
                    .collect();
                let length = head
                    .iter()
                    .find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
                let _ = reader.read_exact(&mut vec![0; length.unwrap_or(0)]);
                let answers = shared.lock().expect("no panic");
                let (status, body) = match answers.iter().find(|(key, _)| head.concat().contains(*key)) {
                    Some((_, body)) => (200, body.to_string()),
                    None if answers.is_empty() => {
                        hanging.push(stream);
                        continue;
                    }
                    None => (403, "{}".to_owned()),
                };
                let _ = write!(
                    stream,
                    "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                    body.len()
                );
            }
        });
        Self { url, answers }
    }

    /// Takes a browser to the provider and back, as the account with these claims. The Hub's token is `of-` and the claim `name`.
    pub(crate) async fn log_in(&self, browser: &mut Browser, mut claims: Value) -> Page {
        let away = browser.open("/login/provider").await;
        (claims["iss"], claims["aud"], claims["exp"]) = (json!(self.url), json!("nbos"), json!(u32::MAX));
        if away.0.contains("nonce=") {
            claims["nonce"] = json!(away.between("nonce=", "\r"));
        }
        let token = format!("of-{}", claims["name"].as_str().unwrap_or("nobody"));
        let tokens =
            json!({"access_token": token, "id_token": format!("h.{}.s", base64(claims.to_string().as_bytes()))});
        self.answers
            .lock()
            .expect("no panic")
            .extend([("/oauth2/token".to_owned(), tokens), (token, claims)]);
        browser
            .open(&format!("/login/callback?code=c&state={}", away.between("state=", "&")))
            .await
    }
}

fn base64(bytes: &[u8]) -> String {
    const DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let byte = |at: usize| usize::from(bytes.get(at).copied().unwrap_or(0));
    let digit = |bit: usize| char::from(DIGITS[((byte(bit / 8) * 256 + byte(bit / 8 + 1)) >> (10 - bit % 8)) % 64]);
    (0..bytes.len() * 8).step_by(6).map(digit).collect()
}
