//! A cluster changes while it runs: a host is serviced, settings are set, sessions gain replicas, files are read again.

use std::fs;

use nbos::client::{Client, Framing, StartOptions};
use nbos::state_dir::StateDir;
use nbos_integration::{Cluster, Kernel, LONG, Person, SHORT, Shape, holds, stays};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use crate::faults::sigstop::counts_as_down;
use crate::faults::silence::{Counting, on_h1};

fn shape(nodes: usize, extra: &str) -> Shape {
    Shape {
        nodes,
        extra: extra.to_owned(),
        ..Shape::default()
    }
}

/// Runs a command that must succeed, and gives its output.
async fn does(cluster: &Cluster, line: &str) -> String {
    let ended = cluster.nbos(&line.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
    ended.stdout + &ended.stderr
}

async fn has_replicas(kernel: &Kernel, count: usize) {
    holds("the kernel has its replicas", LONG, async || {
        let record = kernel.record().await;
        record.replicas.len() == count && record.moves.is_empty()
    })
    .await;
}

/// SIGHUP. Returns when the node has logged these words once more.
async fn hang_up(cluster: &Cluster, name: &str, words: &str) {
    let said = || cluster.log(name).matches(words).count();
    let (before, pid) = (said(), Pid::from_raw(cluster.node(name).pid().cast_signed()));
    kill(pid, Signal::SIGHUP).expect("the node runs");
    holds(words, LONG, async || said() > before).await;
}

#[tokio::test]
async fn one_of_three_hosts_is_drained_and_comes_back() {
    let cluster = Cluster::start().await;
    let kernel = on_h1(cluster.kernel().await).await;
    assert!(does(&cluster, "drain h1").await.contains("the cells have left host h1"));
    assert_ne!(kernel.executor().await, "h1");
    let fresh = cluster.kernel().await;
    fresh.visit().await.ok("%%gpu 1\nx = 1").await;
    assert_ne!(fresh.executor().await, "h1");
    let left = cluster.client().drain("h1").await.expect("an answer");
    assert!(
        left["left"][0]["why"]
            .as_str()
            .is_some_and(|why| why.starts_with("NB0246"))
    );

    does(&cluster, "drain h1 --undo").await;
    fresh.handover(Some("h1")).await;
    assert_eq!(fresh.visit().await.value("x").await, json!(1));
}

#[tokio::test]
async fn heavy_a_kernel_starts_while_one_of_three_hosts_is_lost() {
    let cluster = Cluster::start().await;
    let gone = cluster.node("h3").kill_for_good().await;
    counts_as_down(&cluster, "h3").await;
    // A host that is down counts as lost after 2.5 s, which no answer shows.
    stays("h3 is away", std::time::Duration::from_secs(3), async || {
        let hosts = cluster.client().hosts(SHORT).await.expect("the hosts");
        !hosts.iter().any(|host| host.name == "h3" && host.is_up())
    })
    .await;
    let started = cluster.client().start_kernel(&StartOptions::default()).await;
    let kernel = Kernel::new(cluster.client(), started.expect("a kernel").id);
    kernel.visit().await.ok("x = 1").await;
    gone.back().await;
    assert_eq!(kernel.settled().await.replicas.len(), 3);
}

#[tokio::test]
async fn heavy_limits_groups_and_prices_are_set_for_all_gateways() {
    let mut cluster = Cluster::shaped(shape(3, "[[users.limits]]\nkernels = 5\ngpus = 3\n")).await;
    let ada = Person::at(&cluster, "h3", "ada").await;
    does(&cluster, "settings group vision ada bob").await;
    does(&cluster, "settings limit --group vision kernels=1").await;
    does(&cluster, "settings price 2.5 --currency EUR").await;
    let (_kernel, mut cells) = ada.opens("a.ipynb").await;
    let refused = ada.client.start_kernel(&StartOptions::default()).await;
    assert!(refused.is_err_and(|error| error.to_string().contains("1 of the 1 kernels of group vision")));
    does(&cluster, "settings limit --user ada gpus=1").await;
    holds("the hosts know the limit", LONG, async || {
        let outcome = cells.run(&nbos::client::Execute::new("%%gpu 2\npass")).await;
        outcome.error().is_some_and(|error| error.evalue.contains("NB0640"))
    })
    .await;

    let shown = does(&cluster, "settings show").await;
    assert!(
        shown.contains("gpus=3 kernels=5") || shown.contains("kernels=5 gpus=3"),
        "{shown}"
    );
    assert!(shown.contains("2.5 EUR"), "{shown}");
    cells.ok("%%gpu 1\npass").await;
    holds("the lease has a cost", LONG, async || {
        does(&cluster, "usage").await.contains("EUR")
    })
    .await;
    for line in [
        "settings limit gpu=1",
        "settings limit gpus=1.5",
        "settings limit --group nobody gpus=1",
        "settings group a,b ada",
        "settings replicas 4",
        "settings replicas 0",
    ] {
        let ended = cluster.nbos(&line.split(' ').collect::<Vec<_>>()).await;
        assert!(
            ended.code == Some(1) && ended.stderr.contains("NB0504"),
            "{line}: {ended:?}"
        );
    }
    cluster.kill_9_everything().await;
    cluster.up().await;
    assert_eq!(does(&cluster, "settings show").await, shown);
    assert!(!does(&cluster, "settings reset").await.contains("vision"));
}

#[tokio::test]
async fn heavy_changes_at_several_gateways_at_once_all_count() {
    let cluster = Cluster::start().await;
    let change = async |number: usize| {
        let change = json!({"limits": {"user": format!("user{number}"), "gpus": number}});
        let client = cluster.client_of(["h1", "h2", "h3"][number % 3]);
        client.post("/api/cluster/settings", &change, LONG).await
    };
    let answers = futures_util::future::join_all((0..9).map(change)).await;
    assert!(answers.iter().all(Result::is_ok), "{answers:?}");
    holds("all changes are there", LONG, async || {
        does(&cluster, "settings show").await.matches("limits of user").count() == 9
    })
    .await;
}

#[tokio::test]
async fn heavy_a_session_gains_replicas_while_its_cell_runs_and_outlives_its_first_host() {
    let cluster = Cluster::shaped(shape(3, "[cluster]\nreplicas = 1\n")).await;
    let kernel = cluster.kernel().await;
    kernel.visit().await.ok("big = bytes(range(256)) * 20_000").await;
    let first = kernel.executor().await;
    let gateway = cluster.client_of(cluster.other_than(&[&first]).name());
    let cell = Counting::start(&kernel, gateway.clone(), "", cluster.path("a")).await;
    does(&cluster, "settings replicas 3").await;
    has_replicas(&kernel, 3).await;
    cell.goes_on().await;
    assert_eq!(cluster.kernel().await.record().await.replicas.len(), 3);

    let _gone = cluster.node(&first).kill_for_good().await;
    let kept = kernel.notebook(gateway).value("[len(big), count > 50]").await;
    assert_eq!(kept, json!([5_120_000, true]));
}

#[tokio::test]
async fn heavy_a_witness_keeps_no_python_and_lets_the_session_outlive_either_other_host() {
    let cluster = Cluster::shaped(shape(3, "[cluster]\nwitnesses = ['h1']\n")).await;
    let kernel = cluster.kernel().await;
    let mut notebook = kernel.notebook(cluster.client_of("h1"));
    notebook.ok("big = bytes(range(256)) * 20_000; n = 0").await;
    let has_no_python = async || {
        let record = kernel.record().await;
        let witness = record.replicas.iter().find(|replica| replica.host == "h1");
        witness.is_some_and(|replica| replica.role == "standby" && replica.pid.is_none())
    };
    holds("the witness has no Python", LONG, &has_no_python).await;
    for lost in ["h2", "h3"] {
        let gone = cluster.node(lost).kill_for_good().await;
        notebook.ok("n += 1; big += b'x'").await;
        notebook.ok("n += 1").await;
        assert_ne!(kernel.executor().await, "h1");
        assert!(has_no_python().await);
        gone.back().await;
        cluster.whole().await;
    }
    assert_eq!(notebook.value("[n, len(big)]").await, json!([4, 5_120_002]));
}

#[tokio::test]
async fn sighup_reads_the_file_the_token_and_the_certificate_again_or_nothing() {
    let extra =
        "[cluster]\nreplicas = 1\n[gateway]\ntls = { cert = 'cert.pem', key = 'key.pem' }\n[prices]\ngpu_hour = 1.5\n";
    let mut cluster = Cluster::prepared(&shape(1, extra));
    let renew = |cluster: &Cluster| {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
        fs::write(cluster.path("cert.pem"), made.cert.pem()).expect("a file");
        fs::write(cluster.path("key.pem"), made.signing_key.serialize_pem()).expect("a file");
        made.cert.der().to_vec()
    };
    let old = renew(&cluster);
    cluster.up().await;
    let (connection, state) = (
        cluster.connection(),
        StateDir::open(&cluster.state_dir()).expect("its state"),
    );
    let client = |token: &str, certificate: &[u8]| {
        let client = Client::at(&connection.urls[0], token);
        client.expect("an address").trusting(certificate)
    };
    let price = async |token: &str, certificate: &[u8]| {
        let shown = client(token, certificate).settings().await;
        shown.map(|shown| shown.rules.prices.gpu_hour).ok()
    };
    let before = client(&connection.token, &old);
    let id = before
        .start_kernel(&StartOptions::default())
        .await
        .expect("a kernel")
        .id;
    let mut open = before.connect(&id, Framing::V1).await.expect("a connection");
    assert!(open.execute("x = 5").await.is_ok());

    let (new, token, file) = (renew(&cluster), "another token", state.running_config());
    fs::write(state.secret_file("token").expect("its place"), token).expect("a file");
    let text = fs::read_to_string(&file).expect("the nodes' file");
    fs::write(&file, text.replace("gpu_hour = 1.5", "gpu_hour = -1")).expect("a file");
    hang_up(&cluster, "h1", "NB0243").await;
    assert_eq!(price(&connection.token, &old).await, Some(1.5));

    fs::write(
        &file,
        text.replace("gpu_hour = 1.5", "gpu_hour = 4.0") + "[cells]\npatience = 9\n",
    )
    .expect("a file");
    hang_up(&cluster, "h1", "files read again").await;
    assert!(
        cluster
            .node("h1")
            .logs("only after a restart")
            .await
            .contains("[cells]")
    );
    assert_eq!(price(token, &new).await, Some(4.0));
    assert_eq!(
        (price(&connection.token, &new).await, price(token, &old).await),
        (None, None)
    );
    assert!(
        open.execute("x = 6").await.is_err(),
        "the old token's connection is closed"
    );
    assert_eq!(
        Kernel::new(client(token, &new), id).visit().await.value("x").await,
        json!(5)
    );
}

#[tokio::test]
async fn check_finds_mistakes_warns_of_two_replicas_and_knows_what_needs_a_restart() {
    let place = Cluster::prepared(&Shape::default());
    let running = fs::read_to_string(place.path("cluster.toml")).expect("cluster.toml");
    for (more, code, words) in [
        ("[prices]\ngpu_hour = 2", 0, "no change needs a restart"),
        ("[idle]\nsleep_after = 7", 0, "need a restart: [idle]"),
        ("[cluster]\nreplicas = 2", 0, "warning NB0245"),
        ("[cluster]\nwitnesses = ['h9']", 0, "warning NB0124"),
        ("[gateway]\ntls = { cert = 'none', key = 'none' }", 0, "warning NB0553"),
        ("[cluster]\nreplica = 3", 1, "error NB0102"),
        ("[upgrade]\nhold_level = 0", 1, "error NB0241"),
    ] {
        fs::write(place.path("new.toml"), format!("{running}\n{more}\n")).expect("a file");
        let ended = place
            .nbos_alone(&["check", "new.toml", "--against", "cluster.toml"])
            .await;
        let said = format!("{}{}", ended.stdout, ended.stderr);
        assert!(ended.code == Some(code) && said.contains(words), "{more}: {ended:?}");
    }
}
