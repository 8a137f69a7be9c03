//! `nbos run` as papermill's and nbconvert's users expect it.

use std::fs;
use std::time::Duration;

use nbos::client::{Execute, Framing};
use nbos::notebook::Notebook;
use nbos_integration::{Cluster, Ended, LONG, SHORT, Shape, eventually, holds, stays_pending};
use serde_json::{Value, json};

fn cell(source: &str, tags: &[&str]) -> Value {
    json!({"cell_type": "code", "metadata": {"tags": tags}, "source": source, "outputs": [], "execution_count": null})
}

/// Of nbformat 4.4, whose cells have no ids.
fn put(cluster: &Cluster, name: &str, cells: &[Value]) {
    let notebook = json!({"cells": cells, "metadata": {}, "nbformat": 4, "nbformat_minor": 4});
    fs::write(cluster.path(name), notebook.to_string()).expect("a notebook");
}

/// A notebook that was written in nbformat's own form: written once more it stays the same.
fn written(cluster: &Cluster, name: &str) -> Value {
    let path = cluster.path(name);
    let text = fs::read(&path).expect("the output is written");
    let again = cluster.path("again.ipynb");
    let notebook = Notebook::read(&path).expect("a notebook");
    notebook.write(&again).expect("a copy");
    assert_eq!(
        text,
        fs::read(again).expect("the copy"),
        "{name} changes when it is saved"
    );
    serde_json::from_slice(&text).expect("JSON")
}

#[track_caller]
fn ended(ran: &Ended, code: i32, parts: &[&str]) {
    assert_eq!(ran.code, Some(code), "{}", ran.stderr);
    for part in parts {
        assert!(ran.stderr.contains(part), "`{part}` is missing in {}", ran.stderr);
    }
}

#[tokio::test]
async fn parameters_are_set_and_the_result_is_as_jupyter_saves_it() {
    let cluster = Cluster::start().await;
    fs::create_dir(cluster.path("reports")).expect("a directory");
    fs::write(cluster.path("reports/data.csv"), "6,7").expect("a file");
    let cells = [
        cell("x = 1\nname = 'a'\nrates = []", &["parameters"]),
        cell("print(x, name, rates)\nprint(open('data.csv').read())", &[]),
    ];
    put(&cluster, "reports/a.ipynb", &cells);
    fs::write(cluster.path("p.yaml"), "x: 5\nname: '1.10'\nrates: [1e-3, yes]\n").expect("a file");
    let ran = cluster
        .nbos(&[
            "run",
            "reports/a.ipynb",
            "-o",
            "b.ipynb",
            "--parameters",
            "p.yaml",
            "-p",
            "x",
            "-7",
        ])
        .await;
    ended(&ran, 0, &["wrote b.ipynb (3 cells"]);

    let b = written(&cluster, "b.ipynb");
    let source = [
        "# Parameters\n",
        "x = -7\n",
        "name = \"1.10\"\n",
        "rates = [0.001, True]\n",
    ];
    assert_eq!(b["cells"][1]["source"], json!(source));
    assert_eq!(b["cells"][1]["metadata"]["tags"], json!(["injected-parameters"]));
    assert_eq!(
        b["cells"][2]["outputs"][0]["text"],
        json!(["-7 1.10 [0.001, True]\n", "6,7\n"])
    );
    assert_eq!(b["metadata"]["kernelspec"]["name"], "python3");
    assert_eq!(b["metadata"]["language_info"]["name"], "python");
    assert_eq!(b["nbformat_minor"], 4);

    // The result is a notebook like any other: its parameters are replaced, not set twice.
    ended(
        &cluster.nbos(&["run", "b.ipynb", "-p", "x", "8"]).await,
        1,
        &["data.csv"],
    );
    let again = written(&cluster, "b.out.ipynb");
    // Two cells more lead to the error: one at the top, and one before it.
    assert_eq!(again["cells"].as_array().map(Vec::len), Some(5));
    assert_eq!(again["cells"][2]["source"], json!(["# Parameters\n", "x = 8\n"]));

    for words in [["-p", "1st", "2"].as_slice(), &["--parameters", "reports/data.csv"]] {
        let refused = cluster
            .nbos(&[&["run", "reports/a.ipynb", "-o", "c.ipynb"], words].concat())
            .await;
        ended(&refused, 1, &["error NB0143"]);
        assert!(!cluster.path("c.ipynb").exists(), "it has run");
    }
}

