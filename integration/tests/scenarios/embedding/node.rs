//! A node in another program: those of `runtime/examples`, whose `main` knows nothing of guards, and this one.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use nbos::Node;
use nbos::client::{Client, Event, Execute, Framing, Host, KernelSession, StartOptions};
use nbos::config::ClusterConfig;
use nbos::node::NodePaths;
use nbos::plugin::{
    Description, Device, GpuDevice, GpuError, GpuOptions, HostProvider, NodeName, Occupancy, Provided, ProviderFuture,
    Reading,
};
use nbos::python::PythonEnv;
use nbos::secrets::Secrets;
use nbos::state_dir::StateDir;
use nbos::stop::Stop;
use nbos::supervision::{Status, TreeNode};
use nbos_integration::{Cluster, LONG, MARK, SHORT, Shape, eventually, free_ports, marked, program, within};

use crate::repository::tidy::files;

/// The example at work in the directory of a cluster that is never started.
fn example(place: &Cluster, name: &str, arguments: &[&str]) -> Child {
    let example = program().with_file_name("examples").join(name);
    let file = |name| File::create(place.path(name)).expect("a file for the output");
    Command::new(example)
        .args(arguments)
        .env(MARK, place.mark())
        .env("TMPDIR", place.path("tmp"))
        .current_dir(place.path(""))
        .stdin(Stdio::null())
        .stdout(file("stdout"))
        .stderr(file("stderr"))
        .spawn()
        .expect("the example starts; build it first: cargo build --workspace --examples")
}

async fn nothing_is_left(place: &Cluster) {
    let is_clean = || fs::read_dir(place.path("tmp")).is_ok_and(|mut sockets| sockets.next().is_none());
    eventually("no process and no socket is left", SHORT, async || {
        (marked(place.mark()).is_empty() && is_clean()).then_some(())
    })
    .await;
}

/// Runs an example to its end, and returns what it has printed.
async fn printed_by(name: &str, arguments: &[&str]) -> String {
    let place = Cluster::prepared(&Shape::default());
    let mut example = example(&place, name, arguments);
    let ended = eventually("the example ends", LONG, async || example.try_wait().ok().flatten()).await;
    let read = |name| fs::read_to_string(place.path(name)).unwrap_or_default();
    assert!(ended.success(), "{}", read("stderr"));
    nothing_is_left(&place).await;
    read("stdout")
}

#[tokio::test]
async fn the_example_runs_a_cell_and_leaves_nothing_running() {
    assert_eq!(printed_by("one_cell", &["print(6 * 7)"]).await, "42\n");
}

#[tokio::test]
async fn an_actor_of_ones_own_bills_every_lease_once_across_its_panic() {
    let printed = printed_by("billing", &[]).await;
    assert_eq!(
        printed,
        "admin has had 2 leases\nh1/plugins/billing was restarted 1 time\n"
    );
}

#[tokio::test]
async fn a_policy_of_ones_own_places_the_kernel() {
    let printed = printed_by("own_policy", &[]).await;
    assert_eq!(printed, "the policy has placed a kernel on 1 host\n42\n");
}

#[tokio::test]
async fn a_login_of_ones_own_lets_its_users_in_and_no_others() {
    let printed = printed_by("own_login", &[]).await;
    assert_eq!(printed, "key-of-ada: a kernel of ada\nkey-of-eve: status 401\n");
}

#[test]
fn the_examples_are_short() {
    let mut examples = files(".rs");
    examples.retain(|path, _| path.starts_with("runtime/examples/"));
    assert!(examples.values().all(|text| text.lines().count() < 80));
    assert!(examples["runtime/examples/one_cell.rs"].lines().count() <= 40);
}

#[tokio::test]
async fn the_guard_ends_the_cell_of_an_embedder_that_is_killed() {
    let place = Cluster::prepared(&Shape::default());
    let began = place.path("began");
    let cell = format!(
        "import subprocess\nsubprocess.run(['sh', '-c', 'touch {}; sleep 600'])",
        began.display()
    );
    let mut example = example(&place, "one_cell", &[&cell]);
    eventually("the cell runs", LONG, async || began.exists().then_some(())).await;
    example.kill().expect("the example is killed");
    example.wait().expect("the example has ended");
    nothing_is_left(&place).await;
}

