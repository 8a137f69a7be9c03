//! Joins with any roles, checks of files, and the options with which scripts of an earlier release get what they had.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use nbos::client::{Client, Host, StartOptions};
use nbos::config::{Ports, Source, load};
use nbos::node::NodePaths;
use nbos::python::PythonEnv;
use nbos::secrets::Secrets;
use nbos::state_dir::StateDir;
use nbos::stop::Stop;
use nbos_integration::{Cluster, Ended, Fleet, Kernel, LONG, SHORT, Shape, eventually, holds, is_alive};
use serde_json::{Value, json};

use crate::faults::silence::{Counting, on_h1};
use crate::operations::health::get;

#[track_caller]
fn said(ended: &Ended, code: i32, words: &str) {
    let text = format!("{}{}", ended.stdout, ended.stderr);
    assert!(ended.code == Some(code) && text.contains(words), "`{words}`: {ended:?}");
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn one_node(extra: &str) -> Shape {
    Shape {
        nodes: 1,
        extra: format!("cluster.replicas = 1\n{extra}"),
        ..Shape::default()
    }
}

#[tokio::test]
async fn a_machine_that_joins_as_a_host_runs_cells_and_makes_up_no_token() {
    let mut fleet = Fleet::found(&["h3"], "cluster.replicas = 1").await;
    let kernel = fleet.kernel().await;
    kernel.visit().await.ok("x = 7").await;
    fleet.join("h1", "host").await;
    said(&fleet.nbos(&words("drain h3")).await, 0, "is empty");
    assert_eq!(kernel.visit().await.value("x").await, json!(7));
    assert_eq!(kernel.executor().await, "h1");

    let (anywhere, state) = (
        Cluster::prepared(&Shape::default()),
        fleet.state_dir("h1").display().to_string(),
    );
    said(
        &anywhere.nbos_alone(&["status", "--state-dir", &state]).await,
        1,
        "name one with --url",
    );
    // This join asks h1, which has no token to give to a gateway.
    let token = fleet.join_token(&[]).await;
    fleet.begin_join("h2", "gateway", &token);
    fleet.ends_with("h2", "join at a node with the role `gateway`").await;
}

#[tokio::test]
async fn heavy_machines_with_any_roles_join_crash_and_replace_the_first() {
    let mut fleet = Fleet::found(&["h1"], "cluster.replicas = 1").await;
    let kernel = fleet.kernel().await;
    kernel.visit().await.ok("x = 7").await;
    for (name, roles) in [
        ("h2", "control"),
        ("h3", "control,host"),
        ("h4", "gateway"),
        ("h5", "control,gateway"),
        ("h6", "host"),
    ] {
        fleet.join(name, roles).await;
        let starts = |fleet: &Fleet| fleet.log(name).matches("node started").count();
        holds("the node has started", LONG, async || starts(&fleet) == 1).await;
        fleet.kill_9(name);
        fleet.boot(name);
        holds("the node has started again", LONG, async || starts(&fleet) == 2).await;
        fleet.is_up(name).await;
    }
    fleet.remove("h1").await;
    fleet.voters_are(&["h2", "h3", "h5"]).await;
    assert_eq!(kernel.visit().await.value("x").await, json!(7));
}

#[tokio::test]
async fn check_takes_every_file_that_up_takes() {
    let place = Cluster::prepared(&Shape::default());
    let file = fs::read_to_string(place.path("cluster.toml")).expect("cluster.toml");
    let none = file.replace("mesh =", "# ");
    for (text, options, code, expected) in [
        (
            nbos::config::ONE_MACHINE.replace("mesh =", "# "),
            "",
            0,
            "only for `nbos up`",
        ),
        (file.replacen("mesh =", "# ", 1), "", 0, "only for `nbos up`"),
        (none.clone(), " --against new.toml", 0, "no change needs a restart"),
        (none.clone(), " --node", 1, "error NB0103"),
        (none.replace("h2", "h1"), "", 1, "2 nodes are called `h1`"),
    ] {
        fs::write(place.path("new.toml"), text).expect("a file");
        said(
            &place.nbos_alone(&words(&format!("check new.toml{options}"))).await,
            code,
            expected,
        );
    }
    assert_eq!(place.nbos_alone(&["check"]).await.stdout, "cluster.toml is valid\n");
}

#[tokio::test]
async fn heavy_a_strict_drain_waits_for_the_cell_and_fails_while_a_standby_stays() {
    let mut fleet = Fleet::found(&["h1", "h2", "h3"], "cells.drain_grace = 0").await;
    let kernel = on_h1(fleet.kernel().await).await;
    let runs_on = async |cell: &Counting| {
        let steps = cell.trace.steps();
        holds("the cell runs on", SHORT, async || cell.trace.steps() > steps + 200).await;
    };
    let strict = words("drain h1 --no-interrupt --require-empty");
    let cell = Counting::start(&kernel, fleet.client_of("h2"), "", fleet.path("a")).await;
    let command = tokio::spawn(fleet.nbos(&strict));
    runs_on(&cell).await;
    assert_eq!(cell.goes_on().await, "");
    said(&command.await.expect("the command ends"), 1, "keeps its standbys");
    said(&fleet.nbos(&words("drain h1")).await, 0, "keeps its standbys");

    // The wish outlives its command, until a plain drain replaces it.
    said(&fleet.nbos(&words("drain h1 --undo")).await, 0, "takes replicas");
    kernel.handover(Some("h2")).await;
    let cell = Counting::start(&kernel, fleet.client_of("h2"), "", fleet.path("b")).await;
    let (client, wish) = (fleet.client(), json!({"no_interrupt": true}));
    client
        .post("/api/cluster/hosts/h2/drain", &wish, LONG)
        .await
        .expect("a drain");
    runs_on(&cell).await;
    said(&fleet.nbos(&words("drain h2")).await, 0, "keeps its standbys");
    assert_eq!(
        cell.outcome().await.0.error().expect("an error").ename,
        "KeyboardInterrupt"
    );
    said(&fleet.nbos(&words("drain h2 --undo")).await, 0, "takes replicas");

    fleet.join("h4", "host").await;
    kernel.handover(Some("h1")).await;
    let cell = Counting::start(&kernel, fleet.client_of("h2"), "", fleet.path("c")).await;
    let command = tokio::spawn(fleet.nbos(&strict));
    runs_on(&cell).await;
    assert!(!command.is_finished());
    cell.goes_on().await;
    said(&command.await.expect("the command ends"), 0, "is empty");
}

#[tokio::test]
async fn admins_get_the_basic_metrics_everywhere_and_sums_stay_right() {
    let cluster = Cluster::start().await;
    let reader = cluster.nbos(&words("token add prometheus --role metrics")).await.stdout;
    let admin = cluster.connection().token;
    for (token, path, times) in [
        (admin.as_str(), "/metrics", 3),
        (&admin, "/metrics?cluster=false", 1),
        (reader.trim(), "/metrics", 1),
        (reader.trim(), "/metrics?cluster=true", 3),
    ] {
        holds(
            &format!("{times} gateways count the hosts at {path}"),
            SHORT,
            async || {
                let mut all = String::new();
                for node in cluster.nodes() {
                    all += &get(&node.gateway_address(), path, token).await;
                }
                all.matches("HTTP/1.1 200").count() == 3 && all.matches("\nnbos_hosts 3\n").count() == times
            },
        )
        .await;
    }
}

fn write_notebook(place: &Cluster, code: &str) {
    let cell = json!({"cell_type": "code", "metadata": {}, "source": code, "outputs": [], "execution_count": null});
    let notebook = json!({"cells": [cell], "metadata": {}, "nbformat": 4, "nbformat_minor": 4});
    fs::write(place.path("a.ipynb"), notebook.to_string()).expect("a notebook");
}

#[tokio::test]
async fn braces_that_name_no_parameter_stay_in_a_notebooks_name() {
    let place = Cluster::prepared(&Shape::default());
    write_notebook(&place, "1");
    for (options, name, warning) in [
        ("out{x}", "out{x}", "no parameter is given for `{x}`"),
        ("{n}-{m:03d}-{} -p n 7", "7-{m:03d}-{}", "`{m:03d}`"),
        ("}a{n -p n 7", "}a{n", ""),
        ("{{{n}}} -p n 7", "{7}", ""),
        ("{{{n}}} -p n 7 --literal-names", "{{{n}}}", ""),
    ] {
        said(
            &place
                .nbos(&words(&format!("run a.ipynb --prepare-only -o {options}")))
                .await,
            0,
            warning,
        );
        assert!(place.path(name).exists(), "{options}");
    }
}

#[tokio::test]
async fn heavy_options_keep_the_cells_of_a_failed_notebook_and_give_usage_in_hours() {
    let cluster = Cluster::shaped(one_node("")).await;
    write_notebook(&cluster, "%%gpu 1\n1/0");
    for (line, cells) in [("run a.ipynb", 3), ("run a.ipynb --no-error-cells", 1)] {
        said(&cluster.nbos(&words(line)).await, 1, "ZeroDivisionError");
        let result: Value =
            serde_json::from_slice(&fs::read(cluster.path("a.out.ipynb")).expect("a result")).expect("JSON");
        assert_eq!(result["cells"].as_array().map(Vec::len), Some(cells));
    }
    let table = eventually("a lease is in the accounts", SHORT, async || {
        Some(cluster.nbos(&words("usage --hours")).await.stdout).filter(|table| table.contains("admin"))
    })
    .await;
    let table: Vec<_> = table.split_whitespace().collect();
    assert_eq!(table[..6], words("USER LEASES GPU-HOURS WAITED COST admin"));
    assert!(table[7..9].iter().all(|time| time.starts_with("0:00:")), "{table:?}");
    said(&cluster.nbos(&["usage"]).await, 0, "IN USE");
}

#[tokio::test]
async fn heavy_an_embedder_that_passes_only_the_configuration_gets_all_keys_of_its_file() {
    let place = Cluster::prepared(&one_node("history.points = 0\nkernel.gpus = 2"));
    let loaded = load(
        &Source::File(place.path("cluster.toml")),
        &Default::default(),
        Ports::AsWritten,
    );
    let mut config = loaded.expect("a configuration").config;
    config.gateway.lab = false;
    let state = StateDir::open(&place.state_dir()).expect("the state");
    let secrets = Secrets::open(&state, None).expect("secrets");
    let url = format!("http://{}", config.nodes[0].gateway.expect("a gateway"));
    let client = Client::at(&url, secrets.token.expose()).expect("a client");
    let has_the_keys = async || {
        eventually("the host is up", LONG, async || {
            client.hosts(SHORT).await.ok()?.into_iter().find(Host::is_up)
        })
        .await;
        let started = client.start_kernel(&StartOptions::default()).await;
        let kernel = Kernel::new(client.clone(), started.expect("a kernel").id);
        let mut cells = kernel.visit().await;
        cells.ok("x = 1").await;
        cells.ok("x = 2").await;
        cells.fails("%undo").await;
        assert_eq!(json!(kernel.record().await.resources)["gpus"], 2);
    };

    let node = nbos::Node::builder(config.clone())
        .state_dir(place.state_dir())
        .start()
        .await
        .expect("a node");
    has_the_keys().await;
    node.stop().await.expect("the node ends well");

    let python = PythonEnv::prepare(&state, None, &[], &mut |_| {}).expect("a Python");
    let ((stopper, stop), dir) = (Stop::manual(), state.node_dir("h1").expect("a directory"));
    let node = nbos::node::run(Arc::new(config), "h1", NodePaths { dir, python, stop }, secrets);
    let user = async {
        has_the_keys().await;
        stopper.fire();
    };
    tokio::join!(node, user).0.expect("the node ends well");
}

#[tokio::test]
async fn the_guard_of_a_silent_node_stops_or_kills_as_it_was_armed() {
    let place = Cluster::prepared(&Shape::default());
    let guard = nbos_python::Guard::start(Path::new("/proc/self/exe"), &place.path("tmp")).expect("a guard");
    let sleepers = [(); 4].map(|()| {
        let mut sleep = tokio::process::Command::new("sleep");
        sleep
            .arg("600")
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .expect("a process")
    });
    let [killed, stopped, disarmed, last] = sleepers.each_ref().map(|it| it.id().expect("it runs"));
    for pid in [killed, stopped, disarmed] {
        guard.watch(pid).await;
        guard.arm_to_kill(pid).await;
    }
    guard.disarm(disarmed).await;
    guard.disarm(stopped).await;
    guard.arm(stopped).await;
    let is_stopped = |pid| fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|it| it.contains(") T "));
    guard.watch(last).await;
    holds("the guard has read all orders", SHORT, async || {
        guard.let_run(last, Some(std::time::Duration::ZERO));
        is_stopped(last)
    })
    .await;
    // This wait blocks the only thread, so the node is silent.
    let began = std::time::Instant::now();
    while is_alive(killed) || !is_stopped(stopped) {
        assert!(began.elapsed() < SHORT, "the guard does not act");
        #[expect(clippy::disallowed_methods, reason = "the blocked thread is the fault")]
        std::thread::sleep(SHORT / 1_000);
    }
    assert!(is_alive(disarmed) && !is_stopped(disarmed));
}
