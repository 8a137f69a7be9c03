//! A backup of a running cluster fills a new one, whatever was killed meanwhile. A backup that cannot be trusted changes nothing.

use std::cell::Cell;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use futures_util::future::{join, join_all};
use nbos::client::{Access, Client, Execute, Framing, StartOptions, UsageQuery};
use nbos_integration::{Cluster, Ended, Kernel, LONG, Person, Shape, eventually, holds, program};
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};

use crate::kernels::packages::WHEEL;

/// The disks that outlive a cluster: the path of its notebooks, and the place of its backups.
struct Site(TempDir);

impl Site {
    fn new() -> Self {
        Self(TempDir::new().expect("a directory"))
    }

    fn notebooks(&self) -> PathBuf {
        self.0.path().join("notebooks")
    }

    fn place(&self) -> String {
        self.0.path().join("backups").display().to_string()
    }

    /// A new cluster with an empty notebook directory, whose nodes are called `{letter}1`, `{letter}2`, ….
    async fn cluster(&self, letter: char, nodes: usize, extra: &str) -> Cluster {
        let _ = fs::remove_dir_all(self.notebooks());
        fs::create_dir(self.notebooks()).expect("the notebook directory");
        let (notebooks, replicas) = (self.notebooks(), nodes.min(3));
        let mut cluster = Cluster::prepared(&Shape {
            nodes,
            extra: format!("[cluster]\nreplicas = {replicas}\n[gateway]\nnotebooks = {notebooks:?}\n{extra}"),
            ..Shape::default()
        });
        let file = fs::read_to_string(cluster.path("cluster.toml")).expect("cluster.toml");
        let renamed = file.replace("name = \"h", &format!("name = \"{letter}"));
        fs::write(cluster.path("cluster.toml"), renamed).expect("cluster.toml");
        cluster.up().await;
        cluster.whole().await;
        cluster
    }

    async fn ok(&self, cluster: &Cluster, command: &str, more: &[&str]) -> String {
        let ended = self.run(cluster, command, more).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        ended.stdout
    }

    async fn run(&self, cluster: &Cluster, command: &str, more: &[&str]) -> Ended {
        cluster.nbos(&[&[command, &self.place()], more].concat()).await
    }

    async fn refused(&self, cluster: &Cluster, command: &str, more: &[&str], code: &str) {
        let ended = self.run(cluster, command, more).await;
        let has_code = ended.stderr.starts_with(&format!("error {code}: "));
        assert!(ended.code == Some(1) && has_code, "{ended:?}");
    }

    /// The files of the backups, the largest last.
    fn files(&self, folder: &str) -> Vec<PathBuf> {
        let below = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().map(|it| it.path());
        let all = below(&Path::new(&self.place()).join(folder)).flat_map(|it| below(&it).chain([it]));
        let mut files: Vec<PathBuf> = all.filter(|path| path.is_file()).collect();
        files.sort_by_key(|path| path.metadata().map(|it| it.len()).ok());
        files
    }
}

const FILLS: &str =
    "import hashlib, os; n = 41; big = bytearray(os.urandom(5_000_000)); open('.kept', 'wb').write(big)";
const SHOWS: &str = "[n, hashlib.sha1(big).hexdigest(), open('.kept', 'rb').read() == big]";

