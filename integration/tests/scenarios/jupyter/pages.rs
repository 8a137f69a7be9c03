//! JupyterLab's pages in a real browser. Skipped where there is no Chromium or no playwright to drive it; `.ci/run` installs both.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use nbos_integration::{Cluster, Shape, within};

/// A first start fetches JupyterLab's pages.
const STEP_WITHIN: Duration = Duration::from_secs(300);

/// A program that `.ci/python` has installed.
pub(crate) fn python(environment: &str) -> Option<PathBuf> {
    let python = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("../target/{environment}/bin/python"));
    python.exists().then_some(python)
}

pub(crate) fn has_chromium() -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|dir| dir.join("chromium").exists())
}

/// Runs a step of `browser/notebook.py`, or with `FILE:STEP` one of another file there, at a node's gateway.
pub(crate) async fn browse(driver: &Path, cluster: &Cluster, step: &str, node: &str) {
    let (file, step) = step.split_once(':').unwrap_or(("notebook", step));
    let script = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("browser/{file}.py"));
    let mut command = tokio::process::Command::new(driver);
    command
        .arg("-B")
        .arg(script)
        .args([step, &cluster.node(node).gateway(), &cluster.connection().token])
        .arg(cluster.path(""))
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let ended = within(&format!("the browser's step `{step}`"), STEP_WITHIN, command.output()).await;
    let ended = ended.expect("the driver starts");
    keep_pictures(&cluster.path(""));
    print!("{}", String::from_utf8_lossy(&ended.stdout));
    let log = std::fs::read_to_string(cluster.path(&format!("{step}.log"))).unwrap_or_default();
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.success(), "{said}\n{log}");
}

/// The pictures of the page outlast the cluster's directory, in `target/screenshots`.
pub(crate) fn keep_pictures(dir: &Path) {
    let kept = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../target/screenshots");
    std::fs::create_dir_all(&kept).expect("a directory for pictures");
    for file in std::fs::read_dir(dir).expect("the cluster's directory").flatten() {
        if file.path().extension().is_some_and(|end| end == "png") {
            std::fs::copy(file.path(), kept.join(file.file_name())).expect("a copy");
        }
    }
}

/// A cluster that serves pages, with what the notebook uses; none where there is no browser.
pub(crate) async fn with_pages() -> Option<(PathBuf, Cluster)> {
    let (Some(driver), Some(kernels), true) = (python("python-browser"), python("python-tests"), has_chromium()) else {
        println!("skipped: it needs chromium, and the environments that .ci/python makes");
        return None;
    };
    let shape = Shape {
        pages: true,
        extra: "[gateway]\nterminals = true\n".to_owned(),
        interpreter: Some(kernels),
        ..Shape::default()
    };
    Some((driver, Cluster::shaped(shape).await))
}

/// The page stays open while the executor's host and then its gateway are killed, and is reloaded during a cell.
#[tokio::test(flavor = "multi_thread")]
async fn heavy_a_page_shows_everything_whatever_is_lost_behind_it() {
    let Some((driver, mut cluster)) = with_pages().await else {
        return;
    };
    browse(&driver, &cluster, "first", "h1").await;
    repeat(&driver, &mut cluster, "loses").await;
    cluster.stop().await;
}

/// Runs a step that kills nodes, once or `NBOS_RUNS` times.
async fn repeat(driver: &Path, cluster: &mut Cluster, step: &str) {
    let runs = std::env::var("NBOS_RUNS").ok().and_then(|runs| runs.parse().ok());
    for run in 1..=runs.unwrap_or(1) {
        cluster.whole().await;
        browse(driver, cluster, step, "h1").await;
        println!("run {run} has passed");
    }
}

/// An unchanged training notebook, its lease, an installed widget, TensorBoard, a commit, a renamed folder, a lost host and an export.
#[tokio::test(flavor = "multi_thread")]
async fn heavy_a_day_of_work_in_one_page() {
    let has_torch = python("python-tests").is_some_and(|python| python.with_file_name("../torch").exists());
    let (Some(driver), Some(kernels), true) = (
        python("python-browser"),
        python("python-extensions"),
        has_torch && has_chromium(),
    ) else {
        return println!(
            "skipped: it needs chromium, torch, and the environments that `.ci/python --for-scenarios` makes"
        );
    };
    let shape = Shape {
        pages: true,
        // A cluster with real GPUs has this default.
        extra: "[kernel]\ngpus = 1\n".to_owned(),
        interpreter: Some(kernels),
        ..Shape::default()
    };
    let mut cluster = Cluster::shaped(shape).await;
    repeat(&driver, &mut cluster, "day:day").await;
    cluster.stop().await;
}

/// One notebook: filled, reloaded, opened at another gateway from another browser, and after a restart of everything; at last in
/// Jupyter Notebook's simple view. Then a terminal, and another language.
#[tokio::test(flavor = "multi_thread")]
async fn a_browser_finds_its_notebook_and_its_session_everywhere() {
    let Some((driver, mut cluster)) = with_pages().await else {
        return;
    };
    browse(&driver, &cluster, "first", "h1").await;
    browse(&driver, &cluster, "again", "h2").await;
    cluster.kill_9_everything().await;
    cluster.up().await;
    browse(&driver, &cluster, "again", "h3").await;
    browse(&driver, &cluster, "simple", "h1").await;
    browse(&driver, &cluster, "terminal", "h1").await;
    cluster.stop().await;
}

/// The menu's commands, the side panel in both themes, and the dimmed cells.
#[tokio::test(flavor = "multi_thread")]
async fn heavy_a_page_undoes_cells_and_forks_its_notebook() {
    let Some((driver, mut cluster)) = with_pages().await else {
        return;
    };
    browse(&driver, &cluster, "history", "h1").await;
    cluster.stop().await;
}
