//! A page loses its connection while cells run, or is closed, and misses nothing.

use std::fs;
use std::time::{Duration, Instant};

use nbos::client::{Channel, Execute, ExecuteOutcome, Framing, Message, Outputs};
use nbos_integration::{Cluster, Http, Kernel, LONG, Notebook, SHORT, Shape, eventually, holds, within};
use serde_json::{Value, json};

/// A page has everything so soon after its gateway was killed.
const COMPLETE_WITHIN: Duration = Duration::from_secs(5);

const LINES: &str = "import time\nfor line in range(100):\n    print(line, flush=True)\n    time.sleep(0.02)";

fn all_lines() -> String {
    (0..100).map(|line| format!("{line}\n")).collect()
}

/// Runs a cell and kills a node when the cell has called `midway()`. Gives the page's view of the cell, how long after the kill it was
/// complete, and the page.
async fn kill_meanwhile(
    cluster: &Cluster,
    mut page: Notebook,
    node: &str,
    code: &str,
) -> (ExecuteOutcome, Duration, Notebook) {
    let mark = cluster.path("midway");
    let cell = Execute::new(format!("def midway(): open({mark:?}, 'w').close()\n{code}"));
    let running = tokio::spawn(async move { (page.run(&cell).await, Instant::now(), page) });
    holds("the cell is midway", LONG, async || std::fs::remove_file(&mark).is_ok()).await;
    let killed = Instant::now();
    cluster.node(node).kill_9();
    let (outcome, ended, page) = within("the cell ends", LONG, running).await.expect("the page lives");
    (outcome, ended - killed, page)
}

/// A kernel whose cells run on `h1`.
async fn kernel_on_h1(cluster: &Cluster) -> Kernel {
    let kernel = cluster.kernel().await;
    kernel.handover(Some("h1")).await;
    kernel.notebook(cluster.client_of("h1")).ok("kept = 1").await;
    kernel
}

#[tokio::test]
async fn a_page_whose_gateway_is_killed_shows_every_line_once() {
    let cluster = Cluster::shaped(Shape::default()).await;
    let kernel = kernel_on_h1(&cluster).await;
    // JupyterLab connects to the same address again; with a proxy before the gateways that may be another one.
    for (way, client) in [
        ("the same gateway", cluster.client_of("h2")),
        ("another gateway", cluster.client_first_at("h2")),
    ] {
        let page = kernel.notebook(client);
        let code = format!("{LINES}\n    if line == 30: midway()");
        let (outcome, after, mut page) = kill_meanwhile(&cluster, page, "h2", &code).await;
        println!("{way}: complete {after:?} after the kill");
        assert_eq!(
            (outcome.is_ok(), outcome.stdout()),
            (true, all_lines()),
            "{way}: {:?}",
            outcome.reply
        );
        assert!(after < COMPLETE_WITHIN, "{way}: {after:?}");
        assert_eq!(page.value("kept").await, json!(1));
        cluster.whole().await;
    }
}

#[tokio::test]
async fn a_script_that_sends_its_running_cell_again_in_a_new_session_gets_every_line() {
    let cluster = Cluster::start().await;
    let (kernel, cell) = (kernel_on_h1(&cluster).await, Execute::new(LINES));
    let mut broken = kernel.open_at(&cluster.client_of("h2"), Framing::V1).await;
    let request = cell.request(broken.connection.session());
    broken.connection.send(&request).await.expect("it is open");
    broken.until_printed("30").await;
    drop(broken);

    let mut new = kernel.open_at(&cluster.client_of("h3"), Framing::V1).await;
    let outcome = within("the cell ends", LONG, new.connection.execute_with(&cell)).await;
    assert_eq!(outcome.expect("the connection stays").stdout(), all_lines());
}

#[tokio::test]
async fn heavy_lines_that_went_to_a_broken_connection_come_again_at_the_same_gateway() {
    let cluster = Cluster::start().await;
    let (kernel, client) = (kernel_on_h1(&cluster).await, cluster.client_of("h2"));
    let cell = format!("{LINES}\ntime.sleep(600)");
    let mut broken = kernel.open_at(&client, Framing::V1).await;
    let session = broken.connection.session().to_owned();
    broken.send_together(&[&cell]).await;
    broken.until_printed("30").await;
    drop(broken);

    let mut page = client
        .connect_as(&kernel.id, Framing::V1, &session)
        .await
        .expect("it opens");
    let mut outputs = Outputs::default();
    within("the page shows every line once", SHORT, async {
        while outputs.list().first().is_none_or(|it| it["text"] != all_lines()) {
            let message = page.recv().await.expect("the connection stays");
            outputs.apply(message.msg_type(), &message.content);
        }
    })
    .await;
}