#[tokio::test]
async fn a_backup_fills_a_cluster_with_other_names_unless_it_is_damaged_or_newer() {
    let site = Site::new();
    let old = site.cluster('h', 3, "").await;
    let ada = Person::at(&old, "h1", "ada").await;
    fs::create_dir_all(site.notebooks().join("users/ada")).expect("her home");
    fs::write(site.notebooks().join("users/ada/a.ipynb"), "{}").expect("her notebook");
    let (kernel, mut cells) = ada.opens("a.ipynb").await;
    cells.ok(&format!("%%gpu 1\n{FILLS}")).await;
    let shown = cells.value(SHOWS).await;
    let shared = ada.client.share(&kernel.id, "bob", Some(Access::Read)).await;
    shared.expect("a share");
    let layout = json!({"data": {"open": "a"}, "metadata": {"id": "w"}}).to_string();
    let saved = ada.http.send("PUT", "/lab/api/workspaces/w", layout.as_bytes()).await;
    assert_eq!(saved.status, 204);
    let leases = async |client: &Client| {
        client
            .usage_records(&UsageQuery::default())
            .await
            .expect("records")
            .len()
    };
    holds("the lease is recorded", LONG, async || leases(&old.client()).await == 1).await;
    holds("a limit is set", LONG, async || {
        old.nbos(&["settings", "limit", "gpus=3"]).await.code == Some(0)
    })
    .await;
    site.ok(&old, "backup", &[]).await;
    let first = site.files("chunks").len();
    site.ok(&old, "backup", &["--keep", "1"]).await;
    assert_eq!((site.files("backups").len(), site.files("chunks").len()), (1, first));
    site.refused(&old, "backup", &["--token", &ada.token], "NB0133").await;
    site.refused(&old, "restore", &[], "NB0184").await;
    drop((cells, old));

    let new = site.cluster('m', 1, "").await;
    let (head, chunk) = (
        site.files("backups").remove(0),
        site.files("chunks").pop().expect("a chunk"),
    );
    let newer = fs::read_to_string(&head)
        .expect("the head")
        .replace("\"format\":1", "\"format\":2");
    for (path, bad, code) in [
        (&chunk, "other", "NB0180"),
        (&head, "", "NB0180"),
        (&head, &newer, "NB0181"),
    ] {
        let good = fs::read(path).expect("the file");
        fs::write(path, bad).expect("the damage");
        site.refused(&new, "backup", &["--verify"], code).await;
        site.refused(&new, "restore", &[], code).await;
        fs::write(path, good).expect("the repair");
    }
    assert!(new.client().tokens().await.expect("tokens").is_empty() && leases(&new.client()).await == 0);
    assert!(new.client().cluster_kernels().await.expect("kernels").is_empty());
    assert_eq!(fs::read_dir(site.notebooks()).expect("notebooks").count(), 0);

    site.ok(&new, "restore", &[]).await;
    assert!(site.ok(&new, "restore", &[]).await.contains("restored already"));
    let ada = Client::at(&new.connection().urls[0], &ada.token).expect("an address");
    let sessions = ada.get("/api/sessions", LONG).await.expect("her token counts");
    assert_eq!(
        [&sessions[0]["path"], &sessions[0]["kernel"]["id"]],
        ["a.ipynb", &kernel.id]
    );
    assert_eq!(
        ada.shares(&kernel.id).await.expect("shares").get("bob"),
        Some(&Access::Read)
    );
    let layout = ada.get("/lab/api/workspaces/w", LONG).await.expect("her layout");
    assert_eq!((&layout["data"], leases(&ada).await), (&json!({"open": "a"}), 1));
    let limits = ada.limits(None).await.expect("her limits");
    assert_eq!(json!(limits)[0]["most"], 3);
    assert_eq!(Kernel::new(ada, kernel.id).visit().await.value(SHOWS).await, shown);
}

