//! Another version of Python, between `nbos up` and the next one.

use std::path::PathBuf;
use std::process::Command;

use nbos::client::Execute;
use nbos_integration::{Cluster, Hosts, Isolation, Shape, this_test};
use serde_json::json;

use crate::kernels::packages::WHEEL;

/// An interpreter of another minor version with the kernel's packages; `None` where there is none to be had, which is said.
fn other_python() -> Option<PathBuf> {
    let script = "../actors/python/shim/tests/other_python.py";
    let found = Command::new("python3").arg(script).output().expect("python3 runs");
    if !found.status.success() {
        eprintln!("skipped: {}", String::from_utf8_lossy(&found.stderr).trim());
        return None;
    }
    Some(String::from_utf8_lossy(&found.stdout).trim().into())
}

#[tokio::test]
async fn heavy_a_session_goes_on_after_an_upgrade_of_python_and_back() {
    let Some(other) = other_python() else { return };
    let version = "__import__('sys').version_info[1]";
    let mut cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    let mut notebook = kernel.notebook(cluster.client());
    notebook
        .ok("class Account:\n    def __init__(self, name): self.name, self.sum = name, 0\n    def pay(self, n): self.sum += n; return self\n\
             def total(accounts): return sum(it.sum for it in accounts)\naccounts = [Account('a').pay(3), Account('b')]")
        .await;
    let first = notebook.value(version).await;
    kernel.settled().await;

    for (interpreter, total) in [(Some(other), 8), (None, 13)] {
        assert_eq!(cluster.stop().await, Some(0));
        cluster.configure(&Shape {
            interpreter: interpreter.clone(),
            ..Shape::default()
        });
        cluster.up().await;
        let mut notebook = kernel.notebook(cluster.client());
        notebook.ok("accounts[1].pay(5)").await;
        let answer = notebook.value("[total(accounts), type(accounts[0]) is Account]").await;
        assert_eq!(answer, json!([total, true]));
        assert_eq!(notebook.value(version).await == first, interpreter.is_none());
        kernel.settled().await;
        // Its standbys have it, too.
        kernel.handover(None).await;
        assert_eq!(notebook.value("total(accounts)").await, json!(total));
    }
}

#[tokio::test]
async fn heavy_packages_are_on_every_separate_host_after_an_upgrade() {
    let Some(other) = other_python() else { return };
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let mut hosts = Hosts::with_disks(50).await;
    let kernel = hosts.kernel().await;
    let mut notebook = kernel.notebook(hosts.client_of(&hosts.names()));
    notebook.ok(&format!("{WHEEL}install('1.0')")).await;
    notebook
        .ok("import hello, sys; greeting = hello.Greeting(); before = sys.version")
        .await;
    hosts.change_python(&other).await;
    kernel.settled().await;
    let mut notebook = kernel.notebook(hosts.client_of(&hosts.names()));
    let shown = || {
        Execute::new(
            "print(greeting.text, hello.VERSION, before == sys.version, *get_ipython().getoutput('hello-say'))",
        )
    };
    let expected = "hello 1.0 1.0 False hello 1.0\n";
    let ran = notebook.run(&shown()).await;
    assert!(
        ran.stdout().contains("installing them") && ran.stdout().ends_with(expected),
        "{ran:?}"
    );
    for host in hosts.others(&kernel.executor().await) {
        kernel.handover(Some(host)).await;
        let ran = notebook.run(&shown()).await;
        assert_eq!((&*ran.stdout(), &*ran.stderr()), (expected, ""), "{:?}", ran.reply);
    }
    hosts.end().await;
}
