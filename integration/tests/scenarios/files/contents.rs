//! Notebooks and files that a gateway serves.

use std::fs;
use std::os::unix::fs::symlink;

use nbos::client::{Framing, StartOptions};
use nbos_integration::{Cluster, Http, Kernel, LONG, Shape, within};
use serde_json::json;

/// More than one piece of an upload.
const LARGE: usize = 9 * 1024 * 1024;

#[tokio::test]
async fn files_go_to_the_gateway_and_back_and_kernels_work_beside_their_notebooks() {
    let mut cluster = Cluster::prepared(&Shape::default());
    // The cluster's state is in it, and has to stay closed.
    let served = cluster.path("");
    fs::create_dir_all(served.join("work")).expect("a directory");
    cluster.configure(&Shape {
        extra: format!("[gateway]\nnotebooks = {served:?}\ntrash = false\n"),
        ..Shape::default()
    });
    cluster.up().await;

    let content: Vec<u8> = (0..LARGE).map(|index| (index * index / 7) as u8).collect();
    let (here, back) = (cluster.path("here.bin"), cluster.path("back.bin"));
    fs::write(&here, &content).expect("a file");
    let (here, back) = (here.display().to_string(), back.display().to_string());
    for line in [
        &["files", "put", &here, "work"][..],
        &["files", "mv", "work/here.bin", "work/å b.bin"],
        &["files", "get", "work/å b.bin", &back],
    ] {
        let ended = cluster.nbos(line).await;
        assert_eq!(ended.code, Some(0), "{line:?}: {}", ended.stderr);
    }
    assert!(fs::read(&back).expect("the file") == content, "it came back changed");
    let listed = cluster.nbos(&["files", "ls", "work"]).await;
    assert!(
        listed.stdout.contains(&format!("{LARGE}")) && listed.stdout.contains("å b.bin"),
        "{}",
        listed.stdout
    );
    assert_eq!(cluster.nbos(&["files", "rm", "work/å b.bin"]).await.code, Some(0));
    assert_eq!(fs::read_dir(served.join("work")).expect("the directory").count(), 0);
    let gone = cluster.nbos(&["files", "get", "work/å b.bin", &back]).await;
    assert_eq!(gone.code, Some(1));
    assert!(gone.stderr.contains("does not exist: work/å b.bin"), "{}", gone.stderr);

    symlink(cluster.state_dir().join("secrets"), served.join("work/link")).expect("a link");
    for path in ["state/secrets/token", "work/link/token", "state/connection.json"] {
        let refused = cluster.nbos(&["files", "get", path, "-"]).await;
        assert_eq!((refused.code, refused.stdout.as_str()), (Some(1), ""), "{path}");
    }

    let client = cluster.client();
    let made = client
        .post("/api/contents/work", &json!({"type": "notebook"}), LONG)
        .await
        .expect("a notebook");
    let session = json!({"path": made["path"], "type": "notebook", "kernel": {"name": "python3"}});
    let session = within("a session starts", LONG, client.post("/api/sessions", &session, LONG))
        .await
        .expect("a session");
    let kernel = Kernel::new(client, session["kernel"]["id"].as_str().expect("an id").to_owned());
    let mut cells = kernel.open(Framing::V1).await;
    let known = "(lambda os: [os.getcwd(), os.environ['JPY_SESSION_NAME']])(__import__('os'))";
    let beside = served.join("work");
    assert_eq!(cells.value(known).await, json!([beside, beside.join("Untitled.ipynb")]));

    let named = StartOptions {
        path: Some("work".to_owned()),
        ..StartOptions::default()
    };
    let mut cells = cluster.kernel_with(&named).await.open(Framing::V1).await;
    assert_eq!(cells.value("__import__('os').getcwd()").await, json!(beside));
}

#[tokio::test]
async fn there_are_no_terminals_unless_the_configuration_allows_them() {
    let cluster = Cluster::start().await;
    let http = Http::new(cluster.node("h1").gateway_address(), &cluster.connection().token);
    assert_eq!(http.send("POST", "/api/terminals", b"").await.status, 403);
    let listed = cluster.client().get("/api/terminals", nbos_integration::SHORT).await;
    assert_eq!(listed.expect("a list"), json!([]));
}
