//! The state directories that released versions left: a later cluster goes on with its sessions.

use std::fs;
use std::process::{Command, Stdio};

use nbos::client::{Access, Client, Framing, UsageQuery};
use nbos_integration::{Cells, Cluster, Http, Kernel, LONG, Shape};
use serde_json::json;

use crate::corpus::moves::python;
use crate::releases::interfaces::{VERSIONS, lines, released};

/// The two sessions of 0b50b90.
const ANALYSIS: &str = "1f5ab3cf-4234-4676-b6eb-ff6de0516707";
const TRAINING: &str = "22d56a77-358c-4840-bb87-9c26a2650f27";

/// What `analysis.ipynb` has in all versions.
const OF_ANALYSIS: [&str; 5] = [
    "numbers == [1, 2, 3, 4] and numbers is same",
    "big[0, 0] == -1 and big[399, 499] == 199_999 and np.shares_memory(big, view)",
    "twice(p.x) == 14 and type(p) is Point and twice.__doc__ == 'doubles'",
    "__import__('inspect').getsource(twice).startswith('def twice(x):')",
    "os.environ['STAGE'] == 'released' and 'gone' not in globals()",
];

/// The last state of `history.ipynb` of 867f14a, and the one at its mark `prepared`.
const SPOILED: [&str; 2] = [
    "len(rows) == 60_001 and first is rows[0]",
    "done == [0, 1, 2] and stage == 'spoiled'",
];
const PREPARED: [&str; 1] = ["len(rows) == 60_000 and first is rows[0] and stage == 'raw'"];

/// The backup of 867f14a can only be restored with its notebooks below this directory.
const OF_BACKUP: &str = "/tmp/nbos-released";

/// A cluster on a copy of a version's directory. `extra` is more of `cluster.toml`.
async fn restarted(version: &str, extra: &str) -> Option<Cluster> {
    let mut cluster = beside(version, "state", extra)?;
    cluster.up().await;
    assert_eq!(cluster.connection().token, "released");
    Some(cluster)
}

/// A cluster that does not run yet, with a copy of a version's directory under this name.
fn beside(version: &str, name: &str, extra: &str) -> Option<Cluster> {
    let Some(python) = python() else {
        eprintln!("skipped: the sessions use numpy and scikit-learn; .ci/python makes the environment");
        return None;
    };
    let cluster = Cluster::prepared(&Shape {
        interpreter: Some(python),
        extra: extra.to_owned(),
        ..Shape::default()
    });
    fs::create_dir(cluster.path(name)).expect("a state directory");
    let packed = fs::File::open(released(version, "state.tar.zst")).expect("the released state");
    let mut tar = Command::new("tar")
        .args(["-x", "-C"])
        .arg(cluster.path(name))
        .stdin(Stdio::piped())
        .spawn()
        .expect("tar runs");
    zstd::stream::copy_decode(packed, tar.stdin.take().expect("invariant: its input is a pipe"))
        .expect("it is unpacked");
    assert!(tar.wait().expect("tar ends").success());
    Some(cluster)
}

async fn holds(cells: &mut Cells, facts: &[&str]) {
    for fact in facts {
        assert_eq!(cells.value(&format!("bool({fact})")).await, json!(true), "{fact}");
    }
}

/// The history begins with the first cell of this version.
async fn has_no_history(kernel: &Kernel) {
    let mut cells = kernel.open(Framing::V1).await;
    assert_eq!(cells.ok("%timeline").await, "The history is empty.\n");
    cells.ok("undone = 1").await;
    assert!(cells.ok("%undo --force").await.contains("Removed: undone\n"));
}