#[tokio::test]
async fn heavy_a_page_whose_gateway_dies_with_the_executor_learns_why_its_cell_ended() {
    let cluster = Cluster::shaped(Shape::default()).await;
    let kernel = kernel_on_h1(&cluster).await;
    let page = kernel.notebook(cluster.client_of("h1"));
    let (outcome, after, mut page) = kill_meanwhile(
        &cluster,
        page,
        "h1",
        "print('begun')\nimport time; time.sleep(0.7); midway(); time.sleep(600)",
    )
    .await;
    println!("told {after:?} after the kill");
    assert_eq!(outcome.stdout(), "begun\n", "what the page had stays");
    let error = outcome.error().expect("its host is lost");
    assert_eq!(error.ename, "ExecutorLost");
    assert_eq!(page.value("kept").await, json!(1));
}

/// A notebook with one cell, its session, and a page that has sent the cell.
struct Night {
    cluster: Cluster,
    http: Http,
    kernel: Kernel,
    cell: Execute,
}

const NIGHT: &str = "/api/contents/night.ipynb";

impl Night {
    /// The page is closed as soon as the cell has begun.
    async fn falls(code: &str) -> Self {
        Self::falls_on(Cluster::start().await, code).await
    }

    async fn falls_on(cluster: Cluster, code: &str) -> Self {
        let http = Http::new(cluster.node("h1").gateway_address(), &cluster.connection().token);
        let cell = json!({"cell_type": "code", "id": "long", "metadata": {}, "source": code, "outputs": [], "execution_count": null});
        let notebook = json!({"nbformat": 4, "nbformat_minor": 5, "metadata": {}, "cells": [cell]});
        let file = json!({"type": "notebook", "format": "json", "content": notebook});
        let saved = http.send("PUT", NIGHT, file.to_string().as_bytes()).await;
        assert_eq!(saved.status, 201, "{:?}", saved.body);
        let session = json!({"path": "night.ipynb", "type": "notebook", "name": "", "kernel": {"name": "python3"}});
        let session = within(
            "a session",
            LONG,
            cluster.client().post("/api/sessions", &session, LONG),
        )
        .await;
        let session = session.expect("a session");
        let kernel = Kernel::new(
            cluster.client(),
            session["kernel"]["id"].as_str().expect("an id").to_owned(),
        );
        let mut cell = Execute::new(code);
        cell.metadata = json!({"cellId": "long"});
        let mut page = kernel.open(Framing::V1).await.connection;
        page.send(&cell.request(page.session()))
            .await
            .expect("the gateway reads");
        within("the cell begins", LONG, async {
            while page.recv().await.expect("the connection stays").msg_type() != "stream" {}
        })
        .await;
        Self {
            cluster,
            http,
            kernel,
            cell,
        }
    }

    /// What a new page shows of the cell, once it has the reply.
    async fn follow(&self) -> Outputs {
        let mut page = self.kernel.open(Framing::V1).await.connection;
        let id = Some(self.cell.msg_id.as_str());
        let ask = Message::request(Channel::Shell, "nbos_follow_request", page.session(), id, json!({}));
        page.send(&ask).await.expect("the gateway reads");
        let (mut outputs, mut reply) = (Outputs::default(), None);
        within("the cell's reply", SHORT, async {
            while reply.is_none() {
                let message = page.recv().await.expect("the connection stays");
                match message.msg_type() {
                    "execute_reply" => reply = Some(message),
                    kind => outputs.apply(kind, &message.content),
                }
            }
        })
        .await;
        outputs
    }

    async fn followed(&self) -> String {
        text_of(&json!({"cells": [{"outputs": self.follow().await.list()}]}))
    }

    async fn hash(&self) -> Value {
        let known = self.http.send("GET", &format!("{NIGHT}?content=0&hash=1"), b"").await;
        known.body["hash"].clone()
    }
}

