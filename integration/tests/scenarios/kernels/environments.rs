//! Kernelspecs with a Python of their own: `[environments.NAME]`.

use std::time::Duration;

use nbos::client::{Execute, StartOptions};
use nbos_integration::{Cluster, Kernel, Shape};
use serde_json::{Value, json};

/// One is made with a package more, one is not there.
const TABLES: &str = r#"
[environments.colours]
display_name = "With colours"
packages = ["colorama==0.4.6"]

[environments.gone]
interpreter = "/nowhere/venv"
"#;

async fn kernel_of(cluster: &Cluster, kernelspec: &str) -> Kernel {
    let made = cluster
        .client()
        .start_kernel_of(kernelspec, &StartOptions::default())
        .await;
    Kernel::new(cluster.client(), made.expect("a kernel").id)
}

#[tokio::test]
async fn heavy_a_kernel_runs_in_the_environment_of_its_kernelspec_on_every_host() {
    let cluster = Cluster::shaped(Shape {
        extra: TABLES.to_owned(),
        ..Shape::default()
    })
    .await;
    let specs = cluster
        .client()
        .get("/api/kernelspecs", Duration::from_secs(10))
        .await
        .expect("kernelspecs");
    let shown = |name: &str| specs["kernelspecs"][name]["spec"]["display_name"].clone();
    assert_eq!(
        [shown("python3"), shown("colours"), shown("gone")],
        [json!("Python 3 (nbos)"), json!("With colours"), json!("Python (gone)")]
    );

    let has_it = "__import__('importlib.util').util.find_spec('colorama') is not None";
    let coloured = kernel_of(&cluster, "colours").await;
    let mut notebook = coloured.notebook(cluster.client());
    notebook.ok("import colorama; red = colorama.Fore.RED").await;
    let first = coloured.executor().await;
    assert_ne!(coloured.handover(None).await, first);
    assert_eq!(
        notebook.value("[red == colorama.Fore.RED, colorama.__version__]").await,
        json!([true, "0.4.6"])
    );

    let common = kernel_of(&cluster, "python3").await;
    assert_eq!(common.notebook(cluster.client()).value(has_it).await, json!(false));

    // A notebook runs in what it was saved with.
    let cell = json!({"cell_type": "code", "metadata": {}, "source": "import colorama", "outputs": [], "execution_count": null});
    let saved =
        json!({"cells": [cell], "metadata": {"kernelspec": {"name": "colours"}}, "nbformat": 4, "nbformat_minor": 4});
    std::fs::write(cluster.path("a.ipynb"), saved.to_string()).expect("a notebook");
    assert_eq!(cluster.nbos(&["run", "a.ipynb"]).await.code, Some(0));
    assert_eq!(
        cluster.nbos(&["run", "a.ipynb", "--kernel", "python3"]).await.code,
        Some(1)
    );

    // The cell is told why, and the others go on.
    let outcome = kernel_of(&cluster, "gone")
        .await
        .notebook(cluster.client())
        .run(&Execute::new("1"))
        .await;
    let error = outcome.error().expect("it has no Python");
    assert!(
        error.evalue.contains("`gone`") && error.evalue.contains("/nowhere/venv"),
        "{error:?}"
    );
    assert_eq!(notebook.value("colorama.__version__").await, json!("0.4.6"));
}

/// What front ends show of a kernelspec.
async fn shown(cluster: &Cluster, name: &str) -> Value {
    let specs = cluster.client().get("/api/kernelspecs", Duration::from_secs(10)).await;
    specs.expect("kernelspecs")["kernelspecs"][name]["spec"]["display_name"].clone()
}

#[tokio::test]
async fn heavy_environments_come_and_go_while_the_cluster_runs() {
    let mut cluster = Cluster::start().await;
    let add = [
        "environment",
        "add",
        "bright",
        "--packages",
        "colorama==0.4.6",
        "--display-name",
        "Bright",
    ];
    let added = cluster.nbos(&add).await;
    assert_eq!(added.code, Some(0), "{added:?}");
    assert_eq!(shown(&cluster, "bright").await, json!("Bright"));
    let kernel = kernel_of(&cluster, "bright").await;
    let mut notebook = kernel.notebook(cluster.client());
    notebook.ok("import colorama; red = colorama.Fore.RED").await;
    let first = kernel.executor().await;
    assert_ne!(kernel.handover(None).await, first);
    assert_eq!(notebook.value("red == colorama.Fore.RED").await, json!(true));

    // The user is told of an environment that cannot be made, and can remove it. An environment in use stays.
    let broken = cluster
        .nbos(&["environment", "add", "broken", "--path", "/nowhere/venv"])
        .await;
    assert_eq!(broken.code, Some(1), "{broken:?}");
    assert!(
        broken.stderr.contains("/nowhere/venv") && broken.stderr.contains("h1"),
        "{broken:?}"
    );
    assert_eq!(cluster.nbos(&["environment", "remove", "broken"]).await.code, Some(0));
    let refused = cluster.nbos(&["environment", "remove", "bright"]).await;
    assert_eq!(refused.code, Some(1), "{refused:?}");
    assert!(refused.stderr.contains(&kernel.id), "{refused:?}");
    let other = cluster
        .nbos(&["environment", "add", "bright", "--packages", "six"])
        .await;
    assert!(
        other.code == Some(1) && other.stderr.contains("remove it first"),
        "{other:?}"
    );

    cluster.kill_9_everything().await;
    cluster.up().await;
    assert_eq!(
        kernel_of(&cluster, "bright")
            .await
            .notebook(cluster.client())
            .value("__import__('colorama').__version__")
            .await,
        json!("0.4.6")
    );
    for model in cluster.client().cluster_kernels().await.expect("kernels") {
        cluster.client().delete_kernel(&model.id).await.expect("it is deleted");
    }
    let removed = cluster.nbos(&["environment", "remove", "bright"]).await;
    assert_eq!(removed.code, Some(0), "{removed:?}");
    assert_eq!(shown(&cluster, "bright").await, json!(null));
    let gone = cluster
        .client()
        .start_kernel_of("bright", &StartOptions::default())
        .await;
    assert!(gone.is_err_and(|error| error.status() == Some(404)));
}
