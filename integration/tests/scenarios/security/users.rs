//! Several people on one cluster: who they are, what is theirs, and what the audit log says.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use nbos::client::{Access, Client, Framing, StartOptions};
use nbos::state_dir::StateDir;
use nbos_integration::{Cluster, Http, Kernel, Person, SHORT, Shape, eventually, within};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

fn one_node(extra: &str) -> Shape {
    Shape {
        nodes: 1,
        extra: format!("[cluster]\nreplicas = 1\n{extra}"),
        ..Shape::default()
    }
}

/// The first line of a node's audit log that has these fields.
async fn audited(cluster: &Cluster, node: &str, fields: Value) -> Value {
    eventually(&format!("the audit log has {fields}"), SHORT, async || {
        let text = fs::read_to_string(cluster.node_dir(node).join("audit.log")).ok()?;
        let (mut lines, fields) = (
            text.lines().flat_map(serde_json::from_str::<Value>),
            fields.as_object()?,
        );
        lines.find(|line| fields.iter().all(|(key, value)| line[key] == *value))
    })
    .await
}

#[tokio::test]
async fn notebooks_kernels_and_files_are_their_owners_until_they_are_shared() {
    let mut cluster = Cluster::start().await;
    let (ada, bob) = (
        Person::at(&cluster, "h2", "ada").await,
        Person::at(&cluster, "h3", "bob").await,
    );
    let ((kernel, mut cells), (bobs, mut his)) = tokio::join!(ada.opens("Untitled.ipynb"), bob.opens("Untitled.ipynb"));
    cells
        .ok("answers = 'private'; open('notes.txt', 'w').write(answers); print(answers)")
        .await;
    assert_eq!(his.fails("answers").await.ename, "NameError");
    for list in ["/api/kernels", "/api/sessions", "/api/cluster/kernels"] {
        let listed = bob.client.get(list, SHORT).await.expect("a list").to_string();
        assert!(
            listed.contains(&bobs.id) && !listed.contains(&kernel.id),
            "{list}: {listed}"
        );
    }
    let onto_hers = json!({"path": "hers.ipynb", "kernel": {"id": kernel.id}}).to_string();
    assert_eq!(
        bob.http
            .send("POST", "/api/sessions", onto_hers.as_bytes())
            .await
            .status,
        404
    );
    let her_id = json!({"kernel_id": kernel.id}).to_string();
    assert_eq!(
        bob.http.send("POST", "/api/kernels", her_id.as_bytes()).await.status,
        400
    );
    assert_eq!(bob.http.socket(&kernel.id).await.expect_err("it is hers").status, 404);

    his.ok("import os; os.symlink('../ada', 'hers')").await;
    for path in [
        "/api/contents/notes.txt",
        "/api/contents/hers/notes.txt",
        "/files/hers/notes.txt",
        "/api/contents/..%2Fada",
    ] {
        assert_eq!(bob.http.send("GET", path, b"").await.status, 404, "{path}");
    }
    assert_eq!(
        ada.http.send("GET", "/api/contents/notes.txt", b"").await.body["content"],
        "private"
    );
    assert_eq!(
        ada.http.send("DELETE", "/api/contents/notes.txt", b"").await.status,
        204
    );
    assert!(cluster.path("users/ada/.Trash/files/notes.txt").is_file());

    assert_eq!(
        bob.http
            .send("POST", "/api/contents", br#"{"type": "notebook"}"#)
            .await
            .status,
        201
    );
    his.ok(
        "!mkdir -p .ipynb_checkpoints && cd .ipynb_checkpoints && rm -f Untitled-trusted && mkfifo Untitled-trusted",
    )
    .await;
    assert_eq!(
        bob.http.send("GET", "/api/contents/Untitled.ipynb", b"").await.status,
        200,
        "a pipe holds no request"
    );

    // Through the gateway that bob uses, which then knows of it.
    let sharer = Client::at(&cluster.node("h3").gateway(), &ada.token).expect("an address");
    sharer
        .share(&kernel.id, "bob", Some(Access::Read))
        .await
        .expect("she shares it");
    let mut reader = kernel.open_at(&bob.client, Framing::V1).await;
    assert!(reader.fails("answers = 0").await.evalue.contains("NB0550"));
    let guest = bob.http.send("POST", "/api/sessions", onto_hers.as_bytes()).await.body;
    let guest = format!("/api/sessions/{}", guest["id"].as_str().expect("a session of his"));
    assert_eq!(bob.http.send("DELETE", &guest, b"").await.status, 204);
    let asked = reader
        .connection
        .request(nbos::client::Channel::Shell, "kernel_info_request", json!({}));
    asked.await.expect("a reader's front end connects");
    cells.ok("print(6 * 7)").await;
    within("the reader sees her output", SHORT, async {
        while reader.connection.recv().await.expect("a message").content["text"] != "42\n" {}
    })
    .await;
    let shared = cluster
        .nbos(&["share", &kernel.id[..8], "bob", "--run", "--token", &ada.token])
        .await;
    assert_eq!(shared.stdout, "USER  MAY\nbob   run\n", "{}", shared.stderr);
    assert!(
        shared.stderr.contains("trusts bob with your whole account"),
        "{shared:?}"
    );

    let made = audited(
        &cluster,
        "h2",
        json!({"user": "ada", "action": "POST /api/sessions", "kernel": kernel.id}),
    )
    .await;
    assert_eq!((&made["address"], &made["status"]), (&json!("127.0.0.1"), &json!(201)));
    audited(
        &cluster,
        "h2",
        json!({"user": "ada", "action": "execute", "kernel": kernel.id}),
    )
    .await;
    audited(
        &cluster,
        "h3",
        json!({"user": "bob", "status": 404, "kernel": kernel.id}),
    )
    .await;
    let log = cluster.node_dir("h2").join("audit.log");
    assert!(!fs::read_to_string(&log).expect("the log").contains("private"));
    assert_eq!(fs::metadata(log).expect("the log").permissions().mode() & 0o777, 0o600);

    cluster.kill_9_everything().await;
    let search = std::process::Command::new("grep")
        .args(["-rlF", "-e", &ada.token, "-e", &bob.token])
        .arg(cluster.state_dir())
        .output();
    let search = search.expect("grep");
    assert_eq!(search.status.code(), Some(1), "a token is stored: {search:?}");
    cluster.up().await;
    assert_eq!(ada.opens("Untitled.ipynb").await.0.id, kernel.id);
    let mut runner = kernel.open_at(&bob.client, Framing::V1).await;
    assert_eq!(runner.value("answers").await, "private");
    assert_eq!(cluster.nbos(&["token", "remove", "bob"]).await.code, Some(0));
    within("his connection ends", SHORT, async {
        while runner.connection.recv().await.is_ok() {}
    })
    .await;
    assert_eq!(bob.http.send("GET", "/api/kernels", b"").await.status, 401);
}

/// Answers `GET /hub/api/user` as JupyterHub 6 does, and counts the questions.
async fn hub(listener: tokio::net::TcpListener, asked: Arc<AtomicUsize>) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(stream.read_u8().await.expect("a request").into());
        }
        asked.fetch_add(1, Ordering::SeqCst);
        let ada =
            |scope| json!({"kind": "user", "name": "ada", "admin": true, "groups": ["vision"], "scopes": [scope]});
        let (status, body) = match head.lines().find_map(|line| line.strip_prefix("authorization: token ")) {
            _ if !head.starts_with("GET /hub/api/user ") => (404, json!({})),
            Some("of-her-server") => (200, ada("access:servers!server=ada/")),
            Some("of-a-login") => (200, ada("access:services!service=wiki")),
            Some("of-a-service") => (
                200,
                json!({"kind": "service", "name": "ada", "scopes": ["access:servers"]}),
            ),
            _ => (403, json!({"status": 403, "message": "Forbidden"})),
        };
        let answer = format!(
            "HTTP/1.1 {status} -\r\ncontent-length: {}\r\n\r\n{body}",
            body.to_string().len()
        );
        stream.write_all(answer.as_bytes()).await.expect("the gateway reads");
    }
}

