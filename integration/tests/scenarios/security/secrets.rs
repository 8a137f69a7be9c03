//! Secrets and modes: what user code and other accounts cannot read, and what a node refuses to start with.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use nbos::client::{Client, Framing, StartOptions};
use nbos_integration::{Cluster, Kernel, LONG, Shape, eventually};
use serde_json::json;

use crate::cli::commands::Running;

const TOKEN: &str = "token-of-the-users";

fn mode(path: &Path) -> u32 {
    fs::metadata(path)
        .unwrap_or_else(|error| panic!("{}: {error}", path.display()))
        .permissions()
        .mode()
        & 0o777
}

#[tokio::test]
async fn a_node_does_not_start_without_the_secrets_of_its_peers() {
    let cluster = Cluster::prepared(&Shape::default());
    let start = ["node", "h2", "--config", "cluster.toml", "--state-dir", "state"];
    let secrets = cluster.path("state/secrets");
    fs::create_dir_all(&secrets).expect("a directory");
    fs::write(secrets.join("mesh"), "").expect("an emptied secret");
    fs::write(secrets.join("token"), TOKEN).expect("a token");
    let refused = cluster.nbos_alone(&start).await;
    assert_eq!(refused.code, Some(1));
    assert_eq!(refused.stderr.matches("error NB").count(), 1, "{}", refused.stderr);
    assert!(
        refused.stderr.contains("NB0125") && refused.stderr.contains("secrets/mesh"),
        "{}",
        refused.stderr
    );
    assert_eq!(
        fs::read(secrets.join("mesh")).expect("the file"),
        b"",
        "it made one of its own"
    );
}

#[tokio::test]
async fn a_new_cluster_of_one_node_makes_its_secrets() {
    let cluster = Cluster::prepared(&Shape {
        nodes: 1,
        extra: "[cluster]\nreplicas = 1".into(),
        ..Shape::default()
    });
    let node = Running::start(&cluster, "alone", &["node", "h1", "--config", "../cluster.toml"], &[]);
    let text = fs::read_to_string(cluster.path("cluster.toml")).expect("cluster.toml");
    let gateway = text
        .lines()
        .find_map(|line| line.strip_prefix("gateway = "))
        .expect("a gateway");
    let url = format!("http://{}", gateway.trim_matches('"'));
    eventually("the node serves clients", LONG, async || {
        let token = fs::read_to_string(node.state("secrets/token")).ok()?;
        let hosts = Client::at(&url, &token).ok()?.hosts(LONG).await.ok()?;
        hosts.iter().any(|host| host.is_up()).then_some(())
    })
    .await;
}

#[tokio::test]
async fn secrets_that_protect_nothing_are_refused() {
    let cluster = Cluster::prepared(&Shape::default());
    let up = ["up", "--config", "cluster.toml"];
    let closed = fs::read_to_string(cluster.path("cluster.toml")).expect("cluster.toml");
    let open = closed.replacen("gateway = \"127.0.0.1", "gateway = \"0.0.0.0", 1);
    fs::write(cluster.path("open.toml"), open).expect("a configuration");
    let short = cluster.nbos(&["up", "--config", "open.toml", "--token", "a"]).await;
    assert_eq!(short.code, Some(1));
    assert!(short.stderr.contains("error NB0126"), "{}", short.stderr);
    assert!(short.stderr.contains("list of processes"), "{}", short.stderr);
    let secrets = cluster.state_dir().join("secrets");
    assert!(!secrets.join("token").exists(), "the refused token was kept");
    fs::create_dir_all(&secrets).expect("a directory");
    fs::write(secrets.join("token"), "a").expect("a token");
    fs::write(secrets.join("mesh"), TOKEN).expect("a mesh secret");
    for start in [&["up"][..], &["node", "h2"]] {
        let kept = cluster.nbos(&[start, &["--config", "open.toml"]].concat()).await;
        assert!(kept.stderr.contains("error NB0126"), "{start:?}: {}", kept.stderr);
    }
    fs::write(secrets.join("mesh"), "abc").expect("a mesh secret");
    let short = cluster.nbos(&up).await;
    assert!(
        short.stderr.contains("error NB0126") && short.stderr.contains("secrets/mesh"),
        "{}",
        short.stderr
    );
    assert!(!short.stderr.contains("abc"), "the secret is shown: {}", short.stderr);
}

