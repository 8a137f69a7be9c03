//! `nbos run` beside papermill, and other habits of Jupyter's users: ending the kernel from a cell, and `pip` in a terminal.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use nbos::client::{Execute, Framing};
use nbos_integration::{Cluster, Ended, LONG, Shape, eventually, program, within};
use serde_json::{Value, json};

const SECRET: &str = "hunter2-of-the-caller";
const SUITE_WITHIN: Duration = Duration::from_secs(900);

/// The first cell is tagged `parameters`.
fn put(cluster: &Cluster, name: &str, language: &str, sources: &[&str]) {
    let cell =
        |source| json!({"cell_type": "code", "metadata": {}, "source": source, "outputs": [], "execution_count": null});
    let mut cells: Vec<Value> = sources.iter().map(cell).collect();
    cells[0]["metadata"]["tags"] = json!(["parameters"]);
    let metadata = json!({"language_info": {"name": language}});
    let notebook = json!({"cells": cells, "metadata": metadata, "nbformat": 4, "nbformat_minor": 4});
    fs::write(cluster.path(name), notebook.to_string()).expect("a notebook");
}

fn read(cluster: &Cluster, name: &str) -> Option<Value> {
    serde_json::from_slice(&fs::read(cluster.path(name)).ok()?).ok()
}

