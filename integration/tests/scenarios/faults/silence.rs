//! A running cell outlives silence: it is paused where it has to be, waited for, and goes on.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use nbos::client::{Execute, ExecuteOutcome, Framing};
use nbos_integration::{
    Barrier, Cluster, Hosts, Isolation, Kernel, LONG, Notebook, Shape, Trace, holds, lasts, pause_all, stays,
    stays_pending, this_test, within,
};
use serde_json::json;
use tokio::task::JoinHandle;

/// A cell that prints numbers until it is told to end. It and a daemon that it has started leave a trace each.
pub(crate) struct Counting {
    pub(crate) trace: Trace,
    daemon: Trace,
    stop: PathBuf,
    running: JoinHandle<(ExecuteOutcome, Notebook)>,
}

impl Counting {
    /// Returns when the cell has run for a second. Its files begin with `path`.
    pub(crate) async fn start(kernel: &Kernel, gateway: nbos::client::Client, first_line: &str, path: PathBuf) -> Self {
        let [trace, daemon] = ["cell", "daemon"].map(|name| Trace::new(path.with_extension(name)));
        let stop = path.with_extension("stop");
        let step = trace.cell(1).replace('\n', "\n    ");
        let code = format!(
            "{first_line}import os, subprocess, sys\nsubprocess.Popen([sys.executable, '-c', {:?}], start_new_session=True)\ncount = 0\n\
             while not os.path.exists({stop:?}):\n    print(count, flush=True)\n    count += 1\n    {step}",
            daemon.cell(30_000)
        );
        let mut notebook = kernel.notebook(gateway);
        let running =
            tokio::spawn(async move { (notebook.run_within(&Execute::new(code), 10 * LONG).await, notebook) });
        holds("the cell runs", LONG, async || trace.steps() > 50 && daemon.steps() > 0).await;
        Self {
            trace,
            daemon,
            stop,
            running,
        }
    }

    pub(crate) async fn outcome(self) -> (ExecuteOutcome, Notebook) {
        within("the cell ends", LONG, self.running).await.expect("no panic")
    }

    /// The cell is still running, ends well, and has shown every line once. Gives its notices.
    pub(crate) async fn goes_on(self) -> String {
        let before = self.trace.steps();
        holds("the cell goes on", LONG, async || {
            self.trace.steps() > before + 25 || self.running.is_finished()
        })
        .await;
        std::fs::write(&self.stop, "").expect("the file is written");
        let (outcome, mut notebook) = self.outcome().await;
        assert!(outcome.is_ok(), "{:?}", outcome.error());
        let lines: Vec<usize> = outcome
            .stdout()
            .lines()
            .map(|line| line.parse().expect("a number"))
            .collect();
        assert!(lines.iter().copied().eq(0..lines.len()), "{lines:?}");
        assert_eq!(notebook.value("count").await, json!(lines.len()));
        assert!(!outcome.stderr().contains("NB0515"), "{}", outcome.stderr());
        outcome.stderr()
    }

    /// Neither the cell nor its daemon takes a step for a second.
    async fn stands_still(&self) -> bool {
        let steps = || (self.trace.steps(), self.daemon.steps());
        let before = steps();
        lasts(Duration::from_secs(1), async || steps() == before).await
    }
}

/// A kernel whose executor is h1.
pub(crate) async fn on_h1(kernel: Kernel) -> Kernel {
    kernel.open(Framing::V1).await.ok("before = 7").await;
    kernel.handover(Some("h1")).await;
    kernel
}

#[tokio::test]
async fn heavy_a_cell_with_a_gpu_and_its_daemon_wait_while_their_node_hangs() {
    let cluster = Cluster::start().await;
    let kernel = on_h1(cluster.kernel().await).await;
    let cell = Counting::start(&kernel, cluster.client_of("h2"), "%%gpu 1\n", cluster.path("a")).await;
    let mut behind = kernel.notebook(cluster.client_of("h3"));
    let (frozen, since) = (cluster.node("h1").freeze().await, Instant::now());
    let mut queued = tokio::spawn(async move { behind.value("before").await });
    assert!(!cell.stands_still().await, "a hiccup stops nothing");
    holds("the cell is paused", LONG, async || cell.stands_still().await).await;
    // A lease of a GPU lasts for ten seconds.
    let lease = Duration::from_secs(11).saturating_sub(since.elapsed());
    stays_pending("the next cell waits beyond the lease", lease, &mut queued).await;
    frozen.wake().await;
    let before = cell.daemon.steps();
    holds("the daemon goes on", LONG, async || cell.daemon.steps() > before).await;
    let notices = cell.goes_on().await;
    assert!(
        notices.contains("[NB0418] h1 runs this cell and does not answer. nbos waits 1"),
        "{notices}"
    );
    assert_eq!(queued.await.expect("no panic"), json!(7));
}

#[tokio::test]
async fn heavy_a_cell_outlives_stalls_of_every_length() {
    let cluster = Cluster::start().await;
    let kernel = on_h1(cluster.kernel().await).await;
    for (seconds, gateway) in [(2, "h1"), (10, "h2"), (60, "h1"), (70, "h2")] {
        let cell = Counting::start(
            &kernel,
            cluster.client_of(gateway),
            "",
            cluster.path(&seconds.to_string()),
        )
        .await;
        cluster.node("h1").stall(Duration::from_secs(seconds)).await;
        cell.goes_on().await;
    }
}