#[tokio::test]
async fn a_short_token_works_with_a_warning_where_all_gateways_listen_on_loopback() {
    let machine = Cluster::prepared(&Shape::default());
    let mut up = Running::start(&machine, "one", &["up"], &[("NBOS_TOKEN", "abc")]);
    let url = up.ready().await;
    let hosts = async |token| Client::at(&url, token).expect("an address").hosts(LONG).await;
    assert!(!hosts("abc").await.expect("the token works").is_empty());
    assert!(hosts("abd").await.expect_err("another does not").status().is_some());
    assert_eq!(up.said().matches("NB0126").count(), 1, "{}", up.said());
}

#[tokio::test]
async fn other_accounts_can_use_no_part_of_the_state_directory() {
    let mut cluster = Cluster::prepared(&Shape::default());
    let (state, mesh) = (cluster.state_dir(), cluster.state_dir().join("secrets/mesh"));
    // As a service manager makes the directory, and a careless copy its secret.
    fs::create_dir_all(state.join("secrets")).expect("a directory");
    fs::write(&mesh, "0123456789abcdef0123456789abcdef").expect("a mesh secret");
    for (path, open) in [(state.as_path(), 0o755), (&mesh, 0o644)] {
        fs::set_permissions(path, Permissions::from_mode(open)).expect("a mode");
    }
    cluster.up().await;
    for dir in ["", "secrets", "nodes", "nodes/h1", "python"] {
        assert_eq!(mode(&state.join(dir)), 0o700, "{dir}");
    }
    for file in [
        "connection.json",
        "running.toml",
        "python.json",
        "up.lock",
        "secrets/mesh",
        "secrets/token",
        "nodes/h1/node.log",
    ] {
        assert_eq!(mode(&state.join(file)), 0o600, "{file}");
    }
    // The log and the chunks of a node have what users computed.
    cluster
        .kernel()
        .await
        .open(Framing::V1)
        .await
        .ok("large = bytes(range(256)) * 4_000")
        .await;
    let mut open = vec![state.join("nodes")];
    let mut files = 0;
    while let Some(dir) = open.pop() {
        for entry in fs::read_dir(dir).expect("a directory").flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                open.push(entry.path());
            } else {
                files += 1;
                assert_eq!(mode(&entry.path()) & 0o077, 0, "{}", entry.path().display());
            }
        }
    }
    assert!(files > 9, "three logs, their locks and chunks: {files}");
    let said = fs::read_to_string(cluster.path("up.log")).expect("its log");
    assert!(said.contains("was open to other accounts"), "{said}");
}

#[tokio::test]
async fn heavy_no_process_below_up_is_shown_the_token() {
    let machine = Cluster::prepared(&Shape::default());
    let mut up = Running::start(&machine, "one", &["up"], &[("NBOS_TOKEN", TOKEN)]);
    let url = up.ready().await;
    let client = up.client(&url);
    let started = client.start_kernel(&StartOptions::default()).await.expect("a kernel");
    let kernel = Kernel::new(client, started.id);
    let mesh = fs::read_to_string(up.state("secrets/mesh")).expect("the mesh secret");
    let mut cells = kernel.open(Framing::V1).await;
    let names = "[name for name in __import__('os').environ if name.startswith('NBOS_') and name != 'NBOS_GPUS']";
    assert_eq!(cells.value(names).await, json!([]), "what a cell sees");
    kernel.settled().await;

    let below: Vec<_> = machine
        .processes()
        .into_iter()
        .filter(|process| process.pid != up.pid())
        .collect();
    let python = below
        .iter()
        .filter(|process| process.command.contains("nbos_kernel"))
        .count();
    assert!(python >= 3, "three replicas run: {below:?}");
    for process in &below {
        for what in ["environ", "cmdline"] {
            // It may have ended meanwhile.
            let shown = fs::read(format!("/proc/{}/{what}", process.pid)).unwrap_or_default();
            let shown = String::from_utf8_lossy(&shown);
            assert!(
                !shown.contains(TOKEN) && !shown.contains(mesh.trim()),
                "{what} of {process:?}"
            );
        }
    }
}
