//! Session, packages, working directory and outputs follow a notebook or folder, however it was renamed.

use std::fs;
use std::path::{Path, PathBuf};

use nbos::client::{Client, Execute};
use nbos_integration::{Cluster, Hosts, Http, Isolation, Kernel, LONG, Person, Shape, eventually, this_test, within};
use serde_json::{Value, json};

use crate::jupyter::pages::{browse, with_pages};
use crate::kernels::packages::WHEEL;

/// Puts a module among the project's packages, faster than pip.
const INSTALL: &str = "import sysconfig; open(sysconfig.get_path('purelib') + '/mine.py', 'w').close()";

const PLACE: &str = "[__import__('os').getcwd(), __session__, __import__('os').environ['JPY_SESSION_NAME']]";
const HAS_PACKAGE: &str = "bool(__import__('importlib.util').util.find_spec('mine'))";

/// Runs until the file `go` is in its working directory.
const WAITS: &str =
    "import os, time\nprint('begun', flush=True)\nwhile not os.path.exists('go'): time.sleep(0.02)\nprint('ended')";

/// A cluster that serves a directory of its own, with more lines of `cluster.toml` behind those of `[gateway]`.
pub(crate) async fn serving(nodes: usize, extra: &str) -> (Cluster, PathBuf, Http) {
    let mut shape = Shape {
        nodes,
        ..Shape::default()
    };
    let mut cluster = Cluster::prepared(&shape);
    let root = cluster.path("notebooks");
    fs::create_dir(&root).expect("a directory");
    shape.extra = format!("[gateway]\nnotebooks = {root:?}\ntrash = false\n{extra}");
    cluster.configure(&shape);
    cluster.up().await;
    let http = Http::new(cluster.node("h1").gateway_address(), &cluster.connection().token);
    (cluster, root, http)
}

/// The text of a notebook with these cells. Before nbformat 4.5 they have no ids.
pub(crate) fn notebook(minor: u64, sources: &[&str]) -> String {
    let cell = |(index, source): (usize, &&str)| {
        let mut cell =
            json!({"cell_type": "code", "metadata": {}, "source": source, "outputs": [], "execution_count": null});
        if minor >= 5 {
            cell["id"] = json!(format!("c{index}"));
        }
        cell
    };
    let cells: Vec<Value> = sources.iter().enumerate().map(cell).collect();
    json!({"nbformat": 4, "nbformat_minor": minor, "metadata": {}, "cells": cells}).to_string()
}

pub(crate) fn write(file: &Path, text: &str) {
    fs::create_dir_all(file.parent().expect("a folder")).expect("the folder is made");
    fs::write(file, text).expect("the file is written");
}

/// Opens a notebook as JupyterLab does.
pub(crate) async fn open(client: &Client, path: &str) -> Kernel {
    let name = path.rsplit('/').next();
    let session = client
        .post("/api/sessions", &json!({"path": path, "name": name}), LONG)
        .await;
    let id = session.expect("a session")["kernel"]["id"].as_str().map(str::to_owned);
    Kernel::new(client.clone(), id.expect("its kernel"))
}

async fn value(kernel: &Kernel, expression: &str) -> Value {
    kernel.visit().await.value(expression).await
}

fn place(root: &Path, folder: &str, notebook: &str) -> Value {
    json!([root.join(folder), root.join(notebook), root.join(notebook)])
}

/// Starts the notebook's first cell, and closes the page.
async fn start_and_leave(kernel: &Kernel, code: &str) {
    let mut cell = Execute::new(code);
    cell.metadata = json!({"cellId": "c0"});
    let mut page = kernel.visit().await.connection;
    page.send(&cell.request(page.session()))
        .await
        .expect("the gateway reads");
    let begun = async { while page.recv().await.expect("the connection stays").msg_type() != "stream" {} };
    within("the cell begins", LONG, begun).await;
}

async fn gets_outputs(file: &Path) {
    let has_them = async || fs::read_to_string(file).ok()?.contains("\"ended\\n\"").then_some(());
    eventually("the renamed notebook gets its outputs", LONG, has_them).await;
}

