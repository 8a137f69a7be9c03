//! The way from a gateway to the web apps of cells: who may use it, and what it reaches.

use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use nbos_integration::{Cells, Cluster, Kernel, LONG, Person, SHORT, Shape, Walled, holds, stays, within};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_tungstenite::tungstenite::Message;

use crate::jupyter::pages::{browse, has_chromium, python};

/// `serve(port)` starts an app in a thread, and gives its port. The app tells what it has got.
const APP: &str = r#"
import asyncio, os, threading, tornado.netutil, tornado.web, tornado.websocket
def serve(port, address='127.0.0.1'):
    class Told(tornado.web.RequestHandler):
        def get(self):
            if self.request.path == '/away': return self.redirect('/there?a=1')
            if self.request.path == '/page': return self.write('<!DOCTYPE html><p>hello')
            self.set_cookie('nbos-1', 'planted')
            self.write({'uri': self.request.uri, 'headers': str(self.request.headers), 'bytes': len(self.request.body), 'pid': os.getpid()})
        post = put = get
    class Echo(tornado.websocket.WebSocketHandler):
        def on_message(self, message): self.write_message(message, binary=True)
    sockets = tornado.netutil.bind_sockets(port, address)
    async def run():
        tornado.httpserver.HTTPServer(tornado.web.Application([('/echo', Echo), ('/.*', Told)])).add_sockets(sockets)
        await asyncio.Event().wait()
    threading.Thread(target=lambda: asyncio.run(run()), daemon=True).start()
    return sockets[0].getsockname()[1]
"#;

/// A server of files that has left its parent and its session. Prints its port.
const DAEMON: &str = r#"
import subprocess, sys
code = "import http.server as h, os; s = h.HTTPServer(('127.0.0.1', 0), h.SimpleHTTPRequestHandler); print(s.server_port, flush=True); os.fork() and os._exit(0); os.setsid(); os.close(1); s.serve_forever()"
print(subprocess.run([sys.executable, '-c', code], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True).stdout)
"#;

struct Answer(String);

impl Answer {
    fn status(&self) -> u16 {
        self.0[9..12].parse().expect("a status")
    }