fn text_of(notebook: &Value) -> String {
    let outputs = notebook["cells"][0]["outputs"].as_array().into_iter().flatten();
    let texts = outputs.map(|output| match &output["text"] {
        Value::Array(lines) => lines.iter().filter_map(Value::as_str).collect(),
        text => text.as_str().unwrap_or_default().to_owned(),
    });
    texts.collect()
}

#[tokio::test]
async fn heavy_a_notebook_that_nobody_has_open_is_saved_with_its_outputs() {
    let night = Night::falls(LINES).await;
    let before = night.hash().await;
    let file = night.cluster.path("night.ipynb");
    let saved = eventually("the file has the cell's number", LONG, async || {
        let notebook: Value = serde_json::from_slice(&fs::read(&file).ok()?).ok()?;
        (!notebook["cells"][0]["execution_count"].is_null()).then_some(notebook)
    })
    .await;
    assert_eq!(text_of(&saved), all_lines());
    assert_eq!(
        night.hash().await,
        before,
        "a page that is still open somewhere saves without a question"
    );

    // What a person saves later stays.
    let mut cleared = saved;
    cleared["cells"][0]["outputs"] = json!([]);
    let body = json!({"type": "notebook", "format": "json", "content": cleared});
    assert_eq!(
        night.http.send("PUT", NIGHT, body.to_string().as_bytes()).await.status,
        200
    );
    assert_ne!(night.hash().await, before);
    let shown = night.http.send("GET", NIGHT, b"").await;
    assert_eq!(text_of(&shown.body["content"]), "");
}

#[tokio::test]
async fn heavy_a_page_that_is_loaded_anew_has_the_outputs_of_a_running_cell_and_follows_it() {
    let night = Night::falls(LINES).await;
    let shown = night.http.send("GET", NIGHT, b"").await;
    let so_far = text_of(&shown.body["content"]);
    assert!(!so_far.is_empty() && all_lines().starts_with(&so_far), "{so_far}");

    let path = format!("/api/kernels/{}/cells", night.kernel.id);
    let client = night.cluster.client();
    let running = client.get(&path, SHORT).await.expect("the cells");
    assert_eq!(running[0]["cell"], "long", "{running}");
    assert_eq!(running[0]["msg_id"], json!(night.cell.msg_id));
    let outputs = night.follow().await;
    assert_eq!(outputs.list().len(), 1, "{outputs:?}");
    assert_eq!(outputs.list()[0]["text"], all_lines());
    assert_eq!(client.get(&path, SHORT).await.expect("the cells"), json!([]));
}

#[tokio::test]
async fn heavy_a_cell_that_shows_more_than_the_log_keeps_is_whole_in_the_morning() {
    let night = Night::falls(
        "for line in range(3000): print(line, flush=True)\n\
         for line in range(300): print('x' * 10_000, flush=True)\n\
         print('the result')",
    )
    .await;
    let text = eventually("the notebook has the cell's number", LONG, async || {
        let notebook = night.http.send("GET", NIGHT, b"").await.body["content"].take();
        (!notebook["cells"][0]["execution_count"].is_null()).then(|| text_of(&notebook))
    })
    .await;
    let lines: String = (0..3000).map(|line| format!("{line}\n")).collect();
    let all = format!("{lines}{}the result\n", ("x".repeat(10_000) + "\n").repeat(300));
    assert!(text == all, "{} of {} bytes", text.len(), all.len());
    assert!(night.followed().await == all);

    // Another host has only what the log keeps, and the file loses nothing by that.
    night.kernel.handover(None).await;
    let text = night.followed().await;
    assert!(text.starts_with(&lines) && text.ends_with("x\nthe result\n"));
    assert_eq!(text.matches("NB0515").count(), 1);
    assert!(text_of(&night.http.send("GET", NIGHT, b"").await.body["content"]) == all);
}

#[tokio::test]
async fn heavy_a_hibernating_session_has_the_outputs_of_the_night() {
    let extra = "[idle]\nsleep_after = 1\n[gateway]\nkept_seconds = 1\n".to_owned();
    let night = Night::falls_on(
        Cluster::shaped(Shape {
            extra,
            ..Shape::default()
        })
        .await,
        LINES,
    )
    .await;
    night.cluster.hibernating(3, LONG).await;
    assert_eq!(
        text_of(&night.http.send("GET", NIGHT, b"").await.body["content"]),
        all_lines()
    );
    assert_eq!(night.followed().await, all_lines());
}