#[tokio::test]
async fn everything_follows_a_folder_that_is_renamed_without_a_page() {
    let (cluster, root, _) = serving(3, "").await;
    let client = cluster.client();
    write(&root.join("work/deep/a.ipynb"), &notebook(5, &[WAITS]));
    let kernel = open(&client, "work/deep/a.ipynb").await;
    kernel.visit().await.ok(&format!("{INSTALL}\nkept = 1")).await;
    start_and_leave(&kernel, WAITS).await;

    let moved = cluster.nbos(&["files", "mv", "work", "play"]).await;
    assert_eq!(moved.code, Some(0), "{moved:?}");
    write(&root.join("play/deep/go"), "");
    gets_outputs(&root.join("play/deep/a.ipynb")).await;
    assert_eq!(open(&client, "play/deep/a.ipynb").await.id, kernel.id);
    let there = place(&root, "play/deep", "play/deep/a.ipynb");
    assert_eq!(value(&kernel, PLACE).await, there);
    kernel.handover(None).await;
    assert_eq!(value(&kernel, &format!("[{PLACE}, kept]")).await, json!([there, 1]));
    client.restart(&kernel.id).await.expect("a restart");
    assert_eq!(
        value(&kernel, &format!("[{PLACE}, {HAS_PACKAGE}]")).await,
        json!([there, true])
    );

    // Libraries recognise Jupyter by these.
    let marks = "[__import__('ipykernel').get_connection_file().rsplit('/')[-1], int(__import__('os').environ['JPY_PARENT_PID']) > 0]";
    assert_eq!(
        value(&kernel, marks).await,
        json!([format!("kernel-{}.json", kernel.id), true])
    );

    // The packages belong to the folder, and not to its old name.
    for (path, has) in [("play/deep/b.ipynb", true), ("work/deep/b.ipynb", false)] {
        write(&root.join(path), &notebook(5, &[]));
        assert_eq!(value(&open(&client, path).await, HAS_PACKAGE).await, has, "{path}");
    }
}

#[tokio::test]
async fn heavy_everything_follows_mv_also_while_the_session_sleeps() {
    let (cluster, root, _) = serving(3, "[idle]\nsleep_after = 3\n").await;
    let ada = Person::at(&cluster, "h2", "ada").await;
    let (client, home) = (&ada.client, root.join("users/ada"));
    let moves = format!("{WAITS}\nos.rename('a.ipynb', 'b.ipynb')");
    write(&home.join("work/a.ipynb"), &notebook(5, &[&moves]));
    let kernel = open(client, "work/a.ipynb").await;
    kernel.visit().await.ok(&format!("{INSTALL}\nkept = 1")).await;

    // The folder is renamed in a terminal, and the notebook by its own cell.
    start_and_leave(&kernel, &moves).await;
    fs::rename(home.join("work"), home.join("play")).expect("a rename");
    write(&home.join("play/go"), "");
    gets_outputs(&home.join("play/b.ipynb")).await;
    assert_eq!(open(client, "play/b.ipynb").await.id, kernel.id);
    let sessions = client.get("/api/sessions", LONG).await.expect("sessions");
    assert_eq!(sessions[0]["name"], "b.ipynb");

    // The admin sees the same folder under another path.
    cluster.all_asleep(LONG).await;
    let renamed = cluster.client().rename_file("users/ada/play", "users/ada/rest").await;
    renamed.expect("a rename");
    assert_eq!(open(client, "rest/b.ipynb").await.id, kernel.id);
    let all = format!("[{PLACE}, {HAS_PACKAGE}, kept]");
    assert_eq!(
        value(&kernel, &all).await,
        json!([place(&home, "rest", "rest/b.ipynb"), true, 1])
    );

    // No request tells the gateway of this one.
    cluster.all_asleep(LONG).await;
    fs::rename(home.join("rest"), home.join("last")).expect("a rename");
    let follows = async || (client.get("/api/sessions", LONG).await.ok()?[0]["path"] == "last/b.ipynb").then_some(());
    eventually("the session follows", LONG, follows).await;
    assert_eq!(
        value(&kernel, &all).await,
        json!([place(&home, "last", "last/b.ipynb"), true, 1])
    );

    // A folder without kernels keeps its packages too, and a copy gets none.
    kernel.delete().await;
    fs::rename(home.join("last"), home.join("idle")).expect("a rename");
    let copied = std::process::Command::new("cp")
        .arg("-a")
        .args([home.join("idle"), home.join("copy")])
        .status();
    assert!(copied.expect("cp runs").success());
    for (path, has) in [("copy/b.ipynb", false), ("idle/b.ipynb", true)] {
        assert_eq!(value(&open(client, path).await, HAS_PACKAGE).await, has, "{path}");
    }
}