async fn start(state: &Path) -> Node {
    let mut config = ClusterConfig::single_node().expect("a configuration");
    config.nodes[0].gpus = Some(GpuOptions::Simulated(1));
    // Processes that start ahead would change the number of tasks at any time.
    config.kernel.pool = nbos_python::PoolPolicy::Minimum { size: 0 };
    config.kernel.take_files = Some(true);
    config.gateway.notebooks = Some(state.with_file_name("notebooks"));
    fs::create_dir_all(state.with_file_name("notebooks")).expect("a directory");
    let node = Node::builder(config)
        .state_dir(state)
        .start()
        .await
        .expect("the node starts");
    node.ready().await.expect("the node is ready");
    node
}

async fn new_kernel(client: &Client) -> String {
    let options = StartOptions {
        gpus: Some(1),
        ..Default::default()
    };
    client.start_kernel(&options).await.expect("a kernel starts").id
}

async fn result(client: &Client, kernel: &str, code: &str) -> String {
    let mut session = KernelSession::new(client.clone(), kernel, Framing::V1);
    let outcome = within(code, LONG, session.execute(&Execute::new(code)))
        .await
        .expect("the cell is answered");
    assert!(outcome.is_ok(), "{code}: {:?}", outcome.outputs);
    outcome.result().unwrap_or_default().to_owned()
}

/// The threads and children of this process, zombies included, and its open files below `state`.
fn held(state: &Path) -> BTreeSet<String> {
    let entries = |dir| fs::read_dir(dir).expect("/proc").flatten().map(|entry| entry.path());
    let mut held = BTreeSet::new();
    for task in entries("/proc/self/task") {
        let name = fs::read_to_string(task.join("comm")).unwrap_or_default();
        held.insert(format!("thread {} {name}", task.display()));
    }
    for process in entries("/proc") {
        let status = fs::read_to_string(process.join("status")).unwrap_or_default();
        if status.contains(&format!("\nPPid:\t{}\n", std::process::id())) {
            held.insert(format!("child {}", process.display()));
        }
    }
    let files = entries("/proc/self/fd").filter_map(|fd| fs::read_link(fd).ok());
    held.extend(
        files
            .filter(|file| file.starts_with(state))
            .map(|file| format!("file {}", file.display())),
    );
    held
}

