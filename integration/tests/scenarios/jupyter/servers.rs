//! Exports and extensions with a server part, which run in a jupyter_server of each user's own.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nbos_integration::{
    Cluster, Hosts, Http, Isolation, LONG, Person, Process, SHORT, Shape, Walled, eventually, holds, is_alive, kill_9,
    memory_kib, small_disks_work, this_test, within,
};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::jupyter::pages::{browse, has_chromium, python};

/// The first export fetches jupyter_server and nbconvert.
const FIRST_EXPORT: Duration = Duration::from_secs(300);

pub(crate) fn alone(extra: &str) -> Shape {
    Shape {
        nodes: 1,
        extra: format!("[cluster]\nreplicas = 1\n{extra}"),
        ..Shape::default()
    }
}

pub(crate) fn notebook(code: &str, metadata: &Value) -> Value {
    let cell =
        json!({"cell_type": "code", "id": "a", "metadata": {}, "source": code, "outputs": [], "execution_count": null});
    let content = json!({"cells": [cell], "metadata": metadata, "nbformat": 4, "nbformat_minor": 5});
    json!({"type": "notebook", "content": content})
}

async fn save(http: &Http, path: &str, model: &Value) {
    let saved = http
        .send("PUT", &format!("/api/contents/{path}"), model.to_string().as_bytes())
        .await;
    assert!(saved.status < 300, "{saved:?}");
}

/// The whole answer with its head, which HTTP/1.0 sends in one piece.
async fn download(cluster: &Cluster, user: &Person, path: &str) -> String {
    let request = format!(
        "GET {path} HTTP/1.0\r\nHost: nbos\r\nAuthorization: token {}\r\n\r\n",
        user.token
    );
    let mut stream = TcpStream::connect(cluster.node("h1").gateway_address())
        .await
        .expect("a gateway");
    stream.write_all(request.as_bytes()).await.expect("the gateway reads");
    let mut answer = String::new();
    within(path, FIRST_EXPORT, stream.read_to_string(&mut answer))
        .await
        .expect("a text");
    answer
}

fn servers(processes: Vec<Process>) -> Vec<u32> {
    let is_server =
        |pid: &u32| fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|it| it.contains("UserServer"));
    processes
        .into_iter()
        .map(|process| process.pid)
        .filter(is_server)
        .collect()
}

pub(crate) fn with_extensions() -> Option<PathBuf> {
    python("python-extensions").or_else(|| {
        println!("skipped: it needs the environment with extensions that `.ci/python --for-scenarios` makes");
        None
    })
}

pub(crate) fn git(dir: &Path, arguments: &[&str]) {
    let mut git = Command::new("git");
    let ended = git
        .args(["-c", "user.name=Ada", "-c", "user.email=ada@example.org"])
        .args(arguments)
        .current_dir(dir)
        .output();
    assert!(ended.as_ref().is_ok_and(|ended| ended.status.success()), "{ended:?}");
}

#[tokio::test]
async fn a_page_and_refused_exports_start_no_server_and_usage_is_the_executors() {
    let mut cluster = Cluster::shaped(alone("")).await;
    let (ada, bob) = (
        Person::at(&cluster, "h1", "ada").await,
        Person::at(&cluster, "h1", "bob").await,
    );
    save(&ada.http, "a.ipynb", &notebook("1", &json!({}))).await;
    let formats = ada.client.get("/api/nbconvert", SHORT).await.expect("formats");
    assert_eq!(
        formats.as_object().expect("by name").keys().collect::<Vec<_>>(),
        ["html", "markdown", "script"]
    );
    assert_eq!(
        ada.client.get("/lsp/status", SHORT).await.expect("a list")["specs"],
        json!({})
    );

    let (kernel, mut cells) = ada.opens("a.ipynb").await;
    let pid = cells
        .ok("import os; large = b'x' * 100_000_000; print(os.getpid())")
        .await;
    let of_kernel = format!("/api/metrics/v1/kernel_usage/get_usage/{}", kernel.id);
    let usage = ada.client.get(&of_kernel, SHORT).await.expect("figures")["content"].take();
    assert_eq!(
        (usage["pid"].to_string().as_str(), &usage["hostname"]),
        (pid.trim(), &json!("h1"))
    );
    let total = ada.client.get("/api/metrics/v1", SHORT).await.expect("figures");
    for bytes in [&usage["kernel_memory"], &total["rss"]] {
        assert!(
            (100_000_000..1_000_000_000).contains(&bytes.as_u64().expect("bytes")),
            "{bytes}"
        );
    }
    assert_eq!(
        bob.client.get("/api/metrics/v1", SHORT).await.expect("figures")["rss"],
        0
    );

    for (user, path) in [
        (&bob, of_kernel.as_str()),
        (&bob, "/nbconvert/html/a.ipynb"),
        (&bob, "/nbconvert/html/../ada/a.ipynb"),
        (&ada, "/nbconvert/os.system/a.ipynb"),
        (&ada, "/git/settings"),
    ] {
        assert_eq!(user.http.send("GET", path, b"").await.status, 404, "{path}");
    }
    assert_eq!(servers(cluster.processes()), [0; 0]);
    cluster.stop().await;
}

