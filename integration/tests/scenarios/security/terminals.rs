//! Every user has terminals of their own.

use futures_util::{SinkExt, StreamExt};
use nbos::client::{Client, UserRole};
use nbos_integration::{Cluster, Hosts, Http, Isolation, LONG, Person, Walled, holds, is_alive, this_test, within};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;

use super::own_tokens::make;
use crate::jupyter::servers::alone;

struct Terminal(WebSocketStream<TcpStream>);

impl Terminal {
    async fn open(address: &str, token: &str, name: &str) -> Self {
        let client = Client::at(&format!("http://{address}"), token).expect("an address");
        client
            .post("/api/terminals", &json!({"name": name}), LONG)
            .await
            .expect("a terminal");
        let url = format!("ws://{address}/terminals/websocket/{name}?token={token}");
        let stream = TcpStream::connect(address).await.expect("the gateway accepts");
        Self(
            tokio_tungstenite::client_async(url, stream)
                .await
                .expect("a WebSocket")
                .0,
        )
    }

    async fn send(&mut self, message: Value) {
        self.0.send(message.to_string().into()).await.expect("sent");
    }

    async fn says(&mut self, command: &str) -> String {
        self.send(json!([
            "stdin",
            format!("printf '\\001%s\\002' \"$({command} 2>&1)\"\r")
        ]))
        .await;
        let mut shown = String::new();
        while !shown.contains('\u{2}') {
            let frame = within(command, LONG, self.0.next()).await.expect(&shown).expect(&shown);
            let message: Value = serde_json::from_slice(&frame.into_data()).unwrap_or_default();
            shown += message[1].as_str().unwrap_or_default();
        }
        shown.split(['\u{1}', '\u{2}']).nth(1).expect("an answer").to_owned()
    }

    async fn daemon(&mut self) -> u32 {
        let pid = self
            .says("setsid sh -c 'nohup sleep 900 >/dev/null 2>&1 & echo $!'")
            .await;
        pid.parse().ok().filter(|pid| is_alive(*pid)).expect(&pid)
    }
}

async fn token(admin: &Client, user: &str, role: UserRole) -> String {
    admin
        .add_token(user, role)
        .await
        .expect("a token")
        .token
        .expect("its secret")
}

async fn terminals_are_private_and_end_with_their_tokens(admin: &Client, address: &str) {
    let (ada, bob) = (
        token(admin, "ada", UserRole::User).await,
        token(admin, "bob", UserRole::Admin).await,
    );
    let [her_http, his_http] = [&ada, &bob].map(|token| Http::new(address.to_owned(), token));
    let (own, id) = make(&her_http, json!({})).await;
    let (mut first, mut second) = (
        Terminal::open(address, &own, "a").await,
        Terminal::open(address, &ada, "b").await,
    );
    assert!(first.says("pwd").await.ends_with("/users/ada"));
    first.send(json!(["set_size", 31, 111])).await;
    assert_eq!(
        first
            .says("echo ${CUDA_VISIBLE_DEVICES-unset}$NBOS_TOKEN $(stty size)")
            .await,
        "31 111"
    );

    assert_eq!(his_http.send("GET", "/api/terminals", b"").await.body, json!([]));
    for (method, path) in [
        ("GET", "/api/terminals/a"),
        ("DELETE", "/api/terminals/a"),
        ("GET", "/terminals/websocket/a"),
    ] {
        assert_eq!(his_http.send(method, path, b"").await.status, 404, "{method} {path}");
    }
    let mut his = Terminal::open(address, &bob, "a").await;

    let daemons = [first.daemon().await, second.daemon().await, his.daemon().await];
    assert_eq!(
        her_http
            .send("DELETE", &format!("/api/me/tokens/{id}"), b"")
            .await
            .status,
        204
    );
    holds("the token's terminal ends", LONG, async || !is_alive(daemons[0])).await;
    assert_eq!(second.says("echo still").await, "still");
    admin.block_user("ada").await.expect("blocked");
    holds("her other terminal ends", LONG, async || !is_alive(daemons[1])).await;
    assert!(his.says("pwd").await.ends_with("/users/bob"));
    his.send(json!(["stdin", "exit\r"])).await;
    holds("his terminal ends", LONG, async || !is_alive(daemons[2])).await;
}