#[tokio::test]
async fn heavy_a_cell_has_its_time_and_what_it_showed_is_kept() {
    let cluster = Cluster::start().await;
    let slow = "print('partly', flush=True)\nimport time\ntime.sleep(100)";
    put(
        &cluster,
        "slow.ipynb",
        &[cell("1", &[]), cell(slow, &[]), cell("print('never')", &[])],
    );
    let late = cluster.nbos(&["run", "slow.ipynb", "--execution-timeout", "2"]).await;
    ended(&late, 1, &["KeyboardInterrupt", "cell 2 of 3 ran longer than 2 s"]);
    let shown = written(&cluster, "slow.out.ipynb");
    assert_eq!(shown["cells"][1]["outputs"][0]["text"], json!(["partly\n"]));
    assert_eq!(shown["cells"][1]["outputs"][1]["ename"], "KeyboardInterrupt");
    assert_eq!(shown["cells"][2]["outputs"], json!([]));

    // Some code does not let itself be interrupted.
    let stuck = "print('partly', flush=True)\nimport time\nwhile True:\n    try:\n        time.sleep(100)\n    except KeyboardInterrupt:\n        pass";
    put(
        &cluster,
        "stuck.ipynb",
        &[cell(stuck, &["raises-exception"]), cell("print('never')", &[])],
    );
    let late = cluster
        .nbos(&["run", "stuck.ipynb", "--execution-timeout", "1", "--allow-errors"])
        .await;
    ended(&late, 1, &["cell 1 of 2 ran longer than 1 s"]);
    let shown = written(&cluster, "stuck.out.ipynb");
    assert_eq!(shown["cells"][0]["outputs"][0]["text"], json!(["partly\n"]));
    assert_eq!(shown["metadata"]["language_info"]["name"], "python");
}

#[tokio::test]
async fn heavy_errors_may_be_allowed_and_old_notebooks_run() {
    let cluster = Cluster::start().await;
    let input = |source: &str| json!({"cell_type": "code", "language": "python", "metadata": {}, "input": [source], "outputs": [], "collapsed": false});
    let old = json!({"metadata": {"name": "old"}, "nbformat": 3, "nbformat_minor": 0, "worksheets": [{"metadata": {}, "cells": [
        {"cell_type": "heading", "level": 2, "metadata": {}, "source": ["Old"]},
        input("1/0"),
        input("print('after')"),
    ]}]});
    fs::write(cluster.path("old.ipynb"), old.to_string()).expect("a notebook");
    ended(&cluster.nbos(&["run", "old.ipynb"]).await, 1, &["ZeroDivisionError"]);
    let ran = cluster.nbos(&["run", "old.ipynb", "--allow-errors"]).await;
    ended(&ran, 0, &["1 of 2 cells failed"]);
    let new = written(&cluster, "old.out.ipynb");
    assert_eq!(new["nbformat"], 4);
    assert_eq!(new["cells"][0]["source"], json!(["## Old"]));
    assert_eq!(new["cells"][1]["outputs"][0]["ename"], "ZeroDivisionError");
    assert_eq!(new["cells"][2]["outputs"][0]["text"], json!(["after\n"]));
}

#[tokio::test]
async fn heavy_the_time_of_a_cell_begins_when_it_has_its_gpu() {
    let cluster = Cluster::shaped(Shape {
        gpus: 1,
        ..Shape::default()
    })
    .await;
    let flag = cluster.path("flag");
    let wait = format!("import os, time\nwhile not os.path.exists({flag:?}):\n    time.sleep(0.01)");
    for _ in 0..3 {
        let mut cells = cluster.kernel().await.open(Framing::V1).await;
        let mut holding = Execute::new(wait.as_str());
        holding.metadata = json!({"nbos": {"gpus": 1}});
        tokio::spawn(async move { cells.run(&holding).await });
    }
    eventually("all GPUs are lent", LONG, async || {
        let hosts = cluster.client().hosts(SHORT).await.ok()?;
        let mut gpus = hosts.iter().flat_map(|host| &host.gpus);
        gpus.all(|gpu| gpu.lease.is_some()).then_some(())
    })
    .await;
    // Code that provably uses no GPU would run at once.
    put(&cluster, "quick.ipynb", &[cell("%%gpu 1\nprint('done')", &[])]);
    let words = ["run", "quick.ipynb", "--gpus", "1", "--execution-timeout", "2"];
    let mut run = Box::pin(cluster.nbos(&words));
    let is_queued = async || {
        let kernels = cluster.client().cluster_kernels().await.unwrap_or_default();
        kernels.iter().any(|kernel| kernel.resources.awaited.is_some())
    };
    tokio::select! {
        ran = &mut run => panic!("it has ended without a GPU: {ran:?}"),
        () = holds("the cell waits for a GPU", LONG, is_queued) => {}
    }
    stays_pending("the cell waits beyond its time", Duration::from_secs(5), &mut run).await;
    fs::write(&flag, "").expect("a file");
    ended(&run.await, 0, &["wrote quick.out.ipynb"]);
}