#[tokio::test]
async fn heavy_sessions_of_a_released_version_go_on() {
    let Some(cluster) = restarted("0b50b90", "").await else {
        return;
    };
    let analysis = Kernel::new(cluster.client(), ANALYSIS.to_owned());
    let training = Kernel::new(cluster.client(), TRAINING.to_owned());
    for kernel in [&analysis, &training] {
        assert_eq!(kernel.record().await.owner, "admin");
    }
    has_no_history(&analysis).await;
    // On each host, so that each replica is whole.
    for host in ["h1", "h2", "h3"] {
        for kernel in [&analysis, &training] {
            kernel.settled().await;
            kernel.handover(Some(host)).await;
        }
        let mut cells = analysis.open(Framing::V1).await;
        holds(&mut cells, &OF_ANALYSIS).await;
        holds(&mut cells, &["random.getstate() == random.Random(5).getstate()"]).await;
        let facts = [
            "model.predict([[3.0], [0.0]]).tolist() == [1, 0]",
            "epoch == 2 and history[0] == {'epoch': 0, 'loss': 1.0} and history[-1] == 'moved'",
        ];
        holds(&mut training.open(Framing::V1).await, &facts).await;
    }
    let pinned = analysis.open(Framing::V1).await.fails("next(gen)").await;
    assert!(pinned.evalue.contains("run cell [6] again"), "{}", pinned.evalue);
    analysis
        .open(Framing::V1)
        .await
        .ok("same.append(5); assert numbers[-1] == 5")
        .await;

    every_route_is_there(&cluster).await;
}

/// The kernel of a notebook that a client's user has open.
async fn kernel_of(client: &Client, notebook: &str) -> Kernel {
    let sessions = client.get("/api/sessions", LONG).await.expect("a list");
    let mut sessions = sessions.as_array().into_iter().flatten();
    let session = sessions
        .find(|session| session["path"] == notebook)
        .expect("it has a session");
    Kernel::new(
        client.clone(),
        session["kernel"]["id"].as_str().expect("an id").to_owned(),
    )
}

#[tokio::test]
async fn heavy_sleepers_people_accounts_and_packages_of_a_released_version_go_on() {
    let Some(cluster) = restarted("74f5774", "[kernel]\ntake_files = true").await else {
        return;
    };
    let usage = cluster.client().measured_usage("user", &UsageQuery::default()).await;
    let rows = usage.expect("the accounts").rows;
    assert!(
        rows.iter().all(|row| row.in_use_seconds == row.held.gpu_seconds),
        "{rows:?}"
    );
    for notebook in ["analysis.ipynb", "training.ipynb"] {
        has_no_history(&kernel_of(&cluster.client(), notebook).await).await;
    }
    has_sleepers_and_people(&cluster, "state", &["h1", "h2", "h3"]).await;
}

#[tokio::test]
async fn the_history_the_fork_and_the_export_of_a_released_version_go_on() {
    let Some(cluster) = restarted("867f14a", "[kernel]\ntake_files = true").await else {
        return;
    };
    let source = kernel_of(&cluster.client(), "history.ipynb").await;
    let early = begun(&cluster, &["fork", &source.id, "--at", "prepared"]).await;
    holds(&mut early.visit().await, &PREPARED).await;
    let mut cells = source.visit().await;
    holds(&mut cells, &SPOILED).await;
    cells.ok("%mark spoiled").await;
    for (host, mark, facts) in [
        ("h1", "prepared", &PREPARED[..]),
        ("h2", "spoiled", &SPOILED),
        ("h3", "prepared", &PREPARED),
    ] {
        source.handover(Some(host)).await;
        cells.ok(&format!("%checkout {mark}")).await;
        holds(&mut cells, facts).await;
    }
    source.delete().await;
    let fork = kernel_of(&cluster.client(), "fork.ipynb").await;
    holds(&mut fork.visit().await, &SPOILED).await;
    let imported = begun(&cluster, &["import", "--trust", "state/samples/history.nbos"]).await;
    holds(&mut imported.visit().await, &SPOILED).await;
}

#[tokio::test]
async fn heavy_sleepers_and_people_of_the_third_release_go_on() {
    if let Some(cluster) = restarted("867f14a", "[kernel]\ntake_files = true").await {
        has_sleepers_and_people(&cluster, "state", &["h1", "h2", "h3"]).await;
    }
}

