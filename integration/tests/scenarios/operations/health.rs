//! Probes, `nbos status`, the metrics, and the daily verbs of the command line.

use std::path::Path;
use std::process::Output;
use std::time::Duration;

use nbos::client::{Execute, Framing};
use nbos_integration::{Cluster, Fleet, Http, Kernel, LONG, SHORT, Shape, eventually, holds, program, stays};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The whole answer to a request that comes in two pieces.
pub(crate) async fn get(address: &str, path: &str, token: &str) -> String {
    let mut stream = TcpStream::connect(address).await.expect("the port is open");
    let rest = format!("T {path} HTTP/1.1\r\nhost: x\r\nauthorization: token {token}\r\nconnection: close\r\n\r\n");
    for piece in ["GE", &rest] {
        stream.write_all(piece.as_bytes()).await.expect("it reads");
        tokio::task::yield_now().await;
    }
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("an answer");
    answer
}

async fn probe_says(address: &str, path: &str, status: u16) {
    holds(&format!("{path} at {address} is {status}"), SHORT, async || {
        get(address, path, "").await.starts_with(&format!("HTTP/1.1 {status} "))
    })
    .await;
}

/// Runs a command in a directory, with no option that says where the cluster is.
async fn nbos_in(dir: &Path, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = tokio::process::Command::new(program());
    command.args(arguments).current_dir(dir).env("BROWSER", "true");
    let Output { status, stdout, stderr } = command.output().await.expect("nbos starts");
    (
        status.code(),
        String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned(),
    )
}

#[tokio::test]
async fn heavy_probes_status_and_metrics_follow_the_loss_of_nodes() {
    let mut fleet = Fleet::empty();
    let all = "control,host,gateway";
    fleet.configure(&[("h1", all), ("h2", all), ("h3", "control,host")], "");
    ["h1", "h2", "h3"].iter().for_each(|name| fleet.boot(name));
    fleet.hosts_are_up(3).await;
    let (gateway, second, host) = (fleet.gateway("h1"), fleet.gateway("h2"), fleet.mesh("h3"));
    for address in [&gateway, &host] {
        probe_says(address, "/readyz", 200).await;
        assert!(get(address, "/healthz", "").await.ends_with("\r\n\r\nok\n"));
    }
    let kernel = fleet.kernel().await;
    let here = fleet.path("");
    let status_is = async |code: i32, words: &str| {
        eventually(words, LONG, async || {
            let (ended, text) = nbos_in(&here, &["status", "--state-dir", "h1"]).await;
            (ended == Some(code) && text.contains(words)).then_some(text)
        })
        .await
    };
    let well = status_is(0, "All is well.\ncontrol  3 of 3 up, led by h").await;
    assert!(well.lines().count() == 5 && well.contains("12 free"), "{well}");
    let beside_host = nbos_in(&here, &["hosts", "--state-dir", "h3"]).await;
    assert_eq!(beside_host.0, Some(0), "{beside_host:?}");

    let reader = fleet
        .nbos(&["token", "add", "prometheus", "--role", "metrics"])
        .await
        .stdout;
    let reader = reader.trim();
    assert!(get(&gateway, "/metrics", reader).await.contains("\nnbos_kernels 1\n"));
    let other = get(&second, "/metrics", reader).await;
    assert!(
        other.contains("nbos_gateway_bridges") && !other.contains("nbos_kernels"),
        "{other}"
    );
    assert!(
        get(&second, "/metrics?cluster=true", reader)
            .await
            .contains("\nnbos_kernels 1\n")
    );
    let refused = Http::new(gateway.clone(), reader)
        .send("POST", "/api/kernels", b"{}")
        .await;
    assert_eq!(refused.status, 403);
    let listed = fleet.nbos(&["token", "list"]).await.stdout;
    assert!(listed.contains("prometheus  metrics"), "{listed}");

    fleet.kill_9("h3");
    let short = status_is(3, "those on h3 do not work").await;
    assert!(
        short.contains(&kernel.id[..8]) && short.contains("nbos member remove h3"),
        "{short}"
    );
    fleet.kill_9("h2");
    status_is(4, "no majority: h2, h3 cannot be reached").await;
    assert!(
        nbos_in(&here, &["hosts", "--state-dir", "h1"])
            .await
            .1
            .contains("no majority")
    );
    assert!(
        get(&gateway, "/metrics", reader)
            .await
            .contains("nbos_problem{kind=\"no_majority\",node=\"\"} 1")
    );
    for address in [&gateway, &fleet.mesh("h1")] {
        probe_says(address, "/readyz", 503).await;
        probe_says(address, "/readyz?exclude=majority", 200).await;
        probe_says(address, "/healthz", 200).await;
    }
}

