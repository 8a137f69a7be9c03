//! Machines join and leave a running cluster, and nothing is lost.

use std::cell::Cell;
use std::fs;
use std::time::Duration;

use futures_util::future::join_all;
use nbos::client::{Access, Execute, UsageQuery, UserRole};
use nbos_integration::{Fleet, Kernel, LONG, assert_distinct_hosts, eventually, holds, stays, whole};
use nix::sys::signal::Signal;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const ALL: &str = "control,host,gateway";
const ONE_REPLICA: &str = "[cluster]\nreplicas = 1\n";

async fn names(fleet: &Fleet) -> Vec<String> {
    let members = fleet.members().await.members;
    members.into_iter().map(|member| member.name).collect()
}

async fn succeeds(fleet: &Fleet, command: &[&str]) {
    let ended = fleet.nbos(command).await;
    assert_eq!(ended.code, Some(0), "{command:?}: {ended:?}");
}

/// A kernel with `x = 5`, and a token for ada.
async fn with_work(fleet: &Fleet) -> Kernel {
    let kernel = fleet.kernel().await;
    kernel.visit().await.ok("x = 5").await;
    succeeds(fleet, &["token", "add", "ada"]).await;
    kernel
}

/// The work is there, and the control groups take changes: a token, and the booking of a GPU.
async fn has_work(fleet: &Fleet, kernel: &Kernel) {
    let (client, query) = (fleet.client(), UsageQuery::default());
    let records = async || client.usage_records(&query).await.ok().map(|all| all.len());
    let before = eventually("the accounts answer", LONG, async || records().await).await;
    let mut notebook = kernel.program(fleet.client());
    notebook.ok("%%gpu 1\ny = x").await;
    assert_eq!(notebook.value("y").await, json!(5));
    holds("the lease is booked", LONG, async || records().await > Some(before)).await;
    eventually("a token is made", LONG, async || {
        client.add_token("bob", UserRole::User).await.ok()
    })
    .await;
    assert!(client.tokens().await.expect("tokens").iter().any(|it| it.user == "ada"));
}

#[tokio::test]
async fn one_machine_grows_to_three_and_leaves() {
    let mut fleet = Fleet::found(&["h1"], ONE_REPLICA).await;
    let kernel = with_work(&fleet).await;
    let token = fleet.join_token(&["--uses", "2"]).await;
    for name in ["h2", "h3"] {
        fleet.begin_join(name, ALL, &token);
    }
    fleet.voters_are(&["h1", "h2", "h3"]).await;
    fleet.hosts_are_up(3).await;

    let (mut plain, mut answer) = (TcpStream::connect(fleet.mesh("h1")).await.expect("h1"), String::new());
    plain.write_all(b"NBOS").await.expect("a hello begins");
    plain.read_to_string(&mut answer).await.expect("an answer");
    assert_eq!(answer, "NB0208 the links of this cluster are encrypted\n");

    fleet.remove("h1").await;
    fs::remove_file(fleet.path("cluster.toml")).expect("no node needs it");
    fleet.kill_9("h2");
    fleet.boot("h2");
    has_work(&fleet, &kernel).await;
    let listed = fleet.nbos(&["member", "list"]).await.stdout;
    assert!(!listed.contains("h1") && listed.matches(ALL).count() == 2, "{listed}");
    assert_eq!(fleet.client().hosts(LONG).await.expect("hosts").len(), 2);
}

