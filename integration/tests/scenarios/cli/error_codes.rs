//! Every error that the program shows has a code, and the program explains it.

use nbos_integration::{Cluster, Http, SHORT, Shape, eventually, kill_9};

#[tokio::test]
async fn explain_prints_the_page_without_a_cluster() {
    let place = Cluster::prepared(&Shape::default());
    for written in ["NB0412", "nb0412", "412"] {
        let shown = place.nbos_alone(&["explain", written]).await;
        assert_eq!((shown.code, shown.stderr.as_str()), (Some(0), ""));
        assert!(shown.stdout.starts_with("# NB0412: ") && shown.stdout.contains("## What to do"));
    }
    let unknown = place.nbos_alone(&["explain", "NB9999"]).await;
    assert_eq!((unknown.code, unknown.stdout.as_str()), (Some(1), ""));
    assert!(
        unknown.stderr.starts_with("error NB0171: \"NB9999\""),
        "{}",
        unknown.stderr
    );
    assert_eq!(unknown.stderr.lines().count(), 1);
}

#[tokio::test]
async fn errors_of_the_command_line_have_codes() {
    let place = Cluster::prepared(&Shape::default());
    for (line, exit, code) in [
        ("upp", 2, "NB0170"),
        ("up --port many", 2, "NB0170"),
        ("kernel", 2, "NB0170"),
        ("trace synth -o no/such/place", 1, "NB0172"),
        ("hosts", 1, "NB0130"),
    ] {
        let ended = place.nbos_alone(&line.split(' ').collect::<Vec<_>>()).await;
        let has_code = ended.stderr.starts_with(&format!("error {code}: "));
        assert!(ended.code == Some(exit) && has_code, "{line}: {ended:?}");
    }
}

#[tokio::test]
async fn errors_of_a_running_cluster_have_codes() {
    let shape = Shape {
        nodes: 1,
        extra: "[cluster]\nreplicas = 1".into(),
        ..Shape::default()
    };
    let cluster = Cluster::shaped(shape).await;
    let refused = cluster.nbos(&["files", "get", "no-such-file"]).await.stderr;
    assert!(refused.ends_with("For more, run `nbos explain NB0540`.\n"), "{refused}");
    let local = cluster.nbos(&["files", "put", "no-such-file"]).await.stderr;
    assert!(local.starts_with("error NB0172: "), "{local}");

    let connection = cluster.connection();
    let http = Http::new(connection.urls[0].replace("http://", ""), &connection.token);
    assert_eq!(http.send("POST", "/login", b"{}").await.code(), "NB0504");

    let mut processes = cluster.processes().into_iter();
    kill_9(
        processes
            .find(|it| it.command.contains(" guard "))
            .expect("a guard")
            .pid,
    );
    eventually("the node says why it ends", SHORT, async || {
        cluster.log("h1").contains("error NB0286: ").then_some(())
    })
    .await;
}