#[tokio::test]
async fn heavy_exports_need_no_installation_and_outlast_their_server() {
    let config = tempfile::tempdir().expect("a directory");
    let mut cluster = Cluster::shaped(alone(&format!(
        "[kernel.env]\nJUPYTER_CONFIG_DIR = {:?}\n",
        config.path()
    )))
    .await;
    let (ada, bob) = (
        Person::at(&cluster, "h1", "ada").await,
        Person::at(&cluster, "h1", "bob").await,
    );
    let python = json!({"language_info": {"name": "python", "nbconvert_exporter": "python", "file_extension": ".py"}});
    save(&ada.http, "my%20plan.ipynb", &notebook("adas_rate = 1", &python)).await;
    save(&bob.http, "my%20plan.ipynb", &notebook("bobs_rate = 1", &python)).await;
    // A user's file must not take the place of a module of the server.
    save(
        &ada.http,
        "json.py",
        &json!({"type": "file", "format": "text", "content": "raise SystemExit"}),
    )
    .await;
    for (format, name, text) in [
        ("html", "html", "<!DOCTYPE html>"),
        ("markdown", "md", "```python"),
        ("script", "py", "#!/usr"),
    ] {
        let answer = download(
            &cluster,
            &ada,
            &format!("/nbconvert/{format}/my%20plan.ipynb?download=true"),
        )
        .await;
        for part in [
            "200 OK",
            &format!("my%20plan.{name}"),
            "sandbox allow-scripts",
            text,
            "adas_rate",
        ] {
            assert!(answer.contains(part), "{format} lacks {part}: {answer:.2000}");
        }
    }
    let [first] = servers(cluster.processes())[..] else {
        panic!("one server")
    };
    println!("a server takes {} MiB", memory_kib(first) >> 10);
    let variables = fs::read_to_string(format!("/proc/{first}/environ")).expect("its variables");
    assert!(
        !variables.split('\0').any(|it| it.starts_with("NBOS_")) && !variables.contains(&cluster.connection().token)
    );

    kill_9(first);
    holds("the loss is noticed", SHORT, async || {
        cluster.log("h1").contains("jupyter server ended")
    })
    .await;
    let script = "/nbconvert/script/my%20plan.ipynb";
    assert!(download(&cluster, &ada, script).await.contains("adas_rate"));
    let [adas] = servers(cluster.processes())[..] else {
        panic!("one server")
    };

    let broken = config.path().join("jupyter_server_config.py");
    fs::write(&broken, "import os; print('a broken file', flush=True); os._exit(3)").expect("a file");
    let refused = download(&cluster, &bob, script).await;
    assert!(
        ["503", "NB0565", "a broken file"]
            .iter()
            .all(|part| refused.contains(part)),
        "{refused}"
    );
    fs::remove_file(broken).expect("it is there");
    holds("a new start", LONG, async || {
        download(&cluster, &bob, script).await.contains("bobs_rate")
    })
    .await;

    let admin = Http::new(cluster.node("h1").gateway_address(), &cluster.connection().token);
    assert!(admin.send("DELETE", "/api/cluster/tokens/ada", b"").await.status < 300);
    holds("the end of ada's server with her token", SHORT, async || {
        !is_alive(adas)
    })
    .await;
    let [bobs] = servers(cluster.processes())[..] else {
        panic!("one server")
    };
    kill_9(cluster.node("h1").pid());
    holds("the end of bob's server with the node", SHORT, async || !is_alive(bobs)).await;
    cluster.stop().await;
}

#[tokio::test]
async fn heavy_an_isolated_users_server_has_her_account() {
    let Some(walled) = Walled::start(1, "user", "").await else {
        return;
    };
    let ada = walled.user("ada").await;
    let (_kernel, mut cells) = walled.session(&ada, "python3").await;
    let content = notebook("42", &json!({}))["content"].to_string();
    let uid = cells
        .ok(&format!(
            "import os; open('a.ipynb', 'w').write({content:?}); print(os.getuid())"
        ))
        .await;
    // The script is the cell's text, which the client can read as JSON.
    assert_eq!(
        ada.get("/nbconvert/script/a.ipynb", FIRST_EXPORT)
            .await
            .expect("a script"),
        42
    );
    let [server] = servers(walled.processes())[..] else {
        panic!("one server")
    };
    let account = fs::metadata(format!("/proc/{server}")).expect("a process").uid();
    assert_eq!(account.to_string(), uid.trim());
    assert_ne!(account, Walled::ACCOUNT);
}