#[tokio::test]
async fn heavy_counting_sessions_and_a_long_cell_come_back_in_states_that_they_had() {
    let site = Site::new();
    let old = site.cluster('h', 4, "").await;
    let long = old.kernel().await;
    let mut waits = long.visit().await;
    waits.ok("import os, time; x = 'before'").await;
    let go_on = site.0.path().join("go-on");
    let begun = site.0.path().join("begun");
    let code = format!("x = 'during'; open({begun:?}, 'w')\nwhile not os.path.exists({go_on:?}): time.sleep(0.05)");
    let kernels = join_all((0..3).map(|_| old.kernel())).await;
    let (counts, is_taken) = ([0; 3].map(Cell::new), Cell::new(false));
    // Each cell replaces a large variable, so the chunks of a state are garbage a moment later.
    let counting = join_all(kernels.iter().zip(&counts).map(async |(kernel, count)| {
        let mut cells = kernel.visit().await;
        cells.ok("n = 0; seen = []").await;
        while !is_taken.get() {
            cells
                .ok("n += 1; seen.append(n); big = bytearray(b'%09d' % n * 20_000)")
                .await;
            count.set(count.get() + 1);
        }
    }));
    let taking = async {
        holds("all work", LONG, async || {
            begun.exists() && counts.iter().all(|it| it.get() > 5)
        })
        .await;
        let before = counts.each_ref().map(Cell::get);
        // One of the sessions moves to another host meanwhile.
        let (_, moved) = join(site.ok(&old, "backup", &[]), old.nbos(&["migrate", &kernels[0].id])).await;
        assert_eq!(moved.code, Some(0), "{moved:?}");
        is_taken.set(true);
        fs::write(&go_on, "").expect("the long cell may end");
        before
    };
    let (before, _) = join(taking, join(counting, waits.ok(&code))).await;
    drop((waits, old));

    let new = site.cluster('m', 3, "").await;
    site.ok(&new, "restore", &[]).await;
    for ((kernel, before), last) in kernels.into_iter().zip(before).zip(counts) {
        let mut cells = Kernel::new(new.client(), kernel.id).visit().await;
        let n = cells.value("n").await.as_u64().expect("a count");
        assert!((before..=last.get()).contains(&n), "{before} <= {n} <= {last:?}");
        cells
            .ok("assert seen == list(range(1, n + 1)) and big == b'%09d' % n * 20_000")
            .await;
    }
    assert_eq!(
        Kernel::new(new.client(), long.id).visit().await.value("x").await,
        "before"
    );
}

#[tokio::test]
async fn heavy_sleeping_sessions_and_packages_are_copied_and_restored_without_python() {
    let site = Site::new();
    let sleepy = "[idle]\nsleep_after = 1\n[kernel]\ntake_files = TAKES\n";
    // The packages are in the node's directory, or in the index of files.
    for takes_files in ["false", "true"] {
        let extra = sleepy.replace("TAKES", takes_files);
        let mut cluster = site.cluster('h', 3, &extra).await;
        let options = StartOptions {
            path: Some(site.notebooks().display().to_string()),
            ..StartOptions::default()
        };
        let kernel = cluster.kernel_with(&options).await;
        let mut cells = kernel.visit().await;
        cells.ok(&format!("{WHEEL}\ninstall('1.0')\n{FILLS}")).await;
        cells.ok("import hello; greeting = hello.Greeting()").await;
        let shown = cells.value(SHOWS).await;
        drop(cells);
        cluster.hibernating(3, LONG).await;
        site.ok(&cluster, "backup", &[]).await;
        let asleep = async |cluster: &Cluster| {
            let record = Kernel::new(cluster.client(), kernel.id.clone()).record().await;
            record.replicas.iter().all(|replica| replica.pid.is_none())
        };
        assert!(asleep(&cluster).await);

        // The packages name the state directory, so the new cluster has the same one.
        cluster.stop().await;
        for dir in [cluster.state_dir(), site.notebooks()] {
            fs::remove_dir_all(dir).expect("the disk is lost");
        }
        fs::create_dir(site.notebooks()).expect("the notebook directory");
        cluster.up().await;
        site.ok(&cluster, "restore", &[]).await;
        assert!(asleep(&cluster).await);
        let kernel = Kernel::new(cluster.client(), kernel.id);
        let mut cells = kernel.visit().await;
        assert_eq!(cells.value(SHOWS).await, shown);
        assert_eq!(cells.value("greeting.text").await, "hello 1.0");
        kernel.delete().await;
        let mut other = cluster.kernel_with(&options).await.open(Framing::V1).await;
        assert_eq!(other.value("__import__('hello').VERSION").await, "1.0");

        site.ok(&cluster, "restore", &["--kernel", &kernel.id[..8]]).await;
        assert_eq!(kernel.visit().await.value(SHOWS).await, shown);
    }
}

