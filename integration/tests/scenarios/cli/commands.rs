//! The command line.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nbos::client::{Client, Framing, StartOptions};
use nbos_integration::{Cluster, Ended, Kernel, LONG, MARK, SHORT, Shape, eventually, holds, program, within};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

/// An `nbos` command that runs in a directory of its own until it is dropped.
pub(crate) struct Running {
    dir: PathBuf,
    child: Child,
}

impl Running {
    /// `dir` is below the cluster's directory, with whose other processes this one ends.
    pub(crate) fn start(cluster: &Cluster, dir: &str, words: &[&str], environment: &[(&str, &str)]) -> Self {
        let dir = cluster.path(dir);
        fs::create_dir_all(&dir).expect("a directory");
        let child = Command::new(program())
            .args(words)
            // Fetching pages would outlast most of these commands.
            .env("NBOS_GATEWAY__LAB", "false")
            .envs(environment.iter().copied())
            // The environment that other scenarios have made already.
            .env("NBOS_PYTHON__PACKAGES", "")
            .env(MARK, cluster.mark())
            .env("TMPDIR", cluster.path("tmp"))
            .current_dir(&dir)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(File::create(dir.join("said")).expect("a file"))
            .spawn()
            .expect("nbos starts");
        Self { dir, child }
    }

    /// The address of its `ready` line.
    pub(crate) async fn ready(&mut self) -> String {
        let stdout = self.child.stdout.take().expect("it is asked once");
        let line = tokio::task::spawn_blocking(|| BufReader::new(stdout).lines().next());
        let line = within("it says ready", LONG * 3, line).await.expect("no panic");
        let line = line
            .unwrap_or_else(|| panic!("it ended: {}", self.said()))
            .expect("text");
        line.strip_prefix("ready ").expect("`ready URL`").to_owned()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Its standard error.
    pub(crate) fn said(&self) -> String {
        fs::read_to_string(self.dir.join("said")).expect("its standard error")
    }

    /// Of the state directory where it is when no command line names one.
    pub(crate) fn state(&self, file: &str) -> PathBuf {
        self.dir.join(".nbos").join(file)
    }

    pub(crate) fn client(&self, url: &str) -> Client {
        let token = fs::read_to_string(self.state("secrets/token")).expect("the token");
        Client::at(url, token.trim()).expect("an address")
    }

    /// SIGTERM, and its end.
    pub(crate) async fn stop(mut self) {
        self.terminate();
        eventually("it ends after SIGTERM", SHORT, async || {
            self.child.try_wait().ok().flatten()
        })
        .await;
    }

    fn terminate(&self) {
        let _ = kill(Pid::from_raw(self.child.id().cast_signed()), Signal::SIGTERM);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            self.terminate();
            let _ = self.child.wait();
        }
    }
}

#[track_caller]
fn answer(ended: &Ended) -> Value {
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    serde_json::from_str(&ended.stdout).unwrap_or_else(|error| panic!("not JSON ({error}): {}", ended.stdout))
}

/// Every path of a tree.
fn paths(tree: &Value) -> Vec<String> {
    let below = tree["children"].as_array().into_iter().flatten().flat_map(paths);
    tree["path"]
        .as_str()
        .map(str::to_owned)
        .into_iter()
        .chain(below)
        .collect()
}