#[tokio::test]
async fn heavy_a_cell_keeps_its_outputs_when_its_gateway_dies() {
    let mut cluster = Cluster::prepared(&Shape {
        nodes: 4,
        ..Shape::default()
    });
    // The first node serves clients and runs no kernels.
    let file = cluster.path("cluster.toml");
    let nodes = fs::read_to_string(&file).expect("cluster.toml");
    let nodes = nodes
        .replacen("\"control\", \"host\"", "\"control\"", 1)
        .replacen("gpus = { simulated = 4 }\n", "", 1);
    fs::write(&file, nodes).expect("cluster.toml");
    cluster.up().await;

    let slow = "import os, time\nprint('before', flush=True)\nwhile not os.path.exists('killed'):\n    time.sleep(0.01)\nprint('after')";
    put(&cluster, "a.ipynb", &[cell(slow, &[]), cell("print('next')", &[])]);
    let connections = async || {
        let mut sum = 0;
        for node in cluster.nodes() {
            let status = cluster.client_of(node.name()).get("/api/status", SHORT).await;
            sum += status.map_or(0, |status| status["connections"].as_u64().expect("a number"));
        }
        sum
    };
    let words = ["run", "a.ipynb", "--autosave-cell-every", "1"];
    let (ran, ()) = tokio::join!(cluster.nbos(&words), async {
        holds("the client has the first output", LONG, async || {
            fs::read_to_string(cluster.path("a.out.ipynb")).is_ok_and(|saved| saved.contains("\"stdout\""))
        })
        .await;
        let before = connections().await;
        cluster.node("h1").kill_9();
        holds("the client is connected again", LONG, async || {
            connections().await == before
        })
        .await;
        fs::write(cluster.path("killed"), "").expect("a file");
    });
    ended(&ran, 0, &["wrote a.out.ipynb"]);
    let shown = written(&cluster, "a.out.ipynb");
    assert_eq!(shown["cells"][0]["outputs"][0]["text"], json!(["before\n", "after\n"]));
    assert_eq!(shown["cells"][1]["outputs"][0]["text"], json!(["next\n"]));
    assert_eq!(shown["metadata"]["language_info"]["name"], "python");
}

#[tokio::test]
async fn heavy_papermills_other_options_mean_what_they_mean_there() {
    let cluster = Cluster::start().await;
    fs::create_dir(cluster.path("elsewhere")).expect("a directory");
    fs::write(cluster.path("elsewhere/data.csv"), "6,7").expect("a file");
    let cells = [
        cell("a = b = c = d = None", &["parameters"]),
        cell(
            "print([a, b, c, d], open('data.csv').read())\nimport sys; print('aside', file=sys.stderr)\n5",
            &[],
        ),
    ];
    put(&cluster, "a.ipynb", &cells);
    let words = "run a.ipynb b.ipynb -r a 1e3 -y {b:\u{a0}[1]} -b YzogMg== -p d 4 --cwd elsewhere --report-mode --log-output \
                 --no-progress-bar --stdout-file out.txt --stderr-file err.txt --start-timeout 120";
    let words: Vec<String> = words.split(' ').map(|word| word.replace('\u{a0}', " ")).collect();
    let words: Vec<&str> = words
        .iter()
        .map(String::as_str)
        .filter(|word| !word.is_empty())
        .collect();
    let ran = cluster.nbos(&words).await;
    ended(
        &ran,
        0,
        &["['1e3', [1], 2, 4] 6,7\n", "aside\n", "5\n", "wrote b.ipynb"],
    );
    assert!(!ran.stderr.contains("took"), "progress: {}", ran.stderr);
    let b = written(&cluster, "b.ipynb");
    assert_eq!(b["cells"][2]["metadata"]["jupyter"]["source_hidden"], true);
    let copy = |name: &str| fs::read_to_string(cluster.path(name)).expect("a copy of the outputs");
    assert_eq!(copy("out.txt"), "['1e3', [1], 2, 4] 6,7\n");
    assert_eq!(copy("err.txt"), "aside\n");

    ended(
        &cluster
            .nbos(&["run", "a.ipynb", "--prepare-only", "--inplace", "-p", "a", "3"])
            .await,
        0,
        &[],
    );
    let prepared = written(&cluster, "a.ipynb");
    assert_eq!(prepared["cells"][1]["source"], json!(["# Parameters\n", "a = 3\n"]));
    assert_eq!(prepared["cells"][2]["outputs"], json!([]));
    for (words, part) in [
        (["--cwd", "nowhere"], "error NB0148: --cwd nowhere"),
        (["--stdout-file", "elsewhere"], "error NB0148: --stdout-file elsewhere"),
        (["-b", "?"], "error NB0143"),
        (["--engine", "x"], "--engine"),
    ] {
        let refused = cluster.nbos(&[&["run", "a.ipynb"], words.as_slice()].concat()).await;
        assert!(
            refused.code != Some(0) && refused.stderr.contains(part),
            "{}",
            refused.stderr
        );
    }
}

#[tokio::test]
async fn heavy_a_notebook_gets_the_packages_that_it_names() {
    let cluster = Cluster::start().await;
    let block = "# /// script\n# requires-python = \">=3.10\"\n# dependencies = [\"colorama==0.4.6\"]\n# ///\n";
    put(
        &cluster,
        "a.ipynb",
        &[
            cell(&format!("{block}import colorama"), &[]),
            cell("colorama.__version__", &[]),
        ],
    );
    ended(
        &cluster.nbos(&["run", "a.ipynb", "--log-output"]).await,
        0,
        &["installing colorama==0.4.6", "'0.4.6'"],
    );
    put(
        &cluster,
        "b.ipynb",
        &[cell("# /// script\n# requires-python = '<3.10'\n# ///", &[])],
    );
    ended(
        &cluster.nbos(&["run", "b.ipynb"]).await,
        1,
        &["NB0932", "No environment of this cluster"],
    );
}