/// Runs a command through a proxy, which stops before the request with this number. `fault` then acts, and says whether the command is
/// killed. Returns how the command ended if it made fewer requests, or was not killed.
async fn stopped_at(
    (site, cluster): (&Site, &Cluster),
    command: &[&str],
    number: usize,
    fault: impl AsyncFnOnce() -> Victim,
) -> Option<(bool, std::process::Output)> {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let proxy = format!("http://{}", listener.local_addr().expect("its address"));
    let (connection, (asks, mut requests)) = (cluster.connection(), mpsc::channel::<oneshot::Sender<()>>(1));
    let gateway = connection.urls[0].replace("http://", "");
    let _proxy = nbos::supervision::spawn_scoped(async move {
        let mut links = tokio::task::JoinSet::new();
        while let Ok((client, _)) = listener.accept().await {
            links.spawn(forward(client, gateway.clone(), asks.clone()));
        }
    });
    let mut child = tokio::process::Command::new(program());
    child
        .args([command[0], &site.place(), "--url", &proxy])
        .args(&command[1..]);
    child.env("NBOS_TOKEN", &connection.token).kill_on_drop(true);
    let child = child.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut ended = Box::pin(child.expect("the command starts").wait_with_output());
    let (mut seen, mut fault) = (0, Some(fault));
    loop {
        tokio::select! {
            output = &mut ended => return Some((fault.is_none(), output.expect("its output"))),
            Some(go_on) = requests.recv() => {
                seen += 1;
                if let Some(fault) = fault.take_if(|_| seen == number) && fault().await == Victim::Command {
                    return None;
                }
                let _ = go_on.send(());
            }
        }
    }
}

#[derive(PartialEq)]
enum Victim {
    Command,
    Node,
}

async fn forward(mut client: TcpStream, gateway: String, asks: mpsc::Sender<oneshot::Sender<()>>) -> Option<()> {
    let mut gateway = TcpStream::connect(gateway).await.ok()?;
    let ((mut from, mut back), (mut answers, mut to)) = (client.split(), gateway.split());
    let requests = async {
        let mut piece = vec![0; 1 << 16];
        loop {
            let read = from.read(&mut piece).await.ok().filter(|read| *read > 0)?;
            if ["GET /", "PUT /", "POST /", "DELETE /"]
                .iter()
                .any(|it| piece[..read].starts_with(it.as_bytes()))
            {
                let (go_on, may) = oneshot::channel();
                asks.send(go_on).await.ok()?;
                may.await.ok()?;
            }
            to.write_all(&piece[..read]).await.ok()?;
        }
    };
    tokio::select! {
        ended = requests => ended,
        _ = tokio::io::copy(&mut answers, &mut back) => None,
    }
}

#[tokio::test]
async fn heavy_the_command_or_a_node_is_killed_at_every_step_of_a_backup_and_a_restore() {
    let (site, extra) = (Site::new(), "[kernel]\ntake_files = true\n");
    let old = site.cluster('h', 3, extra).await;
    let token = Person::at(&old, "h1", "ada").await.token;
    let kernel = old.kernel().await;
    let mut notebook = kernel.program(old.client());
    notebook.ok(&FILLS.replace("5_000_000", "500_000")).await;
    let shown = notebook.value(SHOWS).await;
    let kill_command = async || Victim::Command;
    for step in 1.. {
        match stopped_at((&site, &old), &["backup", "--full"], step, kill_command).await {
            None => assert!(site.files("backups").is_empty(), "a backup exists before step {step}"),
            Some((_, output)) => {
                assert!(output.status.success() && step > 8, "step {step}: {output:?}");
                break;
            }
        }
    }
    for (step, node) in (2..).zip(["h1", "h2", "h3"].iter().cycle()) {
        let kill_node = async || {
            old.node(node).kill_9();
            Victim::Node
        };
        let ended = stopped_at((&site, &old), &["backup", "--full"], step, kill_node).await;
        let (was_killed, output) = ended.expect("the command goes on");
        assert!(output.status.success(), "{node} at step {step}: {output:?}");
        old.whole().await;
        site.ok(&old, "backup", &["--verify"]).await;
        if !was_killed {
            break;
        }
    }
    assert_eq!(notebook.value(SHOWS).await, shown);
    drop((notebook, old));

    let new = site.cluster('m', 3, extra).await;
    for step in 1.. {
        if let Some((_, output)) = stopped_at((&site, &new), &["restore"], step, kill_command).await {
            assert!(output.status.success() && step > 8, "step {step}: {output:?}");
            break;
        }
    }
    let ada = Client::at(&new.connection().urls[0], &token).expect("an address");
    ada.get("/api/me", LONG).await.expect("her token counts");
    assert_eq!(
        Kernel::new(new.client(), kernel.id).visit().await.value(SHOWS).await,
        shown
    );
}