#[tokio::test]
async fn heavy_files_of_git_and_jupytext_reach_the_other_hosts() {
    let Some(interpreter) = with_extensions().filter(|_| small_disks_work()) else {
        return;
    };
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let hosts = Hosts::with_disks_and_python(64, &interpreter).await;
    let (here, there) = (hosts.client_of(&["h1"]), hosts.client_of(&["h2"]));
    let origin = hosts.path("origin");
    fs::create_dir(&origin).expect("a directory");
    git(&origin, &["init", "-b", "main"]);
    git(&origin, &["commit", "--allow-empty", "-m", "Begin"]);
    git(&origin, &["branch", "empty"]);
    fs::write(origin.join("train.py"), "rate = 1\n").expect("a file");
    git(&origin, &["add", "."]);
    git(&origin, &["commit", "-m", "Train"]);

    here.post("/git/clone", &json!({"clone_url": origin}), LONG)
        .await
        .expect("a clone");
    let script = "/api/contents/origin/train.py";
    assert_eq!(
        there.get(script, SHORT).await.expect("the cloned file")["content"],
        "rate = 1\n"
    );
    let checkout = json!({"checkout_branch": true, "new_check": false, "branchname": "empty", "startpoint": "", "checkout_all": false, "filename": ""});
    here.post("/git/origin/checkout", &checkout, LONG)
        .await
        .expect("a checkout");
    holds("the file's removal", SHORT, async || {
        there.get(script, SHORT).await.is_err()
    })
    .await;

    let made = here
        .post("/api/contents", &json!({"type": "notebook", "ext": ".md"}), LONG)
        .await;
    let path = format!(
        "/api/contents/{}",
        made.expect("a text notebook")["path"].as_str().expect("its path")
    );
    let text = eventually("the text notebook", SHORT, async || there.get(&path, SHORT).await.ok()).await;
    assert!(path.ends_with(".md") && text["format"] == "text", "{text}");
    hosts.end().await;
}

#[tokio::test]
async fn heavy_a_paired_notebook_opens_although_its_server_cannot_start() {
    let Some(interpreter) = with_extensions() else { return };
    let config = tempfile::tempdir().expect("a directory");
    fs::write(config.path().join("jupyter_server_config.py"), "import os; os._exit(3)").expect("a file");
    let extra = format!("[kernel.env]\nJUPYTER_CONFIG_DIR = {:?}\n", config.path());
    let shape = Shape {
        pages: true,
        interpreter: Some(interpreter),
        ..alone(&extra)
    };
    let mut cluster = Cluster::shaped(shape).await;
    let paired = notebook("1", &json!({"jupytext": {"formats": "ipynb,py"}}));
    fs::write(cluster.path("a.ipynb"), paired["content"].to_string()).expect("a notebook");
    let opened = cluster
        .client()
        .get("/api/contents/a.ipynb", LONG)
        .await
        .expect("the notebook");
    assert_eq!(opened["content"]["cells"][0]["source"], "1");
    // A save that left the script behind would make jupytext refuse the pair later.
    let admin = Http::new(cluster.node("h1").gateway_address(), &cluster.connection().token);
    let saved = admin
        .send("PUT", "/api/contents/a.ipynb", paired.to_string().as_bytes())
        .await;
    assert_eq!(saved.code(), "NB0565");
    cluster.stop().await;
}

/// Git, a language server, jupytext, resource usage and the export, beside two extensions that cannot work.
#[tokio::test(flavor = "multi_thread")]
async fn heavy_real_extensions_work_in_a_browser() {
    let (Some(driver), Some(interpreter), true) = (python("python-browser"), with_extensions(), has_chromium()) else {
        println!("skipped: it needs chromium, and the environments that .ci/python makes");
        return;
    };
    let shape = Shape {
        pages: true,
        interpreter: Some(interpreter),
        ..alone("")
    };
    let mut cluster = Cluster::shaped(shape).await;
    let log = cluster.log("h1");
    for package in ["jupyter-collaboration", "jupyter-server-proxy"] {
        assert_eq!(
            log.lines()
                .filter(|line| line.contains("NB0566") && line.contains(package))
                .count(),
            1,
            "{log}"
        );
    }
    let admin = Http::new(cluster.node("h1").gateway_address(), &cluster.connection().token);
    save(&admin, "plain.ipynb", &notebook("1", &json!({}))).await;
    assert_eq!(admin.send("GET", "/api/contents/plain.ipynb", b"").await.status, 200);
    assert_eq!(
        servers(cluster.processes()),
        [0; 0],
        "a notebook without a pair needs no server"
    );

    browse(&driver, &cluster, "servers:extensions", "h1").await;
    assert_eq!(
        admin.send("GET", "/nothing", b"").await.code(),
        admin.send("GET", "/api/cluster/nothing", b"").await.code()
    );
    let bob = Person::at(&cluster, "h1", "bob").await;
    let theirs = bob
        .client
        .post("/git/work/log", &json!({"history_count": 5}), LONG)
        .await;
    assert!(!format!("{theirs:?}").contains("First plan"), "{theirs:?}");
    let own = cluster
        .client()
        .post("/git/work/log", &json!({"history_count": 5}), LONG)
        .await;
    assert_eq!(own.expect("a history")["commits"][0]["commit_msg"], "First plan");
    cluster.stop().await;
}