#[tokio::test]
async fn heavy_the_backup_of_a_released_version_is_restored() {
    let notebooks = format!("{OF_BACKUP}/notebooks");
    let extra = format!("[kernel]\ntake_files = true\n[gateway]\nnotebooks = {notebooks:?}");
    let Some(mut cluster) = beside("867f14a", "old", &extra) else {
        return;
    };
    let is_ours = fs::create_dir(OF_BACKUP).is_ok();
    fs::create_dir_all(notebooks).expect("a directory");
    let verified = cluster.nbos(&["backup", "old/samples/backup", "--verify"]).await;
    assert_eq!(verified.code, Some(0), "{verified:?}");
    cluster.up().await;
    // The new backup shares the directory, and so the chunks, with the old one.
    for command in ["restore", "backup"] {
        let ended = cluster.nbos(&[command, "old/samples/backup"]).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
    for notebook in ["history.ipynb", "fork.ipynb"] {
        let kernel = kernel_of(&cluster.client(), notebook).await;
        holds(&mut kernel.visit().await, &SPOILED).await;
    }
    has_sleepers_and_people(&cluster, "old", &["h2"]).await;
    drop(cluster);
    if is_ours {
        fs::remove_dir_all(OF_BACKUP).expect("the directory is removed");
    }
}

/// The kernel whose id a command prints.
async fn begun(cluster: &Cluster, command: &[&str]) -> Kernel {
    let ended = cluster.nbos(command).await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    Kernel::new(cluster.client(), ended.stdout.trim().to_owned())
}

/// Checks all that the samples have from 74f5774 on. `sample` names the copy of the version's directory.
async fn has_sleepers_and_people(cluster: &Cluster, sample: &str, hosts: &[&str]) {
    let admin = cluster.client();
    let usage = admin
        .measured_usage("user", &UsageQuery::default())
        .await
        .expect("the accounts");
    assert_eq!(usage.rows.iter().map(|row| row.held.leases).sum::<u64>(), 2);
    let (analysis, training) = (
        kernel_of(&admin, "analysis.ipynb").await,
        kernel_of(&admin, "training.ipynb").await,
    );
    for host in hosts {
        for kernel in [&analysis, &training] {
            // A sleeper imports its libraries only now. The command waits for that, while one request gives up after 30 s (NB0417).
            let moved = cluster.nbos(&["handover", &kernel.id, "--to", host]).await;
            assert_eq!(moved.code, Some(0), "{}", moved.stderr);
            assert_eq!(kernel.executor().await, *host);
        }
        let mut cells = analysis.open(Framing::V1).await;
        holds(&mut cells, &OF_ANALYSIS).await;
        let facts = [
            "frame.b.tolist() == ['x', 'y', 'z'] and __import__('pandas').get_option('display.max_rows') == 7",
            "__import__('tinypackage').ANSWER == 42",
        ];
        holds(&mut cells, &facts).await;
        holds(&mut training.open(Framing::V1).await, &["count == 600"]).await;
    }

    let token = fs::read_to_string(cluster.path(sample).join("secrets/ada")).expect("her token");
    let ada = Client::at(&cluster.node("h1").gateway(), token.trim()).expect("a client");
    let hers = kernel_of(&ada, "hers.ipynb").await;
    holds(&mut hers.open(Framing::V1).await, &["secret == 'of ada'"]).await;
    let shares = ada.shares(&hers.id).await.expect("her shares");
    assert!(
        matches!(shares.get("bob"), Some(Access::Read | Access::Run)),
        "{shares:?}"
    );
}

/// Wrong ids and bodies do no harm, and are told from a route that is gone.
async fn every_route_is_there(cluster: &Cluster) {
    let http = Http::new(cluster.node("h1").gateway_address(), "released");
    // Later lists have the pages too, which this cluster does not serve.
    for line in lines(&VERSIONS[..2], "routes.txt") {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        if path == "/api/cluster/events" {
            // It never ends.
            cluster.events("h1").await;
            continue;
        }
        let path: Vec<&str> = path
            .split('/')
            .map(|part| if part.starts_with('{') { "none" } else { part })
            .collect();
        let answer = http.send(method, &path.join("/"), b"no json").await;
        assert!(
            !["NB0509", "NB0510"].contains(&answer.code()),
            "`{line}` is gone: {answer:?}"
        );
    }
}
