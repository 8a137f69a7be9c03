//! A real GPU has one node that lends it, and few idle contexts.

use std::fs;

use nbos::client::Framing;
use nbos_integration::{Cells, Cluster, Drivers, Hosts, Isolation, LONG, Shape, holds, this_test};
use serde_json::json;

use crate::corpus::moves::python;
use crate::gpus::choice::WORK;

async fn worker(cluster: &Cluster) -> Cells {
    let mut cells = cluster.kernel().await.open(Framing::V1).await;
    cells.ok(&format!("{WORK}\nwork(); rounds = 1")).await;
    cells
}

#[tokio::test]
async fn a_second_node_for_a_gpu_is_refused() {
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    let three = Cluster::prepared(&Shape::default());
    let file = three.path("cluster.toml");
    let real = fs::read_to_string(&file)
        .expect("cluster.toml")
        .replace("simulated = 4", "nvml = true");
    fs::write(file, real).expect("cluster.toml is written");
    let refused = three.nbos(&["up"]).await;
    assert!(
        refused.stderr.contains("error NB0718: nodes h1 and h2"),
        "{}",
        refused.stderr
    );

    let first = drivers.hosts(&[&[0]], None).await;
    let refused = drivers.cluster("").nbos(&["node", "h1"]).await;
    assert_eq!(refused.code, Some(1), "a node of another cluster: {}", refused.stderr);
    assert!(
        refused.stderr.contains("NB0718") && refused.stderr.contains(&drivers.uuid(0)),
        "{}",
        refused.stderr
    );
    let node = first.node("h1");
    node.restarted(node.kill_9()).await;
    first.whole().await;
    worker(&first).await;
}

#[tokio::test]
async fn heavy_nodes_in_separate_containers_find_out_that_they_share_a_gpu() {
    let Some(_drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let mut hosts = Hosts::start("").await;
    let file = hosts.path("cluster.toml");
    let real = fs::read_to_string(&file)
        .expect("cluster.toml")
        .replace("simulated = 4", "nvml = true");
    fs::write(file, real).expect("cluster.toml is written");
    hosts.kill_9("h1");
    hosts.boot("h1");
    hosts.whole().await;
    hosts.kill_9("h2");
    hosts.boot("h2");
    holds("h2 is refused", LONG, async || {
        hosts.log("h2").contains("error NB0718: host h1 lends")
    })
    .await;
}

#[tokio::test]
async fn without_a_configuration_the_gpus_of_the_machine_are_found() {
    let Some(python) = python() else {
        return println!("skipped: it needs the environment that .ci/python makes");
    };
    let Some(drivers) = Drivers::with_gpus(2, &this_test()) else {
        return;
    };
    let folder = Cluster::prepared(&Shape::default());
    fs::remove_file(folder.path("cluster.toml")).expect("it was there");
    let code = format!("{WORK}\nwork(); print(__import__('os').environ['CUDA_VISIBLE_DEVICES'])");
    let cell = json!({"cell_type": "code", "metadata": {}, "source": code, "outputs": [], "execution_count": null});
    let notebook = json!({"nbformat": 4, "nbformat_minor": 4, "metadata": {}, "cells": [cell]});
    fs::write(folder.path("a.ipynb"), notebook.to_string()).expect("a notebook");
    for _ in 0..2 {
        let ran = folder
            .nbos(&[
                "run",
                "a.ipynb",
                "--log-output",
                "--python",
                &python.display().to_string(),
            ])
            .await;
        assert_eq!(ran.code, Some(0), "{}", ran.stderr);
        assert!(
            ran.stderr.contains("Found 2 × NVIDIA H100") && ran.stderr.contains(&drivers.uuid(0)),
            "{}",
            ran.stderr
        );
    }
    assert!(
        !folder.state_dir().join("nodes/h2").exists(),
        "one node suits one machine"
    );
}

#[tokio::test]
async fn heavy_idle_contexts_take_a_tenth_of_a_gpu_and_the_oldest_go() {
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    drivers.model(0, "Tesla T4", 15_360);
    let cluster = drivers.hosts(&[&[0]], None).await;
    let (mut sessions, mut processes) = (Vec::new(), Vec::new());
    for number in 0..8 {
        let mut cells = worker(&cluster).await;
        if number == 0 {
            cells.ok("import socket; pinned = socket.socket()").await;
        }
        processes.push(cells.value("started").await.as_u64().expect("a pid") as u32);
        sessions.push(cells);
    }
    holds("three contexts of 500 MiB are left", LONG, async || {
        drivers.used_by().len() <= 3
    })
    .await;
    let mut left = drivers.used_by();
    left.sort_by_key(|pid| processes.iter().position(|it| it == pid));
    assert_eq!(
        left,
        [processes[0], processes[6], processes[7]],
        "nothing is lost for it"
    );
    assert_eq!(sessions[1].ok("work(); print(rounds)").await, "1\n");
}

#[tokio::test]
async fn heavy_a_gpu_in_exclusive_mode_has_one_context_at_a_time() {
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    drivers.make_exclusive(0);
    let cluster = drivers.hosts(&[&[0]], None).await;
    let mut sessions = [worker(&cluster).await, worker(&cluster).await];
    for cells in &mut sessions {
        assert_eq!(cells.ok("work(); rounds += 1; print(rounds)").await, "2\n");
        assert_eq!(drivers.used_by().len(), 1);
    }
}