#[tokio::test]
async fn bad_tokens_and_requests_get_one_error_and_change_nothing() {
    let mut fleet = Fleet::found(&["h1"], ONE_REPLICA).await;
    let (expired, used) = (fleet.join_token(&["--ttl", "1s"]).await, fleet.join_token(&[]).await);
    // A node that could not run does not use the token up.
    let squatter = TcpListener::bind(fleet.mesh("h4")).await.expect("a free port");
    fleet.begin_join("h4", "gateway", &used);
    fleet.ends_with("h4", "cannot listen").await;
    drop(squatter);
    fleet.begin_join("h2", "gateway", &used);
    fleet.is_up("h2").await;
    holds("no token is valid any more", LONG, async || {
        let listed = fleet.client().get("/api/cluster/join-tokens", LONG).await;
        listed.is_ok_and(|tokens| {
            tokens
                .as_array()
                .expect("a list")
                .iter()
                .all(|token| token["uses_left"] == 0)
        })
    })
    .await;
    let before = fleet.members().await;
    for (token, code) in [
        ("wrong", "NB0221"),
        ("", "NB0221"),
        (&expired, "NB0222"),
        (&used, "NB0223"),
    ] {
        fleet.begin_join("h3", ALL, token);
        fleet.ends_with("h3", code).await;
        assert!(!fleet.state_dir("h3").join("secrets").exists());
    }
    let taken = fleet.mesh("h2");
    for (command, code) in [
        (&["member", "remove", "h1"][..], "NB0225"),
        (&["member", "remove", "h9"], "NB0229"),
        (&["member", "add", "h3"], "NB0229"),
        (&["member", "add", "h3", "--mesh", &taken], "NB0224"),
        (&["member", "add", "h3", "--mesh", "nowhere"], "NB0504"),
        (&["member", "add", "h3", "--mesh", "0.0.0.0:7601"], "NB0224"),
        (&["join-token", "--uses", "0"], "NB0504"),
    ] {
        let ended = fleet.nbos(command).await;
        assert!(ended.code == Some(1) && ended.stderr.contains(code), "{ended:?}");
    }
    assert_eq!(fleet.members().await, before);
    assert!(!fleet.log("h1").contains(&used) && !fleet.log("h2").contains(&used));

    // A state directory of a node is not given to another cluster.
    fleet.kill_9("h2");
    fs::remove_file(fleet.state_dir("h2").join("nodes/h2/cluster.toml")).expect("its configuration");
    fleet.begin_join("h2", "gateway", &used);
    fleet.ends_with("h2", "NB0228").await;
}