#[tokio::test]
async fn heavy_a_host_is_ready_when_its_replicas_have_caught_up() {
    let mut fleet = Fleet::empty();
    let nodes = [
        ("h1", "control,gateway"),
        ("h2", "host"),
        ("h3", "host"),
        ("h4", "host"),
    ];
    fleet.configure(&nodes, "idle.sleep_after = 1\ngateway.kept_seconds = 1");
    nodes.iter().for_each(|(name, _)| fleet.boot(name));
    fleet.hosts_are_up(3).await;
    let (kernel, probed) = (fleet.kernel().await, fleet.mesh("h4"));
    let is_ready = async || get(&probed, "/readyz?exclude=majority", "").await.ends_with("ok\n");
    fleet.kill_9("h4");
    kernel.visit().await.ok("import os; x = os.urandom(20 << 20)").await;
    ["h2", "h3"].iter().for_each(|name| fleet.kill_9(name));
    fleet.boot("h4");
    fleet.is_up("h4").await;
    stays("the host is not ready", Duration::from_secs(3), async || {
        !is_ready().await
    })
    .await;
    ["h2", "h3"].iter().for_each(|name| fleet.boot(name));
    holds("the host is ready", LONG, is_ready).await;

    holds("the session hibernates", LONG * 2, async || {
        let tree = fleet.client().admin("tree").await;
        tree.is_ok_and(|tree| tree.to_string().matches("hibernating replica").count() == 3)
    })
    .await;
    fleet.terminate("h4").await;
    fleet.boot("h4");
    fleet.is_up("h4").await;
    holds("a session at rest does not hold the host up", LONG, is_ready).await;
}

#[tokio::test]
async fn the_daily_verbs_work_from_a_subfolder_and_by_a_notebooks_name() {
    let mut cluster = Cluster::shaped(Shape {
        nodes: 1,
        extra: "[cluster]\nreplicas = 1".into(),
        ..Shape::default()
    })
    .await;
    std::os::unix::fs::symlink("state", cluster.path(".nbos")).expect("a link");
    let below = cluster.path("work/deep");
    std::fs::create_dir_all(&below).expect("a folder");
    let nbos = async |line: &str| nbos_in(&below, &line.split('|').collect::<Vec<_>>()).await;
    let (client, wanted) = (cluster.client(), json!({"path": "work/my plan.ipynb"}));
    let session = client.post("/api/sessions", &wanted, LONG).await.expect("a session");
    let kernel = Kernel::new(
        client.clone(),
        session["kernel"]["id"].as_str().expect("an id").to_owned(),
    );
    let mut cells = kernel.open(Framing::V1).await;

    let began = cluster.path("began");
    let long = Execute::new(format!("import time; open({began:?}, 'w').close(); time.sleep(600)"));
    let (outcome, interrupted) = tokio::join!(cells.run(&long), async {
        holds("the cell runs", LONG, async || began.exists()).await;
        nbos("interrupt|my plan.ipynb").await
    });
    assert_eq!(
        (outcome.error().expect("an error").ename.as_str(), interrupted.0),
        ("KeyboardInterrupt", Some(0))
    );
    let (_, log) = nbos("logs|my plan").await;
    assert!(
        log.contains("kernel created") && log.lines().all(|line| line.contains(&kernel.id)),
        "{log}"
    );
    assert_eq!(nbos("logs|h1|-n|2").await.1.lines().count(), 2);
    assert!(nbos("logs|h9").await.1.starts_with("error NB0"));
    let address = format!("{}/cluster?token=", cluster.node("h1").gateway());
    assert!(nbos("open|--cluster").await.1.starts_with(&address));
    assert!(
        nbos("top")
            .await
            .1
            .starts_with("error NB0170: `nbos top` needs a terminal")
    );
    assert_eq!(nbos("shutdown|work/my plan.ipynb").await.0, Some(0));
    assert!(client.kernels().await.expect("a list").is_empty());

    assert_eq!(nbos("stop").await.0, Some(0));
    assert_eq!(cluster.ended().await, Some(0));
    assert!(nbos("stop").await.1.starts_with("error NB0130"));
    assert!(
        cluster.nbos(&["logs"]).await.stdout.contains("node stops"),
        "the files of a stopped cluster are read"
    );
    assert!(!below.join(".nbos").exists());
}

#[tokio::test]
async fn a_node_logs_json_and_ends_at_nbos_stop() {
    let fleet = Fleet::empty();
    fleet.configure(
        &[("h1", "control,host,gateway")],
        "cluster.replicas = 1\ngateway.lab = false",
    );
    let mut node = tokio::process::Command::new(program());
    node.args(["node", "h1", "--state-dir", "h1"])
        .current_dir(fleet.path(""));
    let ended = node.env("NBOS_LOG_FORMAT", "json").kill_on_drop(true).output();
    let (ended, stopped) = tokio::join!(ended, async {
        fleet.hosts_are_up(1).await;
        nbos_in(&fleet.path(""), &["stop", "--state-dir", "h1"]).await
    });
    let ended = ended.expect("the node starts");
    assert_eq!((ended.status.code(), stopped.0), (Some(0), Some(0)), "{stopped:?}");
    let log = String::from_utf8_lossy(&ended.stderr);
    // A first start says in plain lines that it makes Python.
    let events = log.lines().skip_while(|line| !line.starts_with('{'));
    let events: Vec<Value> = events.map(|line| serde_json::from_str(line).expect(line)).collect();
    assert!(
        events
            .iter()
            .any(|it| it["message"] == "node started" && it["node"] == "h1"),
        "{log}"
    );
}

#[tokio::test]
async fn bash_completes_commands_and_options() {
    let script = r#"source <("$0" completions bash); complete_() { COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1)); _nbos nbos "${!#}" "${@: -2:1}"; echo "${COMPREPLY[@]}"; }
        complete_ nbos stat; complete_ nbos logs --fol"#;
    let shown = std::process::Command::new("bash")
        .args(["-c", script])
        .arg(program())
        .output();
    assert_eq!(
        String::from_utf8_lossy(&shown.expect("bash").stdout),
        "status\n--follow\n"
    );
}