#[tokio::test]
async fn heavy_a_notebook_in_another_folder_works_there_after_a_restart() {
    let (cluster, root, http) = serving(3, "").await;
    let client = cluster.client();
    write(&root.join("one/a.ipynb"), &notebook(5, &[]));
    write(&root.join("other/data.txt"), "");
    let kernel = open(&client, "one/a.ipynb").await;
    kernel.visit().await.ok(INSTALL).await;
    client
        .rename_file("one/a.ipynb", "other/b.ipynb")
        .await
        .expect("a rename");
    assert_eq!(
        value(&kernel, "__import__('os').getcwd()").await,
        json!(root.join("one"))
    );
    client.restart(&kernel.id).await.expect("a restart");
    let all = format!("[{PLACE}, {HAS_PACKAGE}]");
    assert_eq!(
        value(&kernel, &all).await,
        json!([place(&root, "other", "other/b.ipynb"), true])
    );

    // A deleted notebook is not taken for its copy, and a client may name the new path itself.
    fs::copy(root.join("other/b.ipynb"), root.join("other/c.ipynb")).expect("a copy");
    client.delete_file("other/b.ipynb").await.expect("it is deleted");
    client.file("other/c.ipynb").await.expect("the copy");
    client.restart(&kernel.id).await.expect("a restart");
    let session = client.get("/api/sessions", LONG).await.expect("sessions")[0].clone();
    assert_eq!(session["path"], "other/b.ipynb");
    let address = format!("/api/sessions/{}", session["id"].as_str().expect("an id"));
    assert_eq!(
        http.send("PATCH", &address, br#"{"path": "other/c.ipynb"}"#)
            .await
            .status,
        200
    );
    client.restart(&kernel.id).await.expect("a restart");
    assert_eq!(value(&kernel, PLACE).await, place(&root, "other", "other/c.ipynb"));

    fs::remove_dir_all(root.join("other")).expect("the folder is deleted");
    client.restart(&kernel.id).await.expect("a restart");
    let told = kernel.visit().await.run(&Execute::new("pass")).await.stderr();
    assert!(told.contains("NB0574") && told.contains("other"), "{told}");
}

#[tokio::test]
async fn heavy_hosts_with_disks_of_their_own_follow_a_renamed_folder() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let hosts = Hosts::with_disks(64).await;
    let (client, root) = (hosts.client_of(&["h1"]), hosts.project());
    client
        .post("/api/contents", &json!({"type": "directory"}), LONG)
        .await
        .expect("a folder");
    client.rename_file("Untitled Folder", "work").await.expect("a rename");
    client
        .post("/api/contents/work", &json!({"type": "notebook"}), LONG)
        .await
        .expect("a notebook");
    let kernel = open(&client, "work/Untitled.ipynb").await;
    kernel.visit().await.ok(WHEEL).await;
    kernel.handover(Some("h2")).await;
    let fills = "install('1.0')\nimport os\nos.mkdir('sub')\nos.chdir('sub')\nopen('before', 'w').close()";
    kernel.visit().await.ok(fills).await;

    let waits = "print('begun', flush=True)\nimport time\nwhile 'play' not in os.getcwd(): time.sleep(0.02)\nopen('during', 'w').close()";
    start_and_leave(&kernel, waits).await;
    client.rename_file("work", "play").await.expect("a rename");
    kernel.visit().await.ok("open('after', 'w').close()").await;
    let found = "[os.getcwd(), sorted(os.listdir()), __import__('hello').VERSION]";
    for host in ["h3", "h1", "h2"] {
        kernel.handover(Some(host)).await;
        let expected = json!([root.join("play/sub"), ["after", "before", "during"], "1.0"]);
        assert_eq!(value(&kernel, found).await, expected, "{host}");
    }
    client.restart(&kernel.id).await.expect("a restart");
    let all = format!("[{PLACE}, __import__('hello').VERSION]");
    assert_eq!(
        value(&kernel, &all).await,
        json!([place(&root, "play", "play/Untitled.ipynb"), "1.0"])
    );
    for host in hosts.names() {
        let at = hosts.client_of(&[host]);
        assert!(
            at.file("play/sub/during").await.is_ok() && at.file("work").await.is_err(),
            "{host}"
        );
    }
    hosts.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn heavy_a_folder_is_renamed_in_the_file_browser() {
    let Some((driver, mut cluster)) = with_pages().await else {
        return;
    };
    write(&cluster.path("work/a.ipynb"), &notebook(5, &[""]));
    browse(&driver, &cluster, "renaming:folder", "h1").await;
    cluster.stop().await;
}