/// Every machine is replaced by one with another name and address, while six sessions count and one cell runs. Each removal has a backup
/// beside it.
#[tokio::test]
async fn heavy_every_machine_is_replaced_while_cells_run() {
    // A drain would interrupt the long cell at once, but a removal waits for it.
    let notebooks = tempfile::tempdir().expect("a directory");
    let gateway = format!("[gateway]\nnotebooks = {:?}\n", notebooks.path());
    let tables = format!("{gateway}[kernel]\ntake_files = true\n[cells]\ndrain_grace = 0\n");
    let mut fleet = Fleet::found(&["h1", "h2", "h3"], &tables).await;
    let (client, id) = (fleet.client(), fleet.members().await.cluster);
    let ada = client.add_token("ada", UserRole::User).await.expect("a token").token;
    let mut kernels = Vec::new();
    for _ in 0..7 {
        kernels.push(fleet.kernel().await);
    }
    let (long, counters) = kernels.split_first().expect("seven kernels");
    client
        .share(&long.id, "ada", Some(Access::Read))
        .await
        .expect("a share");
    let mut patient = long.program(fleet.client());
    patient.ok("open('kept.bin', 'wb').write(b'kept' * 500_000)").await;
    let (first, end) = (long.executor().await, fleet.path("end"));

    let (is_over, acknowledged) = (Cell::new(false), [0; 6].map(Cell::new));
    let counts = join_all(counters.iter().zip(&acknowledged).map(async |(kernel, acknowledged)| {
        let (mut notebook, mut count) = (kernel.program(client.clone()), 0_usize);
        notebook.ok("import os, time; n = 0; seen = []").await;
        while !is_over.get() {
            count += 1;
            // Every fifth cell leaves a usage record, and a variable that travels in chunks.
            let more = match count % 5 {
                1 => "%%gpu 1\nlarge = os.urandom(300_000) + b'%d' % n\n",
                _ => "",
            };
            notebook
                .ok(&format!("{more}time.sleep(0.2); n += 1; seen.append(n)"))
                .await;
            acknowledged.set(count);
        }
        assert_eq!(notebook.value("n").await, json!(count));
        count.div_ceil(5)
    }));
    let cell = format!("import os, time\nwhile not os.path.exists({end:?}): time.sleep(0.1)\nwaited = True");
    let long_cell = async { patient.run_within(&Execute::new(&cell), 6 * LONG).await };
    // A backup, with the counts before and after it.
    let mut backups = Vec::new();
    let mut remove = async |fleet: &mut Fleet, name: &str| {
        let (place, now) = (fleet.path(&format!("without-{name}")), || {
            acknowledged.each_ref().map(Cell::get)
        });
        let (before, taking) = (now(), fleet.nbos(&["backup", &place.display().to_string()]));
        let ((taken, after), ()) = tokio::join!(async { (taking.await, now()) }, fleet.remove(name));
        assert_eq!(taken.code, Some(0), "{taken:?}");
        backups.push((place, before, after));
    };
    let replacing = async {
        let began = std::time::Instant::now();
        // The host of the long cell goes last, and has to wait for that cell.
        let others = ["h1", "h2", "h3"].into_iter().filter(|name| *name != first);
        for (old, new) in others.zip(["h4", "h5"]) {
            fleet.join(new, ALL).await;
            remove(&mut fleet, old).await;
        }
        fleet.join("h6", ALL).await;
        client.remove_member(&first).await.expect("the removal begins");
        holds("only the long cell's replica is left", LONG, async || {
            let removal = client.remove_member(&first).await;
            removal.is_ok_and(|it| it.left.iter().map(|left| &left.kernel).eq([&long.id]))
        })
        .await;
        let rest = Duration::from_secs(120).saturating_sub(began.elapsed());
        stays("the removal waits for a cell of two minutes", rest, async || {
            long.executor().await == first
        })
        .await;
        fs::write(&end, "").expect("the long cell is told to end");
        remove(&mut fleet, &first).await;
        is_over.set(true);
    };
    let (leases, outcome, ()) = tokio::join!(counts, long_cell, Box::pin(replacing));
    assert_eq!(outcome.error(), None);

    fleet.voters_are(&["h4", "h5", "h6"]).await;
    let links = fleet.log("h3").matches("link up peer=h2").count();
    assert!(links >= 2, "the first link, without TLS, was not replaced");
    assert_eq!(fleet.members().await.cluster, id);
    for kernel in &kernels {
        assert_distinct_hosts(&kernel.settled().await, 3);
    }
    let kept = "[waited, open('kept.bin', 'rb').read() == b'kept' * 500_000]";
    assert_eq!(patient.value(kept).await, json!([true, true]));
    let as_ada = fleet.client_with(&["h6"], &ada.expect("its secret"));
    as_ada.cluster_kernel(&long.id).await.expect("her token and her share");
    let leases: usize = leases.into_iter().sum();
    holds(&format!("all {leases} leases are booked"), LONG, async || {
        let records = client.usage_records(&UsageQuery::default()).await;
        records.is_ok_and(|records| records.len() == leases)
    })
    .await;

    ["h4", "h5", "h6"].iter().for_each(|name| fleet.kill_9(name));
    for (place, before, after) in backups {
        fs::remove_dir_all(notebooks.path()).expect("the notebooks' disk is lost");
        fs::create_dir(notebooks.path()).expect("an empty one");
        let new = Fleet::found(&["h1"], &format!("{ONE_REPLICA}{tables}")).await;
        succeeds(&new, &["restore", &place.display().to_string()]).await;
        let restored = |kernel: &Kernel| Kernel::new(new.client(), kernel.id.clone()).program(new.client());
        for (kernel, (before, after)) in counters.iter().zip(before.into_iter().zip(after)) {
            // The cell that was running when the backup ended may be in it, too.
            let had = format!("{before} <= n <= {after} + 1 and seen == list(range(1, n + 1))");
            let whole = "n == 0 or large[300_000:] == b'%d' % ((n - 1) // 5 * 5)";
            let check = format!("assert {had}, n\nassert {whole}");
            restored(kernel).ok(&check).await;
        }
        restored(long)
            .ok("assert open('kept.bin', 'rb').read() == b'kept' * 500_000")
            .await;
    }
}