#[tokio::test]
async fn the_cluster_can_be_looked_at_and_steered() {
    let cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    kernel.open(Framing::V1).await.ok("x = 1").await;
    kernel.settled().await;

    let tree = answer(&cluster.nbos(&["tree", "--json"]).await);
    for part in ["h1/", "h2/", "h3/", "gateway", &kernel.id] {
        assert!(
            paths(&tree).iter().any(|path| path.contains(part)),
            "`{part}` is missing in {:?}",
            paths(&tree)
        );
    }
    let hosts = answer(&cluster.nbos(&["hosts", "--json"]).await);
    assert_eq!(hosts.as_array().map(Vec::len), Some(3));
    assert_eq!(hosts[0]["gpus"].as_array().map(Vec::len), Some(4));
    let kernels = answer(&cluster.nbos(&["kernels", "--json"]).await);
    assert_eq!(kernels[0]["id"], kernel.id);
    for command in [
        ["tree"].as_slice(),
        &["hosts"],
        &["kernels"],
        &["kernel", &kernel.id[..8]],
    ] {
        let shown = cluster.nbos(command).await;
        assert_eq!(shown.code, Some(0), "{command:?}: {}", shown.stderr);
        assert!(shown.stdout.contains("h2"), "{command:?}: {}", shown.stdout);
    }

    let executor = kernel.executor().await;
    let target = cluster.other_than(&[&executor]).name().to_owned();
    let handed = cluster.nbos(&["handover", &kernel.id[..8], "--to", &target]).await;
    assert_eq!(handed.code, Some(0), "{}", handed.stderr);
    assert_eq!(
        answer(&cluster.nbos(&["kernel", &kernel.id, "--json"]).await)["executor"],
        json!(target)
    );
}

#[tokio::test]
async fn an_actor_is_restarted_by_its_path() {
    let cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    let mut cells = kernel.open(Framing::V1).await;
    cells.ok("x = 5").await;
    let executor = kernel.settled().await.executor.expect("a cell has run");
    let tree = answer(&cluster.nbos(&["tree", "--json"]).await);
    let standby = cluster.other_than(&[&executor]).name().to_owned();
    let fits = |path: &&String| path.starts_with(&standby) && path.ends_with(&kernel.id);
    let path = paths(&tree).iter().find(fits).expect("the standby's replica").clone();
    let restarted = cluster.nbos(&["restart", &path]).await;
    assert_eq!(restarted.code, Some(0), "{}", restarted.stderr);
    kernel.settled().await;
    kernel.handover(Some(&standby)).await;
    assert_eq!(kernel.open(Framing::V1).await.value("x").await, 5);
    let unknown = cluster.nbos(&["restart", "h1/no/such/actor"]).await;
    assert_eq!(unknown.code, Some(1));
    assert!(unknown.stderr.contains("error NB"), "{}", unknown.stderr);
}

#[tokio::test]
async fn a_notebook_runs_to_its_end_or_to_its_first_error() {
    let cluster = Cluster::start().await;
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/examples/many_cells.ipynb");
    let output = cluster.path("out.ipynb");
    let ran = cluster
        .nbos(&["run", &example.to_string_lossy(), "-o", &output.to_string_lossy()])
        .await;
    assert_eq!(ran.code, Some(0), "{}", ran.stderr);
    let written: Value = serde_json::from_slice(&fs::read(&output).expect("the output")).expect("JSON");
    let code_cells = written["cells"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|cell| cell["cell_type"] == "code");
    let counts: Vec<_> = code_cells.map(|cell| cell["execution_count"].as_u64()).collect();
    assert!(counts.len() > 50 && counts.iter().all(Option::is_some), "{counts:?}");

    let cell = |source: &str| json!({"cell_type": "code", "id": source.len().to_string(), "metadata": {}, "source": source, "outputs": [], "execution_count": null});
    let broken = json!({"cells": [cell("print('fine')"), cell("raise ValueError('no good')"), cell("print('never')")], "metadata": {}, "nbformat": 4, "nbformat_minor": 5});
    fs::write(cluster.path("broken.ipynb"), broken.to_string()).expect("a notebook");
    let failed = cluster.nbos(&["run", "broken.ipynb"]).await;
    assert_eq!(failed.code, Some(1));
    assert!(
        failed.stderr.contains("ValueError") && failed.stderr.contains("no good"),
        "{}",
        failed.stderr
    );
    let written = fs::read_to_string(cluster.path("broken.out.ipynb")).expect("written up to the error");
    assert!(
        written.contains("fine\\n") && !written.contains("never\\n"),
        "{written}"
    );
    let left = async || cluster.client().kernels().await.is_ok_and(|kernels| kernels.is_empty());
    holds("`run` deletes its kernels", SHORT, left).await;
}