#[tokio::test]
async fn the_hub_says_whose_a_token_is_and_the_line_for_gpus_goes_by_that_name() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let (address, asked) = (
        listener.local_addr().expect("its address"),
        Arc::<AtomicUsize>::default(),
    );
    let hub = tokio::spawn(hub(listener, Arc::clone(&asked)));
    let users = format!("[users]\nhub = 'http://{address}/hub/api'\nlimits = [{{ group = 'vision', kernels = 1 }}]\n");
    let cluster = Cluster::shaped(one_node(&format!("{users}[audit]\ncode = true\n"))).await;
    let with = |token| Http::new(cluster.node("h1").gateway_address(), token);

    let client = Client::at(&cluster.node("h1").gateway(), "of-her-server").expect("an address");
    let options = StartOptions {
        env: [("KERNEL_USERNAME".to_owned(), "bob".to_owned())].into(),
        ..StartOptions::default()
    };
    let kernel = Kernel::new(
        client.clone(),
        client.start_kernel(&options).await.expect("a kernel").id,
    );
    let code = "import os; print(os.environ['KERNEL_USERNAME'])";
    assert_eq!(kernel.open(Framing::V1).await.ok(code).await, "ada\n");
    audited(&cluster, "h1", json!({"user": "ada", "token": "hub", "code": code})).await;
    assert_eq!(
        with("of-her-server").send("POST", "/api/kernels", b"").await.code(),
        "NB0640"
    );
    assert_eq!(
        with("of-her-server").send("GET", "/api/cluster/tree", b"").await.status,
        403
    );
    assert_eq!(asked.load(Ordering::SeqCst), 1);
    for token in ["of-a-login", "of-a-service", "wrong"] {
        assert_eq!(with(token).send("GET", "/api", b"").await.status, 401, "{token}");
    }

    hub.abort();
    let _ = hub.await;
    assert_eq!(with("new").send("GET", "/api", b"").await.code(), "NB0551");
    assert_eq!(kernel.record().await.owner, "ada");
}