#[tokio::test]
async fn heavy_a_join_and_a_removal_are_repeated_after_kill_9_at_each_step() {
    let mut fleet = Fleet::found(&["h1", "h2", "h3"], "").await;
    let (kernel, id) = (with_work(&fleet).await, fleet.members().await.cluster);
    let token = fleet.join_token(&[]).await;
    let restart = |fleet: &mut Fleet, names: &[&str]| {
        names.iter().for_each(|name| fleet.kill_9(name));
        names.iter().for_each(|name| fleet.boot(name));
    };

    // The node that is asked dies; then the new one dies when it is admitted, as if the answer had been lost.
    fleet.begin_join("h4", ALL, &token);
    restart(&mut fleet, &["h1"]);
    holds("h4 is admitted", LONG, async || names(&fleet).await.len() == 4).await;
    fleet.kill_9("h4");
    if !fleet.state_dir("h4").join("nodes/h4/consensus").exists() {
        let _ = fs::remove_file(fleet.state_dir("h4").join("nodes/h4/cluster.toml"));
    }
    fleet.begin_join("h4", ALL, &token);
    // The leader, whichever it is, dies while the voters change; then the new voter does.
    holds("h4 has a link", LONG, async || fleet.log("h4").contains("link up")).await;
    restart(&mut fleet, &["h1", "h2", "h3"]);
    fleet.voters_are(&["h1", "h2", "h3", "h4"]).await;
    fleet.kill_9("h4");
    fleet.begin_join("h4", ALL, &token);
    fleet.hosts_are_up(4).await;

    // The leaving node dies when the removal begins, the others while its replica moves, and all when it is empty.
    let client = fleet.client_of("h4");
    let left = async || Some(client.remove_member("h1").await.ok()?.left);
    eventually("the removal begins", LONG, async || left().await).await;
    restart(&mut fleet, &["h1"]);
    holds("the replica moves", LONG, async || {
        left()
            .await
            .is_some_and(|left| left.iter().all(|it| it.state != "waits"))
    })
    .await;
    restart(&mut fleet, &["h2", "h3", "h4"]);
    holds("h1 is empty", LONG, async || {
        left().await.is_some_and(|left| left.is_empty())
    })
    .await;
    restart(&mut fleet, &["h2", "h3", "h4"]);
    fleet.kill_9("h1");
    fleet.is_up("h2").await;
    fleet.remove("h1").await;

    for name in ["h2", "h3", "h4"] {
        holds(&format!("{name} is in the one cluster"), LONG, async || {
            let seen = fleet.client_of(name).members().await;
            seen.is_ok_and(|it| it.cluster == id && it.members.len() == 3 && it.members.iter().all(|it| it.votes))
        })
        .await;
    }
    assert_distinct_hosts(&kernel.settled().await, 3);
    fleet.kill_9("h2");
    has_work(&fleet, &kernel).await;
}

#[tokio::test]
async fn heavy_a_dead_control_node_is_replaced_under_another_name_from_the_file() {
    let mut fleet = Fleet::found(&["h1", "h2", "h3"], "").await;
    let kernel = with_work(&fleet).await;
    fleet.kill_9("h1");
    succeeds(
        &fleet,
        &["member", "add", "h4", "--mesh", &fleet.mesh("h4"), "--control"],
    )
    .await;
    fleet.configure(&[("h2", ALL), ("h3", ALL), ("h4", ALL)], "");
    fleet.boot("h4");
    fleet.hosts_are_up(3).await;
    fleet.remove("h1").await;
    fleet.voters_are(&["h2", "h3", "h4"]).await;

    // A voter with an empty disk learns its number from a peer, and the log from the leader.
    fleet.kill_9("h3");
    eventually("the disk is lost", LONG, async || {
        fs::remove_dir_all(fleet.state_dir("h3").join("nodes")).ok()
    })
    .await;
    // The peers are slow to answer, and the file has another number for h3.
    ["h2", "h4"].iter().for_each(|name| fleet.signal(name, Signal::SIGSTOP));
    fleet.boot("h3");
    #[expect(clippy::disallowed_methods, reason = "the time is the length of the peers' stall")]
    tokio::time::sleep(Duration::from_secs(4)).await;
    ["h2", "h4"].iter().for_each(|name| fleet.signal(name, Signal::SIGCONT));
    holds(
        "h3 has the logs of control, accounts and the kernel",
        LONG,
        async || fleet.log("h3").matches("has its whole log again").count() >= 3,
    )
    .await;
    fleet.kill_9("h2");
    has_work(&fleet, &kernel).await;
}