#[tokio::test]
async fn run_brings_its_own_cluster_and_takes_it_away() {
    let cluster = Cluster::prepared(&Shape::default());
    let cell = json!({"cell_type": "code", "id": "a", "metadata": {}, "source": "print(6 * 7)", "outputs": [], "execution_count": null});
    let notebook = json!({"cells": [cell], "metadata": {}, "nbformat": 4, "nbformat_minor": 5});
    fs::write(cluster.path("small.ipynb"), notebook.to_string()).expect("a notebook");
    let ran = cluster.nbos(&["run", "small.ipynb", "--config", "cluster.toml"]).await;
    assert_eq!(ran.code, Some(0), "{}", ran.stderr);
    let written = fs::read_to_string(cluster.path("small.out.ipynb")).expect("the output");
    assert!(written.contains("42\\n"), "{written}");
    cluster.all_gone().await;
}

#[tokio::test]
async fn heavy_run_ends_with_the_reason_where_no_kernel_can_start() {
    let cluster = Cluster::prepared(&Shape {
        extra: "[kernel]\nzygote = false\nenv = { PYTHONHOME = \"/nowhere\" }\n".to_owned(),
        ..Shape::default()
    });
    let cell =
        json!({"cell_type": "code", "id": "a", "metadata": {}, "source": "1", "outputs": [], "execution_count": null});
    let notebook = json!({"cells": [cell], "metadata": {}, "nbformat": 4, "nbformat_minor": 5});
    fs::write(cluster.path("small.ipynb"), notebook.to_string()).expect("a notebook");
    let ran = cluster.nbos(&["run", "small.ipynb", "--config", "cluster.toml"]).await;
    assert_eq!(ran.code, Some(1), "{}", ran.stderr);
    assert!(
        ran.stderr.contains("NB0402") && ran.stderr.contains("Python path configuration"),
        "{}",
        ran.stderr
    );
    cluster.all_gone().await;
}

#[tokio::test]
async fn heavy_sigterm_ends_everything_and_the_next_up_goes_on() {
    let mut cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    kernel.open(Framing::V1).await.ok("x = 'kept'").await;
    assert_eq!(cluster.stop().await, Some(0));
    cluster.all_gone().await;
    assert!(!cluster.state_dir().join("connection.json").exists());
    assert_eq!(cluster.socket_dirs(), [""; 0]);
    cluster.up().await;
    assert_eq!(kernel.notebook(cluster.client()).value("x").await, "kept");
}

#[tokio::test]
async fn a_notebook_runs_where_it_is_and_as_its_tags_say() {
    let cluster = Cluster::start().await;
    fs::create_dir(cluster.path("reports")).expect("a directory");
    fs::write(cluster.path("reports/data.csv"), "6,7").expect("a file");
    fs::write(cluster.path("reports/helper.py"), "def product(a, b): return a * b").expect("a module");
    let cell = |source: &str, tag: &str| json!({"cell_type": "code", "id": source.len().to_string(), "metadata": {"tags": [tag]}, "source": source, "outputs": [], "execution_count": null});
    let cells = [
        cell(
            "import helper\r\nprint(helper.product(*eval(open('data.csv').read())))",
            "mine",
        ),
        cell("print('uploaded')\nopen('uploaded', 'w')", "skip-execution"),
        cell("raise ValueError('as expected')", "raises-exception"),
        cell("print('to the end')", "mine"),
    ];
    let notebook = json!({"cells": cells, "metadata": {"threshold": "NaN"}, "nbformat": 4, "nbformat_minor": 5});
    // As an editor on Windows saves what Python wrote.
    let text = format!("\u{feff}{notebook:#}\n")
        .replace("\"NaN\"", "NaN")
        .replace('\n', "\r\n");
    fs::write(cluster.path("reports/a.ipynb"), text).expect("a notebook");

    let ran = cluster.nbos(&["run", "reports/a.ipynb"]).await;
    assert_eq!(ran.code, Some(0), "{}", ran.stderr);
    let written = fs::read_to_string(cluster.path("reports/a.out.ipynb")).expect("the output");
    for part in [
        "42\\n",
        "as expected",
        "to the end\\n",
        "\"threshold\": NaN",
        "\"file_extension\": \".py\"",
    ] {
        assert!(written.contains(part), "`{part}` is missing in {written}");
    }
    assert!(
        !cluster.path("reports/uploaded").exists(),
        "a cell that is switched off has run"
    );
}