#[tokio::test]
async fn a_terminal_is_its_users_alone_and_ends_with_its_token() {
    let mut cluster = Cluster::shaped(alone("[gateway]\nterminals = true\nuser_terminals = true\n")).await;
    let (admin, address) = (cluster.client(), cluster.node("h1").gateway_address());
    admin
        .post("/api/terminals", &json!({}), LONG)
        .await
        .expect("a shell of the node");
    let namesake = Http::new(address.clone(), &token(&admin, "admin", UserRole::Admin).await);
    assert_eq!(namesake.send("GET", "/api/terminals", b"").await.body, json!([]));
    terminals_are_private_and_end_with_their_tokens(&admin, &address).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_gateway_that_guards_its_secrets_gives_no_shell_without_isolation() {
    let mut cluster = Cluster::shaped(alone("[gateway]\nuser_terminals = true\nconfine_servers = true\n")).await;
    let ada = Person::at(&cluster, "h1", "ada").await;
    assert_eq!(ada.http.send("POST", "/api/terminals", b"").await.code(), "NB0583");
    assert_eq!(ada.http.send("GET", "/api/terminals", b"").await.body, json!([]));
    cluster.stop().await;
}

#[tokio::test]
async fn heavy_a_terminal_has_the_account_the_files_and_the_python_of_its_users_cells() {
    for level in ["user", "sandbox"] {
        let Some(walled) = Walled::with_terminals(level).await else {
            continue;
        };
        let (admin, (address, _)) = (walled.admin(), walled.entrance());
        terminals_are_private_and_end_with_their_tokens(&admin, &address).await;
        let mut terminal = Terminal::open(&address, &token(&admin, "cy", UserRole::User).await, "a").await;
        let (_kernel, mut cells) = walled.session(&walled.user("cy").await, "python3").await;
        let code = "import os, sys; print(os.getuid(), os.getcwd(), sys.prefix)";
        assert_eq!(
            terminal.says(&format!("python -c '{code}'")).await,
            cells.ok(code).await.trim()
        );
        assert_eq!(terminal.says("ls ..").await, "cy");
        let secret = walled.path("h1/secrets/token");
        assert!(secret.exists());
        assert_eq!(
            terminal.says(&format!("test -r {}; echo $?", secret.display())).await,
            "1"
        );
    }
}

#[tokio::test]
async fn heavy_a_terminal_and_cells_have_the_same_files_on_separate_disks() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let mut hosts = Hosts::with_disks(50).await;
    let ada = token(&hosts.client_of(&["h1"]), "ada", UserRole::User).await;
    let [here, there] = ["h1", "h2"].map(|name| format!("{}:8888", hosts.network.address(name)));
    let mut terminal = Terminal::open(&here, &ada, "a").await;
    let ada = Person {
        client: Client::at(&format!("http://{there}"), &ada).expect("an address"),
        http: Http::new(there, &ada),
        token: ada,
    };
    let has = async |path: &str| ada.http.send("GET", &format!("/api/contents/{path}"), b"").await.status == 200;
    terminal
        .says("mkdir -p p/env; touch p/env/pyvenv.cfg p/old; echo x = 1 >p/own.py")
        .await;
    holds("the module arrives", LONG, async || has("p/own.py").await).await;
    let (kernel, mut cells) = ada.opens("p/a.ipynb").await;
    cells.ok("import os, own").await;
    kernel.handover(Some("h2")).await;
    cells
        .ok("os.mkdir('out')\nfor n in range(40): open(f'out/{n}', 'w').write(str(own.x))")
        .await;
    let listed = async { while terminal.says("cat p/out/* | wc -c").await != "40" {} };
    within("the cell's files arrive", LONG, listed).await;
    terminal.says("rm p/old; mv p/out p/moved; touch p/done").await;
    terminal.send(json!(["stdin", "exit\r"])).await;
    holds("the last changes arrive", LONG, async || has("p/done").await).await;
    hosts.kill_9("h1");
    let found = "[[os.path.exists(it) for it in ('old', 'out', 'env/pyvenv.cfg')], [open(f'moved/{n}').read() for n in range(40)]]";
    assert_eq!(cells.value(found).await, json!([[false, false, false], vec!["1"; 40]]));
    hosts.end().await;
}
