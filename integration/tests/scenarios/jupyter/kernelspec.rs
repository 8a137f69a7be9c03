//! The cluster's kernels in a Jupyter of one's own: `nbos kernelspec install`, and jupyter_client over ZMQ.

use std::path::PathBuf;
use std::process::Stdio;

use nbos_integration::{Cluster, LONG, eventually, within};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

#[tokio::test]
async fn heavy_an_ordinary_client_has_a_replicated_kernel() {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    let python = root.join("../target/python-tests/bin/python");
    if !python.exists() {
        println!("skipped: it needs the environment that .ci/python makes");
        return;
    }
    let cluster = Cluster::start().await;
    let environment = cluster.path("environment");
    let prefix = environment.to_str().expect("a path in UTF-8");
    let installed = cluster.nbos(&["kernelspec", "install", "--prefix", prefix]).await;
    assert_eq!(installed.code, Some(0), "{installed:?}");
    let spec =
        std::fs::read_to_string(environment.join("share/jupyter/kernels/nbos/kernel.json")).expect("kernel.json");
    assert!(!spec.contains(&cluster.connection().token), "{spec}");

    let mut client = tokio::process::Command::new(python)
        .arg(root.join("clients/local.py"))
        .env("JUPYTER_PATH", environment.join("share/jupyter"))
        .env("JUPYTER_RUNTIME_DIR", cluster.path("runtime"))
        .current_dir(cluster.path(""))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("Python starts");
    let mut said = BufReader::new(client.stdout.take().expect("a pipe")).lines();
    let ready = within("the client's first cell", LONG, said.next_line())
        .await
        .expect("a line");
    assert_eq!(ready.as_deref(), Some("ready"));

    // The host that runs the kernel is lost, and with it the gateway, if it was that one.
    let kernels = cluster.client().kernels().await.expect("a list");
    let [kernel] = kernels.as_slice() else {
        panic!("{kernels:?}")
    };
    let executor = nbos_integration::Kernel::new(cluster.client(), kernel.id.clone())
        .executor()
        .await;
    cluster.node(&executor).kill_9();
    let mut go = client.stdin.take().expect("a pipe");
    go.write_all(b"\n").await.expect("the client reads");
    let ended = within("the client's last cell", LONG, client.wait())
        .await
        .expect("it ends");
    assert!(ended.success(), "{ended}");
    eventually("the cluster's kernels end with the client", LONG, async || {
        let kernels = cluster.client().kernels().await.ok()?;
        kernels.is_empty().then_some(())
    })
    .await;
}