#[tokio::test]
async fn heavy_a_second_cluster_finds_ports_of_its_own_and_keeps_them() {
    let machine = Cluster::prepared(&Shape::default());
    let (mut one, mut other) = (
        Running::start(&machine, "one", &["up"], &[]),
        Running::start(&machine, "other", &["up"], &[]),
    );
    let (first, second) = tokio::join!(one.ready(), other.ready());
    assert_ne!(first, second);
    let client = other.client(&second);
    let started = client.start_kernel(&StartOptions::default()).await.expect("a kernel");
    let kernel = Kernel::new(client.clone(), started.id);
    kernel.notebook(client.clone()).ok("x = 'kept'").await;

    // A front end finds the second cluster where it was, though the first ports are free now.
    one.stop().await;
    other.stop().await;
    let mut other = Running::start(&machine, "other", &["up"], &[]);
    assert_eq!(other.ready().await, second);
    assert_eq!(kernel.notebook(client).value("x").await, "kept");
    other.stop().await;

    // Its nodes find each other at new addresses too.
    let address = second.strip_prefix("http://").expect("an address");
    let _taken = TcpListener::bind(address).expect("the port is free again");
    let nodes = fs::read_to_string(machine.path("other/.nbos/ports.json")).expect("the ports that it found");
    let mesh = serde_json::from_str::<Value>(&nodes).expect("JSON")["h1 mesh"]
        .as_u64()
        .expect("a port");
    let _mesh_taken = TcpListener::bind(format!("127.0.0.1:{mesh}")).expect("the port is free again");
    let mut other = Running::start(&machine, "other", &["up"], &[]);
    let moved = other.ready().await;
    assert_ne!(moved, second);
    assert_eq!(kernel.notebook(other.client(&moved)).value("x").await, "kept");
}

#[tokio::test]
async fn up_says_how_to_connect_without_showing_the_token() {
    for (pages, parts) in [
        (
            "false",
            &["jupyter lab --gateway-url URL", "gateway_retry_max", "JPY_SESSION_NAME"][..],
        ),
        ("true", &["Open URL in a browser", "secrets/token"][..]),
    ] {
        let machine = Cluster::prepared(&Shape::default());
        let mut up = Running::start(&machine, "one", &["up"], &[("NBOS_GATEWAY__LAB", pages)]);
        let url = up.ready().await;
        let said = eventually("it says how to connect", SHORT, async || {
            let said = up.said();
            said.contains("Ctrl-C").then_some(said)
        })
        .await;
        let token = fs::read_to_string(up.state("secrets/token")).expect("the token");
        assert!(!said.contains(&token), "the token is shown: {said}");
        for part in parts {
            let part = part.replace("URL", &url);
            assert!(said.contains(&part), "`{part}` is missing in {said}");
        }
    }
}

#[tokio::test]
async fn heavy_damaged_python_sources_are_mended_at_the_next_start() {
    let mut cluster = Cluster::start().await;
    cluster.stop().await;
    let unpacked = fs::read_dir(cluster.state_dir().join("python")).expect("unpacked sources");
    for dir in unpacked.flatten().map(|entry| entry.path().join("nbos_kernel")) {
        for source in fs::read_dir(dir).expect("the package").flatten() {
            if source.path().extension().is_some_and(|ending| ending == "py") {
                fs::write(source.path(), "").expect("an emptied source");
            }
        }
    }
    cluster.up().await;
    assert_eq!(cluster.kernel().await.open(Framing::V1).await.value("6 * 7").await, 42);
}
