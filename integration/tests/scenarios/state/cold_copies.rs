//! Cold copies in an S3-compatible store bring a session back whose large variables every host has lost. So does a backup there.
//!
//! Needs `--features s3` and `NBOS_S3_SERVER`, the path of a server that takes `-H HOST -p PORT`, as `moto_server` of the Python package
//! `moto[server]` does; `just cold-copies` brings both.
#![cfg(feature = "s3")]

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};

use nbos::client::Framing;
use nbos_integration::{Cluster, LONG, SHORT, Shape, holds};
use serde_json::json;

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A server with the bucket `cold`; none where the environment names no server.
async fn server() -> Option<(Server, SocketAddr)> {
    let Some(program) = std::env::var_os("NBOS_S3_SERVER") else {
        println!("skipped: NBOS_S3_SERVER names no S3-compatible server");
        return None;
    };
    for variable in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
        assert!(
            std::env::var_os(variable).is_some(),
            "{variable} has to be set, to anything"
        );
    }
    let address = SocketAddr::from(([127, 0, 0, 1], nbos_integration::free_ports(1)[0]));
    let server = Command::new(program)
        .args(["-H", "127.0.0.1", "-p", &address.port().to_string()])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    let server = Server(server.expect("the server starts"));
    let makes_bucket = async || ask(address, "PUT /cold").starts_with("HTTP/1.1 200");
    holds("the server makes a bucket", SHORT, makes_bucket).await;
    Some((server, address))
}

#[tokio::test]
async fn a_backup_in_a_bucket_is_pruned_verified_and_restored() {
    let Some((_server, address)) = server().await else {
        return;
    };
    let cluster = Cluster::start().await;
    let nbos = async |command: &str, more: &[&str]| {
        let mut nbos = tokio::process::Command::new(nbos_integration::program());
        nbos.args([command, "s3://cold/backups", "--state-dir"])
            .arg(cluster.state_dir())
            .args(more);
        let ended = nbos.env("AWS_ENDPOINT", format!("http://{address}")).output().await;
        let ended = ended.expect("the command runs");
        assert!(ended.status.success(), "{ended:?}");
        String::from_utf8_lossy(&ended.stdout).into_owned()
    };
    let kernel = cluster.kernel().await;
    kernel.visit().await.ok("big = bytearray(b'x' * 5_000_000)").await;
    nbos("backup", &[]).await;
    assert!(nbos("backup", &["--keep", "1"]).await.contains("deleted backup"));
    nbos("backup", &["--verify"]).await;
    kernel.delete().await;
    nbos("restore", &[]).await;
    assert_eq!(kernel.visit().await.value("big.count(b'x')").await, 5_000_000);
}

#[tokio::test]
async fn a_session_whose_large_variables_every_host_lost_has_them_again() {
    let Some((_server, address)) = server().await else {
        return;
    };
    let mut cluster = Cluster::shaped(Shape {
        extra: format!("[objects]\ns3 = {{ bucket = \"cold\", endpoint = \"http://{address}\" }}\n"),
        ..Shape::default()
    })
    .await;
    let kernel = cluster.kernel().await;
    let mut cells = kernel.open(Framing::V1).await;
    cells
        .ok("import hashlib, os; big = bytearray(os.urandom(20_000_000)); small = 1")
        .await;
    let keys = cells
        .value("[name for name in os.environ if name.startswith('AWS_')]")
        .await;
    assert_eq!(keys, json!([]), "user code has the keys of all copies");
    let digest = cells.value("hashlib.sha256(big).hexdigest()").await;
    kernel.settled().await;
    let executor = kernel.executor().await;
    let chunks = chunks(&cluster, &executor);
    assert!(chunks.len() >= 5, "{chunks:?}");
    let all_copied = async || {
        // Up to a thousand names.
        let copies = ask(address, "GET /cold?list-type=2");
        chunks
            .iter()
            .all(|chunk| copies.contains(&format!("<Key>nbos/{chunk}</Key>")))
    };
    holds("every chunk has a cold copy", LONG, all_copied).await;

    cluster.kill_9_everything().await;
    for node in ["h1", "h2", "h3"] {
        std::fs::remove_dir_all(cluster.node_dir(node).join("objects")).expect("its disk is lost");
    }
    cluster.up().await;
    let mut notebook = kernel.notebook(cluster.client());
    assert_eq!(
        notebook.value("[small, hashlib.sha256(big).hexdigest()]").await,
        json!([1, digest])
    );
    let back = cluster
        .nodes()
        .any(|node| cluster.log(node.name()).contains("came back from its cold copy"));
    assert!(back, "no host said that it took a cold copy");
}

/// One request without a body to the server; its whole answer, empty while there is none.
fn ask(address: SocketAddr, what: &str) -> String {
    let answer = || {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(SHORT))?;
        let headers = format!("Host: {address}\r\nContent-Length: 0\r\nConnection: close");
        write!(stream, "{what} HTTP/1.1\r\n{headers}\r\n\r\n")?;
        std::io::read_to_string(stream)
    };
    answer().unwrap_or_default()
}

/// Names of the chunks on a node's disk.
fn chunks(cluster: &Cluster, node: &str) -> Vec<String> {
    let objects = cluster.node_dir(node).join("objects");
    let folders = ["fresh", "blobs"].map(|folder| std::fs::read_dir(objects.join(folder)).expect("a directory"));
    let names = folders.into_iter().flatten().flatten();
    let names = names.map(|file| file.file_name().to_string_lossy().into_owned());
    // What follows the name says how it is stored.
    names.filter_map(|name| Some(name.get(..64)?.to_owned())).collect()
}