#[tokio::test]
async fn heavy_a_file_that_is_renamed_at_any_step_is_in_the_backup() {
    let site = Site::new();
    let cluster = site.cluster('h', 1, "").await;
    let file = |step: usize| site.notebooks().join(format!("{step}.ckpt"));
    fs::write(file(0), "weights").expect("a file");
    let count = |said: &str| said.split([',', ';']).nth(1).map(str::to_owned);
    let all = count(&site.ok(&cluster, "backup", &[]).await).expect("the number of files");
    for step in 1.. {
        let rename = async || {
            fs::rename(file(step - 1), file(step)).expect("it is there");
            Victim::Node
        };
        let ended = stopped_at((&site, &cluster), &["backup", "--full"], step, rename).await;
        let (was_renamed, output) = ended.expect("the command goes on");
        let said = String::from_utf8_lossy(&output.stdout);
        assert_eq!(count(&said).as_ref(), Some(&all), "step {step}: {said}");
        if !was_renamed {
            break;
        }
    }
}

#[tokio::test]
async fn heavy_a_schedule_keeps_the_newest_backups_and_a_full_one_heals() {
    let site = Site::new();
    let cluster = site.cluster('h', 1, "").await;
    let mut cells = cluster.kernel().await.visit().await;
    cells.run(&Execute::new(FILLS)).await;
    let mut schedule = tokio::process::Command::new(program());
    schedule.args(["backup", &site.place(), "--every", "1s", "--keep", "2", "--state-dir"]);
    let schedule = schedule
        .arg(cluster.state_dir())
        .stdout(Stdio::null())
        .kill_on_drop(true);
    let mut schedule = schedule.spawn().expect("the schedule starts");
    let first = eventually("a backup is taken", LONG, async || site.files("backups").pop()).await;
    // A node that is away for a moment does not end the schedule.
    cluster.node("h1").kill_9();
    holds("later backups replace it", LONG, async || !first.exists()).await;
    schedule.kill().await.expect("the schedule ends");
    cluster.whole().await;

    fs::write(site.files("chunks").pop().expect("a chunk"), "other").expect("the damage");
    site.refused(&cluster, "backup", &["--verify"], "NB0180").await;
    site.ok(&cluster, "backup", &["--full", "--keep", "2"]).await;
    site.ok(&cluster, "backup", &["--verify"]).await;
    assert_eq!(site.ok(&cluster, "backup", &["--list"]).await.lines().count(), 2);
    let other = cluster
        .nbos(&["backup", &site.notebooks().join("..").display().to_string()])
        .await;
    assert!(other.stderr.starts_with("error NB0182: "), "{other:?}");
}

#[tokio::test]
async fn heavy_a_session_with_a_lost_chunk_is_named_and_the_rest_is_kept() {
    let site = Site::new();
    let cluster = site.cluster('h', 1, "").await;
    let (whole, broken) = (cluster.kernel().await, cluster.kernel().await);
    whole.visit().await.ok("n = 1").await;
    broken
        .visit()
        .await
        .ok("import os; big = bytearray(os.urandom(1_000_000))")
        .await;
    let lost = std::process::Command::new("find")
        .arg(cluster.node_dir("h1").join("objects"))
        .args(["-type", "f", "-size", "+500k", "-delete"])
        .status();
    assert!(lost.expect("find runs").success());
    let ended = site.run(&cluster, "backup", &[]).await;
    let names_it = ended
        .stdout
        .contains(&format!("not in the backup: kernel {}", broken.id));
    assert!(names_it && ended.stderr.starts_with("error NB0183: "), "{ended:?}");
    assert!(site.ok(&cluster, "backup", &["--verify"]).await.contains("1 sessions"));
}