/// `nbos run` with variables that the cluster was not started with.
async fn run(cluster: &Cluster, words: &str) -> Ended {
    let mut command = tokio::process::Command::new(program());
    command
        .arg("run")
        .args(words.split(' '))
        .arg("--state-dir")
        .arg(cluster.state_dir());
    command.envs([("REGION", "north"), ("API_KEY", SECRET), ("HOME", "/nowhere")]);
    command.env("NBOS_TOKEN", cluster.connection().token);
    command
        .current_dir(cluster.path(""))
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = within(words, LONG, command.output()).await.expect("nbos starts");
    Ended {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

#[track_caller]
fn ended(ran: &Ended, code: i32, part: &str) {
    assert!(
        ran.code == Some(code) && ran.stderr.contains(part),
        "`{part}` is missing in {ran:?}"
    );
}

/// The logs and notebooks of a directory that contain the secret.
fn with_secret(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let logs = paths.filter(|path| path.extension().is_some_and(|it| it == "log" || it == "ipynb"));
    logs.filter(|path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).contains(SECRET))
        .collect()
}

#[tokio::test]
async fn a_run_has_the_callers_variables_and_records_its_parameters() {
    let cluster = Cluster::start().await;
    let show = "import os; e = os.environ\nprint(e.get('REGION'), len(e.get('API_KEY', '')), 'NBOS_TOKEN' in e, e['HOME'] == '/nowhere')";
    put(
        &cluster,
        "a.ipynb",
        "python",
        &["n = 1", show, "import sys; sys.exit(0)", "1/0"],
    );
    let ran = run(&cluster, "a.ipynb -o out-{n:02d}.ipynb -p n 7 --log-output").await;
    ended(&ran, 0, "north 21 False False\n");
    let out = read(&cluster, "out-07.ipynb").expect("the name has the parameter");
    let record = &out["metadata"]["papermill"];
    assert_eq!(record["parameters"], json!({"n": 7}));
    assert!(record["duration"].as_f64() > Some(0.0), "{record}");
    assert_eq!(out["cells"][0]["execution_count"], 1);
    assert_eq!(out["cells"][4]["metadata"]["papermill"]["status"], "pending");

    let url = cluster.node("h1").gateway();
    let ran = run(&cluster, &format!("a.ipynb --url {url} --env API_KEY --log-output")).await;
    ended(&ran, 0, "None 21 False False\n");
    assert!(!ran.stderr.contains(SECRET));
    for dir in [
        cluster.path(""),
        cluster.node_dir("h1"),
        cluster.node_dir("h2"),
        cluster.node_dir("h3"),
    ] {
        assert_eq!(with_secret(&dir), Vec::<PathBuf>::new());
    }

    put(&cluster, "r.ipynb", "R", &["n.iter <- 1"]);
    put(&cluster, "b.ipynb", "bash", &["n=1"]);
    put(&cluster, "j.ipynb", "julia", &["n = 1"]);
    for (words, code) in [
        ("r.ipynb -p n.iter True -y xs:\t[1,null]", "n.iter = TRUE\\n"),
        ("b.ipynb -y xs:\t[a\u{a0}b,1]", "xs=('a\u{a0}b' 1)\\n"),
    ] {
        ended(
            &run(&cluster, &format!("{words} --prepare-only -o p.ipynb")).await,
            0,
            "sets xs\n",
        );
        let prepared = fs::read_to_string(cluster.path("p.ipynb")).expect("a notebook");
        assert!(prepared.contains(code), "{prepared}");
    }
    for (words, part) in [
        ("a.ipynb -o {n:d}.ipynb -p n x", "in the format `d`"),
        ("a.ipynb -p n.iter 1", "a Python variable"),
        ("b.ipynb -y {\"d\":{}}", "bash has no dictionaries"),
        ("j.ipynb -p n 1", "not in `julia`"),
        ("a.ipynb --env UNSET_HERE", "error NB0176: --env UNSET_HERE"),
        ("a.ipynb --env a-b=1", "error NB0176"),
    ] {
        ended(&run(&cluster, words).await, 1, part);
    }
    for (version, code, part) in [
        ("4.0", 0, ""),
        ("\"4\"", 1, "`nbformat` is \"4\", but it must be the number 4"),
    ] {
        fs::write(
            cluster.path("v.ipynb"),
            format!("{{\"nbformat\": {version}, \"cells\": []}}"),
        )
        .expect("a file");
        ended(&run(&cluster, "v.ipynb --prepare-only").await, code, part);
    }
    put(
        &cluster,
        "g.ipynb",
        "python",
        &["import nbos_kernel; print(len(nbos_kernel.gpus()), 'GPUs')"],
    );
    let mut chosen = read(&cluster, "g.ipynb").expect("a notebook");
    chosen["metadata"]["nbos"] = json!({"gpus": 2});
    fs::write(cluster.path("g.ipynb"), chosen.to_string()).expect("a notebook");
    ended(&run(&cluster, "g.ipynb --log-output").await, 0, "2 GPUs\n");
    put(&cluster, "g.ipynb", "python", &["%%gpu 9\n1"]);
    ended(
        &run(&cluster, "g.ipynb").await,
        1,
        "no host has 9 GPUs; a host has at most 4",
    );
}

#[tokio::test]
async fn code_that_ends_its_kernel_gets_an_empty_one() {
    let cluster = Cluster::start().await;
    let mut cells = cluster.kernel().await.open(Framing::V1).await;
    cells.ok("x = 1").await;
    let ended = cells
        .run(&Execute::new("get_ipython().kernel.do_shutdown(True); print('on')"))
        .await;
    assert!(
        ended.is_ok() && ended.stdout() == "on\n" && ended.stderr().contains("NB0175"),
        "{ended:?}"
    );
    let next = cells.run(&Execute::new("print('x' in globals())")).await;
    assert_eq!((next.stdout().as_str(), next.execution_count()), ("False\n", Some(1)));
}

#[tokio::test]
async fn heavy_every_way_to_end_a_kernel_restarts_it_and_can_be_undone() {
    let cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    let mut cells = kernel.open(Framing::V1).await;
    for code in [
        "exit()",
        "quit",
        "get_ipython().kernel.do_shutdown(False)",
        "import IPython; IPython.Application.instance().kernel.do_shutdown(True)",
    ] {
        cells.ok("x = 1").await;
        cells.ok(code).await;
        assert_eq!(cells.fails("x").await.ename, "NameError", "{code}");
    }
    cells.ok("x = 2; exit(keep_kernel=True)").await;
    cells.ok("import threading; threading.Timer(0.5, exit).start()").await;
    eventually("a thread has ended the kernel", LONG, async || {
        let seen = cells.run(&Execute::new("print('x' in globals())")).await;
        (seen.stdout() == "False\n").then_some(())
    })
    .await;
    cells.ok("x = 3; exit()").await;
    cells.ok("%undo").await;
    assert_eq!(cells.value("x").await, 3);

    // "Run All" stops at such a cell.
    let mut line = cluster
        .client()
        .connect(&kernel.id, Framing::V1)
        .await
        .expect("a connection");
    let first = Execute::new("import time; time.sleep(1); exit()").request(line.session());
    line.send(&first).await.expect("it is sent");
    let behind = line
        .execute_with(&Execute::new("print('never')"))
        .await
        .expect("a reply");
    assert_eq!(behind.reply["status"], "aborted");

    put(&cluster, "a.ipynb", "python", &["exit()", "print('never')"]);
    ended(&run(&cluster, "a.ipynb").await, 1, "error NB0175: cell 1 of 2");
}

#[tokio::test]
async fn heavy_a_long_cell_is_saved_and_variables_outlive_the_process() {
    let cluster = Cluster::start().await;
    let long = "import os, time\nprint('epoch 1', flush=True)\nwhile not os.path.exists('go'):\n    time.sleep(0.05)";
    let show = "print(os.environ['REGION'], 'again')";
    put(&cluster, "a.ipynb", "python", &[long, "os._exit(1)", show]);
    let words = "a.ipynb --autosave-cell-every 1 --allow-errors --log-output";
    let (ran, ()) = tokio::join!(run(&cluster, words), async {
        let cell = eventually("the running cell is saved", LONG, async || {
            Some(read(&cluster, "a.out.ipynb")?["cells"][0].take()).filter(|cell| cell["outputs"] != json!([]))
        })
        .await;
        assert_eq!(cell["metadata"]["papermill"]["status"], "running");
        fs::write(cluster.path("go"), "").expect("a file");
    });
    ended(&ran, 0, "north again\n");
}

/// Runs a file of `integration/suites` with pytest, in the directory of a cluster.
async fn suite(name: &str) {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    let python = root.join("../target/python-suites/bin/python");
    if !python.exists() {
        println!("skipped: it needs the environment that `.ci/python --for-scenarios` makes");
        return;
    }
    let mut cluster = Cluster::shaped(Shape {
        extra: "[gateway]\nterminals = true\n".to_owned(),
        ..Shape::default()
    })
    .await;
    let mut command = tokio::process::Command::new(&python);
    command.args([
        "-m",
        "pytest",
        "-q",
        "-rs",
        "--tb=short",
        "-p",
        "no:cacheprovider",
        "--noconftest",
    ]);
    command
        .arg(root.join("suites").join(name))
        .current_dir(cluster.path(""));
    command.env("NBOS", program()).env("NBOS_STATE", cluster.state_dir());
    command
        .env("NBOS_URL", cluster.node("h1").gateway())
        .env("NBOS_TOKEN", cluster.connection().token);
    command
        .env("JUPYTER_PATH", cluster.path("jupyter"))
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let status = within(name, SUITE_WITHIN, command.status()).await;
    assert!(status.expect("Python starts").success());
    cluster.stop().await;
}

#[tokio::test]
async fn heavy_the_same_command_gives_the_same_notebook_as_in_papermill() {
    suite("test_papermill.py").await;
}

#[tokio::test]
async fn heavy_a_terminal_has_the_python_of_its_folder() {
    suite("test_terminal.py").await;
}
