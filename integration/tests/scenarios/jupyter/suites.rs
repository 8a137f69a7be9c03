//! Jupyter's own tests and programs against a gateway. `suites/differences.txt` lists the cases that fail, with the reasons.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use nbos_integration::{Cluster, Shape, within};

/// The whole form of a suite, on a busy machine.
const SUITE_WITHIN: Duration = Duration::from_secs(500);

#[tokio::test]
async fn heavy_the_public_suites_pass() {
    pass("python-suites", &["server", "kernel", "client", "programs"]).await;
}

#[tokio::test]
async fn heavy_the_clients_of_agents_dashboards_and_books_work() {
    pass("python-clients", &["clients"]).await;
}

async fn pass(environment: &str, suites: &[&str]) {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    let python = root.join(format!("../target/{environment}/bin/python"));
    if !python.exists() {
        println!("skipped: it needs the environment that `.ci/python --for-scenarios` makes");
        return;
    }
    let mut cluster = Cluster::prepared(&Shape::default());
    let notebooks = cluster.path("notebooks");
    std::fs::create_dir(&notebooks).expect("a directory");
    cluster.configure(&Shape {
        extra: format!("[gateway]\nnotebooks = \"{}\"\n", notebooks.display()),
        ..Shape::default()
    });
    // The tests of `~` make the served directory the server's home. IPython's profile, the trash and the cache lie outside it.
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let cache = cache.or_else(|| Some(std::env::home_dir()?.join(".cache")));
    cluster.variables = vec![
        ("HOME", notebooks.clone()),
        ("IPYTHONDIR", cluster.path("ipython")),
        ("XDG_DATA_HOME", cluster.path("data")),
        ("XDG_CACHE_HOME", cache.expect("a home directory")),
    ];
    cluster.up().await;
    // jupyter_client's tests ask for a kernelspec of this name.
    let installed = cluster
        .nbos(&["kernelspec", "install", "--name", "echo", "--prefix", "clients"])
        .await;
    assert_eq!(installed.code, Some(0), "{installed:?}");
    let mut failed = Vec::new();
    for &suite in suites {
        let kernelspecs = if suite == "server" {
            "jupyter"
        } else {
            "clients/share/jupyter"
        };
        let mut command = tokio::process::Command::new(&python);
        command
            .arg(root.join("suites/run.py"))
            .arg(suite)
            .env("NBOS_URL", cluster.node("h1").gateway())
            .env("NBOS_TOKEN", cluster.connection().token)
            .env("SUITES_NOTEBOOKS", &notebooks)
            .env("JUPYTER_PATH", cluster.path(kernelspecs))
            .env("HOME", cluster.path("clients"))
            .env("TMPDIR", cluster.path("tmp"))
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let ended = within(suite, SUITE_WITHIN, command.status()).await;
        if !ended.expect("Python starts").success() {
            failed.push(suite);
        }
    }
    assert!(failed.is_empty(), "{failed:?}");
}