#[tokio::test]
async fn a_gateway_with_a_certificate_speaks_tls() {
    let mut cluster = Cluster::prepared(&one_node("[gateway]\ntls = { cert = 'cert.pem', key = 'key.pem' }\n"));
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let as_on_windows = format!("\u{feff}{}", made.cert.pem().replace('\n', "\r\n"));
    fs::write(cluster.path("cert.pem"), as_on_windows).expect("a file");
    fs::write(
        cluster.path("key.pem"),
        rcgen::KeyPair::generate().expect("a key").serialize_pem(),
    )
    .expect("a file");
    let refused = cluster.nbos(&["up"]).await;
    assert!(refused.stderr.contains("NB0553"), "{}", refused.stderr);
    fs::write(cluster.path("key.pem"), made.signing_key.serialize_pem()).expect("a file");
    cluster.up().await;

    let connection = cluster.connection();
    let client = connection
        .client(&StateDir::open(&cluster.state_dir()).expect("its state"))
        .expect("a client");
    let kernel = Kernel::new(
        client.clone(),
        client
            .start_kernel(&StartOptions::default())
            .await
            .expect("a kernel")
            .id,
    );
    assert_eq!(kernel.open(Framing::V1).await.ok("print(1)").await, "1\n");
    let url = &connection.urls[0];
    assert!(
        Client::at(&url.replace("https", "http"), &connection.token)
            .expect("an address")
            .kernels()
            .await
            .is_err()
    );

    fs::write(cluster.path("ca.pem"), made.cert.pem()).expect("a file");
    for (host, authorities, works) in [
        ("localhost", "ca.pem", true),
        ("127.0.0.1", "ca.pem", false),
        ("localhost", "key.pem", false),
    ] {
        let mut command = tokio::process::Command::new(nbos_integration::program());
        command.args(["kernels", "--url", &url.replace("127.0.0.1", host)]);
        let ended = command
            .env("NBOS_TOKEN", &connection.token)
            .env("SSL_CERT_FILE", cluster.path(authorities))
            .output()
            .await;
        assert_eq!(
            ended.as_ref().expect("nbos").status.success(),
            works,
            "{host} {authorities}: {ended:?}"
        );
    }
}