#[tokio::test]
async fn heavy_a_cell_outlives_its_standbys_a_pause_of_everything_and_a_busy_machine() {
    let cluster = Cluster::start().await;
    let kernel = on_h1(cluster.kernel().await).await;
    let cell = Counting::start(&kernel, cluster.client_of("h1"), "%%gpu 1\n", cluster.path("a")).await;
    let other = cluster.kernel().await;
    other.handover(Some("h2")).await;
    let mut other = other.open_at(&cluster.client_of("h1"), Framing::V1).await;
    other.ok("pass").await;
    let frozen = [cluster.node("h2").freeze().await, cluster.node("h3").freeze().await];
    holds("the cell is paused", LONG, async || cell.stands_still().await).await;
    // The pause outlasts the minute after which the gateway gives up a cell that has not begun.
    let given_up = other.run(&Execute::new("pass")).await;
    assert!(
        !given_up.is_ok() && given_up.replied_after >= Duration::from_secs(59),
        "{given_up:?}"
    );
    drop(frozen);
    cluster.whole().await;
    let standbys = [cluster.node("h2"), cluster.node("h3")];
    let killed = standbys.each_ref().map(|node| node.kill_9());
    for (node, pid) in standbys.iter().zip(killed) {
        node.restarted(pid).await;
    }
    cluster.whole().await;
    pause_all(cluster.mark(), Duration::from_secs(30)).await;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let spin = || {
        std::process::Command::new("timeout")
            .args(["15", "sh", "-c", "while :; do :; done"])
            .spawn()
    };
    let busy: Vec<_> = (0..4 * cores).map(|_| spin().expect("a shell")).collect();
    let ended = tokio::task::spawn_blocking(|| busy.into_iter().for_each(|mut it| drop(it.wait())));
    ended.await.expect("no panic");
    let notices = cell.goes_on().await;
    assert!(
        notices.contains("the cell is paused") && notices.contains("the cell goes on"),
        "{notices}"
    );
}

#[tokio::test]
async fn heavy_a_cell_outlives_the_loss_of_its_network() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let hosts = Hosts::start("").await;
    let kernel = on_h1(hosts.kernel().await).await;
    let cell = Counting::start(&kernel, hosts.client_of(&["h2"]), "", hosts.path("a")).await;
    let outages = Barrier::ALL
        .into_iter()
        .flat_map(|barrier| [(barrier, 800), (barrier, 2_000)]);
    for (barrier, ms) in outages.chain([(Barrier::Cut, 30_000), (Barrier::Refused, 10_000)]) {
        hosts.network.outage("h1", barrier, Duration::from_millis(ms)).await;
        hosts.whole().await;
    }
    cell.goes_on().await;
    hosts.end().await;
}

#[tokio::test]
async fn heavy_the_only_replica_is_never_paused() {
    let extra = "[cluster]\nreplicas = 1\n".to_owned();
    let cluster = Cluster::shaped(Shape {
        nodes: 1,
        extra,
        ..Shape::default()
    })
    .await;
    let kernel = cluster.kernel().await;
    let cell = Counting::start(&kernel, cluster.client(), "%%gpu 1\n", cluster.path("a")).await;
    let frozen = cluster.node("h1").freeze().await;
    stays("the cell runs", Duration::from_secs(12), async || {
        !cell.stands_still().await
    })
    .await;
    frozen.wake().await;
    assert_eq!(cell.goes_on().await, "");
}

#[tokio::test]
async fn an_interrupt_ends_the_wait_for_a_silent_host() {
    let cluster = Cluster::start().await;
    let kernel = on_h1(cluster.kernel().await).await;
    let cell = Counting::start(&kernel, cluster.client_of("h2"), "", cluster.path("a")).await;
    let (frozen, trace) = (cluster.node("h1").freeze().await, cell.trace.clone());
    holds("h1 is suspected", LONG, async || {
        cluster.log("h2").contains("to=Suspected")
    })
    .await;
    Kernel::new(cluster.client_of("h2"), kernel.id.clone())
        .interrupt()
        .await;
    let (outcome, mut notebook) = cell.outcome().await;
    let error = outcome.error().expect("it is cut");
    assert!(
        error
            .evalue
            .starts_with("NB0401: the host that ran this cell did not answer"),
        "{error:?}"
    );
    notebook.ok(&trace.cell(10)).await;
    frozen.wake().await;
    cluster.whole().await;
    kernel.settled().await;
    assert_eq!(trace.assert_no_overlap(), 2);
    assert_eq!(notebook.value("[before, 'count' in dir()]").await, json!([7, false]));
}

#[tokio::test]
async fn heavy_a_killed_node_on_another_machine_is_not_waited_for() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let mut hosts = Hosts::start("").await;
    let kernel = on_h1(hosts.kernel().await).await;
    let cell = Counting::start(&kernel, hosts.client_of(&["h2"]), "", hosts.path("a")).await;
    hosts.kill_9("h1");
    let (outcome, mut notebook) = cell.outcome().await;
    let error = outcome.error().expect("it is cut");
    assert!(error.evalue.contains("its node has ended"), "{error:?}");
    assert!(!outcome.stderr().contains("NB0418"), "{}", outcome.stderr());
    assert_eq!(notebook.value("before").await, json!(7));
    hosts.end().await;
}