#[tokio::test]
async fn heavy_hosts_of_the_file_become_control_nodes_without_a_restart() {
    let mut fleet = Fleet::empty();
    fleet.configure(&[("h1", "host,gateway"), ("h2", "host,gateway"), ("h3", ALL)], "");
    ["h1", "h2", "h3"].iter().for_each(|name| fleet.boot(name));
    let kernel = with_work(&fleet).await;
    for name in ["h1", "h2"] {
        succeeds(&fleet, &["member", "add", name, "--control"]).await;
    }
    fleet.voters_are(&["h1", "h2", "h3"]).await;
    fleet.kill_9("h3");
    has_work(&fleet, &kernel).await;

    // The file has other numbers for them, and that does not count any more.
    fleet.configure(&[("h1", ALL), ("h2", ALL), ("h3", ALL)], "");
    fleet.kill_9("h1");
    ["h1", "h3"].iter().for_each(|name| fleet.boot(name));
    has_work(&fleet, &kernel).await;
}

#[tokio::test]
async fn heavy_a_node_of_another_cluster_is_refused() {
    let mut fleet = Fleet::found(&["h1"], ONE_REPLICA).await;
    fleet.join("h2", "gateway").await;
    let id = fleet.members().await.cluster;
    fleet.kill_9("h1");
    eventually("the disk is lost", LONG, async || {
        fs::remove_dir_all(fleet.state_dir("h1").join("nodes")).ok()
    })
    .await;
    fleet.boot("h1");
    holds("h2 is told why", LONG, async || {
        fleet
            .log("h2")
            .contains(&format!("NB0227: node `h2` belongs to cluster {id}"))
    })
    .await;
    // The mesh of a starting node answers before its gateway listens.
    whole(&fleet.client_of("h1"), 1).await;
    assert_eq!(fleet.client_of("h1").members().await.expect("members").members.len(), 1);
}

#[tokio::test]
async fn heavy_nodes_are_reached_by_name_and_through_another_port() {
    let mut fleet = Fleet::empty();
    fleet.configure(&[("h1", ALL), ("h2", ALL), ("h3", ALL)], "");
    // Both others dial h1, and reach it only through this proxy.
    let (proxy, inside) = (
        TcpListener::bind("127.0.0.1:0").await.expect("a port"),
        fleet.mesh("h1"),
    );
    let outside = proxy.local_addr().expect("its address").port();
    let file = fs::read_to_string(fleet.path("cluster.toml")).expect("cluster.toml");
    let file = file.replace("127.0.0.1", "localhost").replace(
        &format!("mesh = {:?}", inside.replace("127.0.0.1", "localhost")),
        &format!("mesh = \"localhost:{outside}\"\nlisten = {inside:?}"),
    );
    fs::write(fleet.path("cluster.toml"), file).expect("cluster.toml");
    tokio::spawn(async move {
        while let Ok((mut near, _)) = proxy.accept().await {
            if let Ok(mut far) = TcpStream::connect(&inside).await {
                tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
            }
        }
    });
    ["h1", "h2", "h3"].iter().for_each(|name| fleet.boot(name));
    fleet.hosts_are_up(3).await;
    assert_eq!(fleet.members().await.members[0].mesh, format!("localhost:{outside}"));
    // A large variable travels on connections of its own.
    let kernel = fleet.kernel().await;
    let mut notebook = kernel.program(fleet.client());
    notebook.ok("import os; large = os.urandom(4 << 20)").await;
    kernel.handover(None).await;
    assert_eq!(notebook.value("len(large)").await, json!(4 << 20));
}
