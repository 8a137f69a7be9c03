//! Scripts that were written for a release still get its exit codes, JSON keys and metric names.
//!
//! A line of `released/*/answers.txt` is `QUESTION => STATUS NAME…`. The question is a command or a `GET`, and the status is its exit code or
//! HTTP status. The names are the paths of the JSON keys, or the metrics with their labels. The questions are asked in the order of the
//! newest list, and `KERNEL` stands for a kernel's id.
//!
//! The lists of 0b50b90 and 74f5774 have those names of the list of 867f14a that their sources have too.
//! For a new release, copy the newest list, add questions, and run this test with `NBOS_WRITE_ANSWERS=1`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use nbos_integration::{Cluster, Kernel, LONG, Shape, holds};
use serde_json::{Value, json};

use crate::operations::health::get;
use crate::releases::interfaces::{VERSIONS, lines, released};

#[tokio::test]
async fn every_release_gets_its_exit_codes_json_keys_and_metric_names() {
    let cluster = Cluster::shaped(Shape {
        nodes: 4,
        ..Shape::default()
    })
    .await;
    let kernel = furnish(&cluster).await;
    let (mut answers, mut broken) = (BTreeMap::new(), Vec::new());
    for version in VERSIONS.into_iter().rev() {
        let mut written = String::new();
        for line in lines(&[version], "answers.txt") {
            let (question, expected) = line.split_once(" => ").unwrap_or((&line, "none"));
            if !answers.contains_key(question) {
                let answer = ask(&cluster, &question.replace("KERNEL", &kernel.id)).await;
                answers.insert(question.to_owned(), answer);
            }
            let answer: &String = &answers[question];
            let lacking: Vec<_> = expected
                .split(' ')
                .filter(|word| !answer.split(' ').any(|it| it == *word))
                .collect();
            if !lacking.is_empty() {
                broken.push(format!("{version}: `{question}` lacks {lacking:?}: {answer}"));
            }
            written += &format!("{question} => {answer}\n");
        }
        if std::env::var_os("NBOS_WRITE_ANSWERS").is_some() {
            return fs::write(released(version, "answers.txt"), written).expect("the list is written");
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

/// Makes the files that the questions name, and a session with a lease behind it and a pinned variable.
async fn furnish(cluster: &Cluster) -> Kernel {
    for (name, code) in [("good.ipynb", "1"), ("bad.ipynb", "1/0")] {
        let cell = json!({"cell_type": "code", "metadata": {}, "source": code, "outputs": [], "execution_count": null});
        let notebook = json!({"cells": [cell], "metadata": {}, "nbformat": 4, "nbformat_minor": 4});
        fs::write(cluster.path(name), notebook.to_string()).expect("a notebook");
    }
    fs::write(
        cluster.path("one.csv"),
        "job_id,num_gpu,submit_time,iterations,model_name,duration,interval\n0,1,0,0,a,1,0\n",
    )
    .expect("a trace of one task");
    cluster.whole().await;
    let client = cluster.client();
    let session = client
        .post("/api/sessions", &json!({"path": "good.ipynb"}), LONG)
        .await
        .expect("a session");
    let kernel = Kernel::new(client, session["kernel"]["id"].as_str().expect("an id").to_owned());
    let mut cells = kernel.visit().await;
    for code in ["%%gpu 1\nx = 1", "import socket; pinned = socket.socket()", "x = 2"] {
        cells.ok(code).await;
    }
    kernel.settled().await;
    holds("the lease is in the accounts", LONG, async || {
        let records = cluster.client().usage_records(&Default::default()).await;
        records.is_ok_and(|records| !records.is_empty())
    })
    .await;
    kernel
}

async fn ask(cluster: &Cluster, question: &str) -> String {
    let (status, text) = match question.split(' ').collect::<Vec<_>>()[..] {
        ["GET", node, path] => {
            let answer = get(&cluster.node(node).gateway_address(), path, &cluster.connection().token).await;
            let (head, body) = answer.split_once("\r\n\r\n").expect("an HTTP answer");
            (head.split(' ').nth(1).expect("a status").to_owned(), body.to_owned())
        }
        ["nbos", ref words @ ..] => {
            let ended = match words[0] {
                "check" | "completions" | "explain" | "sim" | "trace" | "--version" => cluster.nbos_alone(words).await,
                _ => cluster.nbos(words).await,
            };
            eprint!("{question}\n{}", ended.stderr);
            let mut code = ended.code.expect("an exit code");
            if words[0] == "status" && warns_only_of_disk(&ended.stdout) {
                assert_eq!(code, 3, "{}", ended.stdout);
                code = 0;
            }
            (code.to_string(), ended.stdout)
        }
        _ => panic!("`{question}` is no question"),
    };
    let names = match serde_json::from_str(&text) {
        Ok(value) => keys("", &value),
        Err(_) if question.contains("/metrics") => text.lines().flat_map(metric).collect(),
        Err(_) => BTreeSet::new(),
    };
    names.iter().fold(status, |all, name| all + " " + name)
}

/// The nodes share the disk of the machine that runs the test. Where that is nearly full, the right answer is a warning with its own exit
/// code. Any other problem fails the test by its name.
fn warns_only_of_disk(status: &str) -> bool {
    let summary: Value = serde_json::from_str(status).expect("a status in JSON");
    let problems = summary["problems"].as_array().expect("a list of problems");
    assert!(problems.iter().all(|it| it["kind"] == "disk_full"), "{status}");
    !problems.is_empty()
}

/// The paths of all keys, such as `[].gpus[].index`.
fn keys(path: &str, value: &Value) -> BTreeSet<String> {
    match value {
        // These keys are data, and the tree repeats itself.
        _ if [".versions", ".digests", ".children[].children"]
            .iter()
            .any(|end| path.ends_with(end)) =>
        {
            BTreeSet::new()
        }
        Value::Array(items) => items.iter().flat_map(|item| keys(&format!("{path}[]"), item)).collect(),
        Value::Object(entries) => {
            let paths = entries.iter().map(|(key, value)| (format!("{path}.{key}"), value));
            paths
                .flat_map(|(path, value)| keys(&path, value).into_iter().chain([path]))
                .collect()
        }
        _ => BTreeSet::new(),
    }
}

/// `name:type` for the head of a metric, and `name` and each `name{label}` for a sample.
fn metric(line: &str) -> Vec<String> {
    if let Some(comment) = line.strip_prefix("# ") {
        return Vec::from_iter(comment.strip_prefix("TYPE ").map(|head| head.replace(' ', ":")));
    }
    let mut parts = line.split(['{', ',', ' ']);
    let name = parts.next().unwrap_or_default();
    let labels = parts.filter_map(|part| Some(format!("{name}{{{}}}", part.split_once('=')?.0)));
    labels.chain([name.to_owned()]).collect()
}