    fn header(&self, name: &str) -> Option<&str> {
        let mut head = self.0.lines().take_while(|line| !line.is_empty());
        head.find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    fn json(&self) -> Value {
        serde_json::from_str(self.0.split_once("\r\n\r\n").expect("a body").1).expect(&self.0)
    }

    #[track_caller]
    fn is(&self, status: u16, code: &str) {
        assert!(self.status() == status && self.0.contains(code), "{}", self.0);
    }
}

/// `line` is a method and a path.
async fn ask(gateway: &str, line: &str, headers: &str, body: &[u8]) -> Answer {
    let length = body.len();
    let head =
        format!("{line} HTTP/1.1\r\nhost: {gateway}\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n");
    within(line, SHORT, async {
        let mut stream = TcpStream::connect(gateway).await.expect("the gateway accepts");
        stream
            .write_all(&[head.as_bytes(), body].concat())
            .await
            .expect("it reads");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.expect("it answers");
        Answer(answer)
    })
    .await
}

async fn get(gateway: &str, path: &str, token: &str) -> Answer {
    ask(
        gateway,
        &format!("GET {path}"),
        &format!("authorization: token {token}\r\n"),
        b"",
    )
    .await
}

/// The address with the ticket.
async fn enter(gateway: &str, path: &str, token: &str) -> String {
    let answer = get(gateway, path, token).await;
    answer.header("location").expect(&answer.0).to_owned()
}

async fn port_of(cells: &mut Cells, code: &str) -> u16 {
    cells.ok(code).await.trim().parse().expect("a port")
}

pub(crate) async fn serve(cells: &mut Cells, port: u16) -> u16 {
    port_of(cells, &format!("{APP}print(serve({port}))")).await
}

async fn share(owner: &Person, kernel: &Kernel, access: &str) {
    let (path, body) = (
        format!("/api/cluster/kernels/{}/shares/bob", kernel.id),
        json!({"access": access}),
    );
    let answer = owner.http.send("PUT", &path, body.to_string().as_bytes()).await;
    assert!(answer.status < 300, "{}", answer.body);
}

#[tokio::test]
async fn an_app_is_reached_through_every_gateway_by_those_who_may_run_cells() {
    let mut cluster = Cluster::shaped(Shape::default()).await;
    let (ada, bob) = (
        Person::at(&cluster, "h1", "ada").await,
        Person::at(&cluster, "h1", "bob").await,
    );
    let (kernel, mut cells) = ada.opens("a.ipynb").await;
    let port = serve(&mut cells, 0).await;
    let (h1, app) = (
        &cluster.node("h1").gateway_address(),
        format!("/proxy/{}/{port}", kernel.id),
    );
    let root = enter(h1, &format!("/proxy/{port}"), &ada.token).await;
    let deep = enter(h1, &format!("{app}/a%2Fb?x=1&token={}", ada.token), "").await;
    assert!(deep.ends_with("/a%2Fb?x=1"), "{deep}");

    let login = "authorization: token hunter2\r\ncookie: a=hunter2\r\nx-forwarded-access-token: hunter2\r\n";
    for node in ["h1", "h2", "h3"] {
        let (gateway, line) = (
            cluster.node(node).gateway_address(),
            format!("PUT {deep}&token=hunter2"),
        );
        let answer = ask(&gateway, &line, login, &vec![7; 3_000_000]).await;
        let told = answer.json();
        assert_eq!(
            (&told["uri"], &told["bytes"]),
            (&json!("/a%2Fb?x=1"), &json!(3_000_000))
        );
        assert!(
            !answer.0.contains("hunter2") && !answer.0.contains("planted"),
            "{}",
            answer.0
        );
        let policy = answer.header("content-security-policy").expect("a policy");
        assert!(policy.starts_with("sandbox ") && !policy.contains("same-origin"));
    }
    assert_eq!(enter(h1, &format!("{root}away"), "").await, format!("{root}there?a=1"));
    let page = ask(h1, &format!("GET {root}page"), "accept: text/html\r\n", b"").await;
    page.is(200, "<!DOCTYPE html><script src=");
    get(h1, &root.replacen("/proxied/", "/proxied/AAAA", 1), &ada.token)
        .await
        .is(404, "NB0562");

    get(h1, &app, &bob.token).await.is(404, "Kernel does not exist");
    get(h1, &format!("/proxy/{port}/"), &bob.token).await.is(404, "NB0560");
    share(&ada, &kernel, "run").await;
    let his = enter(h1, &app, &bob.token).await;
    let connected = tokio_tungstenite::connect_async(format!("ws://{h1}{his}echo")).await;
    let (mut socket, large) = (connected.expect("a WebSocket").0, Message::binary(vec![1; 1_000_000]));
    socket.send(large.clone()).await.expect("it is sent");
    assert!(
        within("the echo", SHORT, socket.next())
            .await
            .is_some_and(|it| it.is_ok_and(|it| it == large))
    );
    share(&ada, &kernel, "read").await;
    assert!(!matches!(within("its end", SHORT, socket.next()).await, Some(Ok(_))));
    get(h1, &his, "").await.is(404, "NB0562");
    assert_eq!(get(h1, &app, &bob.token).await.status(), 403);

    reaches_only_its_own(h1, &ada.token, &kernel, &mut cells, &mut ada.opens("b.ipynb").await.1).await;
    cluster.stop().await;
}

/// Neither a server of this test, nor one of the user's other kernel, nor ipykernel's own socket is reached.
async fn reaches_only_its_own(gateway: &str, token: &str, kernel: &Kernel, cells: &mut Cells, other: &mut Cells) {
    let path = |port: u16| format!("/proxy/{}/{port}/", kernel.id);
    let root = enter(gateway, &path(port_of(cells, DAEMON).await), token).await;
    get(gateway, &root, "").await.is(200, "Directory listing");
    let ours = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let pipe = port_of(cells, "print(get_ipython().kernel.iopub_thread._pipe_port)").await;
    for port in [
        ours.local_addr().expect("its address").port(),
        serve(other, 0).await,
        pipe,
    ] {
        get(gateway, &path(port), token).await.is(404, "NB0560");
    }
    assert!(tokio::time::timeout(Duration::ZERO, ours.accept()).await.is_err());
}

#[tokio::test]
async fn heavy_isolated_kernels_show_their_own_ports_only() {
    for level in ["user", "sandbox"] {
        let Some(walled) = Walled::start(1, level, "").await else {
            return;
        };
        let (ada, (gateway, token)) = (walled.user("ada").await, walled.entrance());
        let (kernel, mut cells) = walled.session(&ada, "python3").await;
        let (_, mut other) = walled.session(&ada, "python3").await;
        reaches_only_its_own(&gateway, &token, &kernel, &mut cells, &mut other).await;
    }
}

#[tokio::test]
async fn heavy_a_port_that_is_no_web_app_or_not_one_kernels_is_refused() {
    let mut cluster = Cluster::shaped(Shape::default()).await;
    let (ada, h1) = (
        Person::at(&cluster, "h1", "ada").await,
        &cluster.node("h1").gateway_address(),
    );
    let ((kernel, mut cells), (_, mut other)) = (ada.opens("a.ipynb").await, ada.opens("b.ipynb").await);
    let mute = "import socket, threading\ns = socket.create_server(('127.0.0.1', 0)); print(s.getsockname()[1])\n\
        def close():\n    while True: s.accept()[0].close()\nthreading.Thread(target=close, daemon=True).start()";
    let port = port_of(&mut cells, mute).await;
    let root = enter(h1, &format!("/proxy/{port}/"), &ada.token).await;
    get(h1, &root, "").await.is(503, "NB0561");
    other
        .ok(&format!(
            "import socket; s = socket.create_server(('127.0.0.2', {port}))"
        ))
        .await;
    get(h1, &format!("/proxy/{port}/"), &ada.token).await.is(400, "NB0563");
    let debugger = port_of(&mut other, "import debugpy; print(debugpy.listen(('127.0.0.1', 0))[1])").await;
    get(h1, &format!("/proxy/{debugger}/"), &ada.token)
        .await
        .is(404, "NB0560");
    get(h1, "/proxy/70000/", &ada.token).await.is(400, "not a port");
    kernel.delete().await;
    get(h1, &root, "").await.is(404, "NB0562");
    cluster.stop().await;
}

#[tokio::test]
async fn heavy_an_address_below_a_prefix_follows_its_session() {
    let extra = "[gateway]\nbase_url = \"/nb/\"\n".to_owned();
    let mut cluster = Cluster::shaped(Shape {
        extra,
        ..Shape::default()
    })
    .await;
    let (ada, h1) = (
        Person::at(&cluster, "h1", "ada").await,
        &cluster.node("h1").gateway_address(),
    );
    let (kernel, mut cells) = ada.opens("a.ipynb").await;
    let port = serve(&mut cells, 0).await;
    let root = enter(h1, &format!("/nb/proxy/{port}/"), &ada.token).await;
    assert!(root.starts_with("/nb/proxied/"), "{root}");
    assert_eq!(enter(h1, &format!("{root}away"), "").await, format!("{root}there?a=1"));
    let first = get(h1, &root, "").await.json()["pid"].clone();
    kernel.settled().await;
    kernel.handover(None).await;
    assert_eq!(get(h1, &root, "").await.json()["pid"], first, "it has stayed behind");
    // The hosts of this test share one machine, so the new server has the same port on another address.
    let second = cells
        .value(&format!("serve({port}, '127.0.0.2') and os.getpid()"))
        .await;
    assert_ne!(first, second);
    assert_eq!(get(h1, &root, "").await.json()["pid"], second);
    cluster.stop().await;
}

#[tokio::test]
async fn heavy_an_app_keeps_its_session_awake() {
    let extra = "[idle]\nsleep_after = 3\n".to_owned();
    let mut cluster = Cluster::shaped(Shape {
        extra,
        ..Shape::default()
    })
    .await;
    let (ada, h1) = (
        Person::at(&cluster, "h1", "ada").await,
        &cluster.node("h1").gateway_address(),
    );
    let (_, mut cells) = ada.opens("thread.ipynb").await;
    let thread = "import http.server as h, threading\ndef serve():\n    s = h.HTTPServer(('127.0.0.1', 0), h.SimpleHTTPRequestHandler)\n    \
        threading.Thread(target=s.serve_forever, daemon=True).start()\n    print(s.server_port)\nserve()";
    let unasked = port_of(&mut cells, thread).await;
    let (_, mut cells) = ada.opens("daemon.ipynb").await;
    let daemon = port_of(&mut cells, DAEMON).await;
    // The kernel takes a daemonic process of `multiprocessing` for an idle worker, so only its use counts.
    let worker = thread.replace(
        "threading.Thread",
        "__import__('multiprocessing').get_context('fork').Process",
    );
    let (kernel, mut cells) = ada.opens("worker.ipynb").await;
    let root = enter(
        h1,
        &format!("/proxy/{}/", port_of(&mut cells, &worker).await),
        &ada.token,
    )
    .await;
    stays("the used session is awake", Duration::from_secs(10), async || {
        get(h1, &root, "").await.is(200, "Directory listing");
        !kernel.record().await.asleep
    })
    .await;
    holds("the unused session sleeps", LONG, async || kernel.record().await.asleep).await;
    for port in [unasked, daemon] {
        let root = enter(h1, &format!("/proxy/{port}/"), &ada.token).await;
        get(h1, &root, "").await.is(200, "Directory listing");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn heavy_tensorboard_gradio_and_dask_work_from_unchanged_cells() {
    let (Some(driver), Some(kernels), true) = (python("python-browser"), python("python-apps"), has_chromium()) else {
        println!("skipped: it needs chromium, and the environments that .ci/python makes");
        return;
    };
    let shape = Shape {
        pages: true,
        interpreter: Some(kernels),
        ..Shape::default()
    };
    let mut cluster = Cluster::shaped(shape).await;
    browse(&driver, &cluster, "apps:every_app", "h2").await;
    cluster.stop().await;
}