/// Waits for a condition, and shows the last state if it does not come.
async fn settles<T: std::fmt::Debug>(what: &str, mut look: impl FnMut() -> T, is_right: impl Fn(&T) -> bool) {
    let began = Instant::now();
    loop {
        let seen = look();
        if is_right(&seen) {
            return;
        }
        assert!(began.elapsed() < SHORT, "not within {SHORT:?}: {what}: {seen:#?}");
        #[expect(clippy::disallowed_methods, reason = "the loop polls a condition")]
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn a_stopped_node_leaves_nothing_and_the_next_one_has_its_sessions() {
    let dir = tempfile::tempdir().expect("a directory");
    let state = dir.path().join("state");
    let before = held(&state);
    let mut kernel = None;
    for life in 1..=2 {
        let node = start(&state).await;
        let second = Node::builder(ClusterConfig::single_node().expect("a configuration"));
        let refused = second
            .state_dir(dir.path().join("other"))
            .start()
            .await
            .expect_err("one node a process");
        assert!(refused.to_string().contains("runs a node already"), "{refused}");
        if kernel.is_none() {
            kernel = Some(new_kernel(node.client()).await);
        }
        let kernel = kernel.as_deref().expect("a kernel");
        let code = "lives = globals().get('lives', 0) + 1; big = bytearray(8 << 20); lives";
        assert_eq!(result(node.client(), kernel, code).await, life.to_string());
        let python = result(node.client(), kernel, "import os; os.getpid()").await;
        node.stop().await.expect("the node stops");

        assert!(!nbos_integration::is_alive(python.parse().expect("a process id")));
        let lock = StateDir::open(&state)
            .expect("the state")
            .lock_node("h1", Duration::ZERO);
        drop(lock.expect("the lock is free"));
        settles("nothing is left", || &held(&state) - &before, BTreeSet::is_empty).await;
    }
}

#[tokio::test]
async fn a_node_that_cannot_start_says_why_and_leaves_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let before = held(dir.path());
    let refusal = async |builder: nbos::node::Builder| {
        let error = builder.state_dir(dir.path()).start().await.expect_err("it is refused");
        nbos::command::describe(&error)
    };
    let config = || ClusterConfig::single_node().expect("a configuration");

    let mut too_many = config();
    too_many.cluster.replicas = 3;
    assert!(refusal(Node::builder(too_many)).await.contains("NB0111"));
    assert!(refusal(Node::builder(config()).name("h2")).await.contains("NB0124"));
    assert!(
        refusal(Node::builder(&*dir.path().join("none.toml")))
            .await
            .contains("NB0101")
    );
    // The gateway starts last, so all other parts run by then.
    let taken = config();
    let _listener = TcpListener::bind(taken.nodes[0].gateway.expect("a gateway")).expect("a free port");
    let told = refusal(Node::builder(taken)).await;
    assert!(told.contains("in use"), "{told}");
    settles("nothing is left", || &held(dir.path()) - &before, BTreeSet::is_empty).await;
}

#[tokio::test]
async fn run_serves_a_program_that_prepares_everything_itself() {
    let dir = tempfile::tempdir().expect("a directory");
    let state = StateDir::open(dir.path()).expect("the state");
    let mut config = ClusterConfig::single_node().expect("a configuration");
    config.nodes[0].gpus = Some(GpuOptions::Simulated(1));
    let python = PythonEnv::prepare(&state, None, &[], &mut |_| {}).expect("a Python");
    let secrets = Secrets::open(&state, None).expect("secrets");
    let url = format!("http://{}", config.nodes[0].gateway.expect("a gateway"));
    let client = Client::at(&url, secrets.token.expose()).expect("a client");
    let (stopper, stop) = Stop::manual();
    let dir = state.node_dir("h1").expect("a directory");
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();

    let node = nbos::node::run(Arc::new(config), "h1", NodePaths { dir, python, stop }, secrets);
    let user = async move {
        let is_up = async || client.hosts(SHORT).await.ok()?.into_iter().find(Host::is_up);
        eventually("the host is up", LONG, is_up).await;
        assert_eq!(result(&client, &new_kernel(&client).await, "6 * 7").await, "42");
        stopper.fire();
    };
    tokio::join!(node, user).0.expect("the node ends well");
    settles("no task is left", tasks, |tasks| *tasks == 0).await;
}

#[derive(Debug)]
struct Card(Description);

impl GpuDevice for Card {
    fn description(&self) -> &Description {
        &self.0
    }

    fn read(&self) -> Result<Reading, GpuError> {
        Ok(Reading::new(Occupancy::Clear))
    }
}

/// A provider that starts real nodes, with the configuration and the secrets of the test's directory.
struct Machines(PathBuf, Mutex<Vec<tokio::process::Child>>);

impl HostProvider for Machines {
    fn start<'a>(&'a self, host: &'a NodeName, mesh: SocketAddr) -> ProviderFuture<'a> {
        Box::pin(async move {
            let mut command = tokio::process::Command::new(program());
            command.args(["node", host.as_str(), "--mesh", &mesh.to_string()]);
            let node = command.current_dir(&self.0).kill_on_drop(true).spawn()?;
            self.1.lock().expect("the lock").push(node);
            Ok(Provided::Done)
        })
    }

    fn stop<'a>(&'a self, _: &'a NodeName, _: SocketAddr) -> ProviderFuture<'a> {
        Box::pin(async { Err("this test keeps its hosts".into()) })
    }
}

#[tokio::test]
async fn gpus_and_a_provider_of_ones_own_serve_a_node_from_a_file() {
    let dir = tempfile::tempdir().expect("a directory");
    let ports = free_ports(3);
    let [mesh, gateway, added] = [0, 1, 2].map(|at| SocketAddr::from(([127, 0, 0, 1], ports[at])));
    let file = dir.path().join("cluster.toml");
    let text = format!(
        "cluster.replicas = 1\npython.packages = []\nscheduler.hosts = {{ min = 2, max = 2, mesh = '{added}' }}\n\
         [[node]]\nname = 'one'\nroles = ['control', 'host', 'gateway']\nmesh = '{mesh}'\ngateway = '{gateway}'\n"
    );
    fs::write(&file, text).expect("cluster.toml is written");
    let device = Device {
        index: 0,
        uuid: "GPU-ours".into(),
        path: None,
    };
    let builder = Node::builder(file.as_path())
        .state_dir(dir.path().join(StateDir::DEFAULT))
        .gpus([Card(Description::new(device, "Our card", 1 << 30))])
        .host_provider(Machines(dir.path().into(), Mutex::default()));
    let node = builder.start().await.expect("the node starts");
    node.ready().await.expect("the node is ready");

    let client = node.client();
    let mut events = node.events().await.expect("events");
    let kernel = new_kernel(client).await;
    let cell = "%%gpu\nimport os; os.environ['NBOS_GPUS']";
    assert_eq!(result(client, &kernel, cell).await, "'GPU-ours'");
    let lease = within("the lease is an event", LONG, async {
        loop {
            if let Event::LeaseEnded(lease) = events.next().await.expect("an event") {
                break lease;
            }
        }
    });
    assert_eq!(lease.await.kernel, kernel);
    let up = async || {
        Some(
            client
                .hosts(SHORT)
                .await
                .ok()?
                .iter()
                .filter(|host| host.is_up())
                .count(),
        )
    };
    eventually("the provider's host is up", LONG, async || {
        up().await.filter(|up| *up == 2)
    })
    .await;
    node.stop().await.expect("the node stops");
}

fn flat(node: TreeNode) -> Vec<TreeNode> {
    let below: Vec<_> = node.children.iter().cloned().flat_map(flat).collect();
    let children = Vec::new();
    [vec![TreeNode { children, ..node }], below].concat()
}

/// ractor ends an actor that has panicked and one that is killed in the same way, without `post_stop`.
#[tokio::test]
async fn heavy_every_child_of_the_tree_can_fail_and_the_node_works_on() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(&dir.path().join("state")).await;
    let (client, tree) = (node.client(), node.tree());
    let kernel = new_kernel(client).await;
    // The cell takes a lease, and stores a chunk and a file.
    let cell = "%%gpu\nn += 1; big = os.urandom(1 << 20); open('n', 'w').write(str(n)); n";
    result(client, &kernel, "import os; n = -1").await;
    result(client, &kernel, cell).await;

    let running = || {
        let all = flat(tree.snapshot()).into_iter().skip(1);
        all.filter(|child| child.status == Status::Running)
            .map(|child| child.path)
            .collect::<BTreeSet<_>>()
    };
    let tasks = || node.runtime().metrics().num_alive_tasks();
    let mut since = (0, Instant::now());
    let steady_for = || {
        if since.0 != tasks() {
            since = (tasks(), Instant::now());
        }
        since.1.elapsed()
    };
    settles("the node is at rest", steady_for, |time| time.as_millis() >= 300).await;
    let (paths, tasks_before) = (running(), since.0);
    let mut failed = BTreeSet::new();
    for path in &paths {
        // Processes and groups are only noted in the tree.
        if tree.kill(path).is_err() {
            continue;
        }
        eprintln!("{path} has failed");
        let child = || flat(tree.snapshot()).into_iter().find(|child| child.path == *path);
        // A kernel's bridge is not restarted: the next client brings a new one.
        let is_back = |child: &Option<TreeNode>| match child {
            Some(child) => child.status == Status::Running && child.restarts > 0,
            None => path.contains("/bridge-"),
        };
        settles("it is restarted", child, is_back).await;
        failed.insert(path.clone());
        assert_eq!(result(client, &kernel, cell).await, failed.len().to_string(), "{path}");
        settles("no loop runs twice", tasks, |tasks| *tasks <= tasks_before).await;
        if path.matches('/').count() == 1 {
            // The root has many children, and rightly ends the node at more than ten failures in ten seconds.
            #[expect(clippy::disallowed_methods, reason = "the time is the rate of the faults")]
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
    assert!(failed.len() >= 40, "only {failed:#?} are actors");
    settles("all children run", || &failed - &running(), BTreeSet::is_empty).await;
    assert_eq!(result(client, &new_kernel(client).await, "6 * 7").await, "42");
    let leases = async || {
        let usage = client.admin("usage/records").await.ok()?;
        (usage.as_array()?.len() > failed.len()).then_some(())
    };
    eventually("all leases are in the accounts", LONG, leases).await;
    node.stop().await.expect("the node stops");
}
