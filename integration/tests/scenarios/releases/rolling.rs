//! Machines change one after the other while cells run: their version, their secret, their files and their number.
//!
//! A node that is held at level 1 stands for an old version: it can read neither the request nor the log entry of `nbos settings`.
//! `integration/next-version/build` makes a second program, which stands for the version after. `integration/released/build` makes the
//! program of the last release.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use nbos::client::{Execute, StartOptions};
use nbos_integration::{Ended, Fleet, Kernel, LONG, eventually, holds, within};
use nix::sys::signal::Signal;
use serde_json::json;
use tokio::task::JoinHandle;

use crate::faults::silence::{Counting, on_h1};

const NAMES: [&str; 3] = ["h1", "h2", "h3"];
/// With these times, a stop or a drain would interrupt a cell at once.
const NEW: &str = "[cells]\nstop_grace = 0\ndrain_grace = 0\n";
const OLD: &str = "[cells]\nstop_grace = 0\ndrain_grace = 0\n[upgrade]\nhold_level = 1\n";

/// The test is the machines' service manager: it restarts the node that this command names.
const ASK: &str = "echo {name} > FILE.new && mv FILE.new FILE";

/// A session that runs short cells without a pause.
struct Worker(Arc<AtomicBool>, JoinHandle<()>);

impl Worker {
    fn start(fleet: &Fleet, kernel: &Kernel) -> Self {
        let (ends, mut notebook) = (Arc::new(AtomicBool::new(false)), kernel.program(fleet.client()));
        let has_ended = Arc::clone(&ends);
        let work = async move {
            notebook.ok("import time; n = 0").await;
            let mut cells = 0;
            while !has_ended.load(Ordering::Relaxed) {
                notebook.ok("time.sleep(0.2); n += 1").await;
                cells += 1;
            }
            assert!(cells > 5);
            assert_eq!(notebook.value("n").await, json!(cells), "each cell counts once");
        };
        Self(ends, tokio::spawn(work))
    }

    async fn has_failed_no_cell(self) {
        self.0.store(true, Ordering::Relaxed);
        within("the cells end", LONG, self.1).await.expect("no cell fails");
    }
}

fn configure(fleet: &Fleet, extra: &str) {
    fleet.configure(&NAMES.map(|name| (name, "control,host,gateway")), extra);
}

async fn boot(fleet: &mut Fleet, name: &str, extra: &str) {
    configure(fleet, extra);
    fleet.boot(name);
    fleet.hosts_are_up(3).await;
}

fn upgrade(fleet: &Fleet) -> JoinHandle<Ended> {
    let asked = fleet.path("asked").display().to_string();
    tokio::spawn(fleet.nbos(&["upgrade", "--run", &ASK.replace("FILE", &asked)]))
}

/// The node that the command wants restarted next.
async fn asked(fleet: &Fleet) -> String {
    let file = fleet.path("asked");
    let name = eventually("a restart is asked for", LONG, async || fs::read_to_string(&file).ok()).await;
    fs::remove_file(file).expect("the request is taken");
    name.trim().to_owned()
}

async fn restarts(fleet: &mut Fleet, name: &str) {
    assert_eq!(asked(fleet).await, name);
    fleet.terminate(name).await;
    boot(fleet, name, NEW).await;
}

async fn ends(command: JoinHandle<Ended>, code: i32, words: &str) {
    let ended = command.await.expect("the command ends");
    let said = format!("{}{}", ended.stdout, ended.stderr);
    assert!(ended.code == Some(code) && said.contains(words), "{ended:?}");
}

async fn says(fleet: &Fleet, line: &str, code: i32, words: &str) {
    ends(
        tokio::spawn(fleet.nbos(&line.split(' ').collect::<Vec<_>>())),
        code,
        words,
    )
    .await;
}

async fn hang_up(fleet: &Fleet, name: &str, words: &str) {
    let said = || fleet.log(name).matches(words).count();
    let before = said();
    fleet.signal(name, Signal::SIGHUP);
    holds(words, LONG, async || said() > before).await;
}

#[tokio::test]
async fn heavy_an_upgrade_waits_for_a_long_cell_and_fails_no_cell() {
    let mut fleet = Fleet::found(&NAMES, OLD).await;
    let workers = [fleet.kernel().await, fleet.kernel().await].map(|kernel| Worker::start(&fleet, &kernel));
    let long = on_h1(fleet.kernel().await).await;
    let cell = Counting::start(&long, fleet.client_of("h3"), "%%gpu 1\n", fleet.path("long")).await;
    says(&fleet, "settings price 2", 1, "NB0240").await;

    let command = upgrade(&fleet);
    holds("h1 is paused", LONG, async || {
        fleet
            .client()
            .hosts(LONG)
            .await
            .is_ok_and(|hosts| hosts[0].status == "paused")
    })
    .await;
    let steps = cell.trace.steps();
    holds("the cell runs on", LONG, async || cell.trace.steps() > steps + 200).await;
    assert!(!fleet.path("asked").exists());
    assert_eq!(cell.goes_on().await, "");
    restarts(&mut fleet, "h1").await;
    says(&fleet, "settings price 2", 1, "held back or down: h2, h3").await;
    restarts(&mut fleet, "h2").await;
    restarts(&mut fleet, "h3").await;
    ends(command, 0, "the cluster is at level 3").await;
    says(&fleet, "settings price 2", 0, "command").await;
    for worker in workers {
        worker.has_failed_no_cell().await;
    }

    // The way back is closed now, by the node's own note and without it.
    fleet.terminate("h3").await;
    configure(&fleet, OLD);
    fleet.boot("h3");
    fleet.ends_with("h3", "NB0241").await;
    fs::remove_file(fleet.state_dir("h3").join("nodes/h3/level")).expect("the note is there");
    fleet.boot("h3");
    holds("the old node is kept out", LONG, async || {
        let log = fleet.log("h3");
        log.matches("NB0241").count() > 2 || log.contains("NB0317") || log.contains("NB0204")
    })
    .await;
    fleet.kill_9("h3");
    boot(&mut fleet, "h3", NEW).await;
    assert_eq!(long.visit().await.value("before").await, json!(7));
}

#[tokio::test]
async fn heavy_an_upgrade_to_another_build_fails_no_cell() {
    let next = nbos_integration::program().with_file_name("nbos-next");
    if !next.exists() {
        return eprintln!("skipped: integration/next-version/build makes the second program");
    }
    let mut fleet = Fleet::found(&NAMES, NEW).await;
    let workers = [fleet.kernel().await, fleet.kernel().await].map(|kernel| Worker::start(&fleet, &kernel));
    let this = std::mem::replace(&mut fleet.program, next);
    let command = upgrade(&fleet);
    // Each gateway sends the request that the builds differ in, whichever build it and the control group's leader have.
    let mut price = 0.0;
    let mut sets_prices = async |fleet: &Fleet| {
        for name in NAMES {
            price += 1.0;
            let url = format!("http://{}", fleet.gateway(name));
            says(fleet, &format!("settings price {price} --url {url}"), 0, "command").await;
            for name in NAMES {
                holds("every node has the price", LONG, async || {
                    let shown = fleet.client_of(name).settings().await;
                    shown.is_ok_and(|shown| shown.rules.prices.gpu_hour == price)
                })
                .await;
            }
        }
    };
    let has_used_the_new_format =
        |fleet: &Fleet| NAMES.map(|name| fleet.log(name).contains("rules of the next version"));
    for name in NAMES {
        sets_prices(&fleet).await;
        assert_eq!(has_used_the_new_format(&fleet), [false; 3]);
        restarts(&mut fleet, name).await;
    }
    ends(command, 0, "-next").await;
    sets_prices(&fleet).await;
    assert_eq!(has_used_the_new_format(&fleet), [true; 3]);
    for worker in workers {
        worker.has_failed_no_cell().await;
    }

    fleet.terminate("h3").await;
    fleet.program = this;
    fleet.boot("h3");
    fleet.ends_with("h3", "NB0241").await;
}

/// The program of the last release. Its absence is said.
pub(crate) fn released_program() -> Option<PathBuf> {
    let program = nbos_integration::program().with_file_name("nbos-867f14a");
    if !program.exists() {
        eprintln!("skipped: integration/released/build makes the released program, from the git history");
    }
    program.exists().then_some(program)
}

#[tokio::test]
async fn heavy_a_cluster_of_the_last_release_is_upgraded_and_fails_no_cell() {
    let Some(old) = released_program() else { return };
    let mut fleet = Fleet::empty();
    let new = std::mem::replace(&mut fleet.program, old.clone());
    fs::create_dir(fleet.path("notebooks")).expect("a directory");
    let tables = format!(
        "{NEW}[kernel]\ntake_files = true\n[gateway]\nnotebooks = {:?}\n",
        fleet.path("notebooks")
    );
    configure(&fleet, &tables);
    NAMES.iter().for_each(|name| fleet.boot(name));
    fleet.hosts_are_up(3).await;
    let later = fleet.kernel().await;
    later.visit().await.ok("%nbos durable later").await;
    let workers = [fleet.kernel().await, later].map(|kernel| Worker::start(&fleet, &kernel));
    let kernel = fleet.kernel().await;
    kernel
        .visit()
        .await
        .ok("import pathlib; n = 0; big = bytearray(2 << 20); log = pathlib.Path('log'); log.touch()")
        .await;
    kernel.visit().await.ok("%mark first").await;

    // The gateway and the executor are of either version. The node that restarts next is paused, and so runs no cells.
    uses_every_feature(&fleet, &kernel, 1, ("h1", "h1")).await;
    fleet.program = new;
    let (command, mut round) = (upgrade(&fleet), 1);
    for (name, ways) in [
        ("h1", &[("h2", "h2")][..]),
        ("h2", &[("h3", "h1"), ("h1", "h3")]),
        ("h3", &[("h1", "h2")]),
    ] {
        assert_eq!(asked(&fleet).await, name);
        for way in ways {
            round += 1;
            uses_every_feature(&fleet, &kernel, round, *way).await;
        }
        says(&fleet, "drain h1 --no-interrupt", 1, "NB0240").await;
        fleet.terminate(name).await;
        boot(&mut fleet, name, &tables).await;
    }
    ends(command, 0, "the cluster is at level 3").await;
    uses_every_feature(&fleet, &kernel, round + 1, ("h2", "h3")).await;
    let mut cells = kernel.visit().await;
    cells.ok("%checkout first").await;
    assert_eq!(cells.value("[n, sum(big)]").await, json!([0, 0]));
    for worker in workers {
        worker.has_failed_no_cell().await;
    }

    fleet.terminate("h3").await;
    fleet.program = old;
    fleet.boot("h3");
    fleet.ends_with("h3", "NB0241").await;
}

#[tokio::test]
async fn heavy_the_last_release_takes_and_restores_backups_until_the_level_rises() {
    let Some(old) = released_program() else { return };
    let mut fleet = Fleet::found(&["h1"], "cluster.replicas = 1\nupgrade.hold_level = 2").await;
    let (kernel, backups) = (fleet.kernel().await, fleet.path("backups").display().to_string());
    kernel.visit().await.ok("x = 7").await;
    says(&fleet, &format!("backup {backups}"), 0, "1 session").await;
    // A scheduled backup still has the old program.
    fleet.program = old;
    says(&fleet, &format!("backup {backups}"), 0, "1 session").await;
    kernel.delete().await;
    fleet.terminate("h1").await;
    fleet.boot("h1");
    fleet.hosts_are_up(1).await;
    says(
        &fleet,
        &format!("restore {backups} --kernel {}", kernel.id),
        0,
        "restored",
    )
    .await;
    assert_eq!(kernel.visit().await.value("x").await, json!(7));
}

/// One round of `durable later`, undo, files, fork, export, backup and restore. Each round adds one to the kernel's counts.
async fn uses_every_feature(fleet: &Fleet, kernel: &Kernel, round: usize, (gateway, executor): (&str, &str)) {
    eprintln!("round {round}: through {gateway} on {executor}");
    let client = fleet.client_of(gateway);
    let nbos = async |line: String| {
        let line = format!("{line} --url http://{}", fleet.gateway(gateway));
        let ended = fleet.nbos(&line.split(' ').collect::<Vec<_>>()).await;
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
        ended.stdout.trim().to_owned()
    };
    assert_eq!(kernel.handover(Some(executor)).await, executor);
    let mut notebook = kernel.notebook(client.clone());
    let step = "n += 1; big[n] = 1; log.write_text(log.read_text() + 'x')";
    for code in [
        "%nbos durable later",
        step,
        "%nbos durable now",
        "n = big = None",
        "%undo",
    ] {
        notebook.ok(code).await;
    }
    assert_eq!(
        notebook.value("[n, sum(big), len(log.read_text())]").await,
        json!([round, round, round])
    );

    let name = format!("{round}.txt");
    for (piece, number) in [("b25l", 1), ("dHdv", -1)] {
        client.upload("new.txt", piece, Some(number)).await.expect("an upload");
    }
    client.rename_file("new.txt", &name).await.expect("a new name");
    let uploaded = format!("open({:?}).read()", fleet.path("notebooks").join(name));
    assert_eq!(notebook.value(&uploaded).await, json!("onetwo"));

    let [backups, export] = ["backups", &format!("{round}.nbos")].map(|name| fleet.path(name).display().to_string());
    let has_the_state = async |id: &str| {
        let copy = Kernel::new(client.clone(), id.to_owned());
        assert_eq!(copy.visit().await.value("[n, sum(big)]").await, json!([round, round]));
        copy.delete().await;
    };
    let fork = nbos(format!("fork {}", kernel.id)).await;
    nbos(format!("backup {backups}")).await;
    has_the_state(&fork).await;
    nbos(format!("restore {backups} --kernel {fork}")).await;
    has_the_state(&fork).await;
    nbos(format!("export {} {export}", kernel.id)).await;
    has_the_state(&nbos(format!("import --trust {export}")).await).await;
}

#[tokio::test]
async fn heavy_mesh_certificates_of_another_authority_are_taken_at_sighup() {
    let mut fleet = Fleet::empty();
    let renew = |fleet: &Fleet| {
        let made = rcgen::generate_simple_self_signed(["nbos".to_owned()]).expect("a certificate");
        fs::write(fleet.path("cert.pem"), made.cert.pem()).expect("a file");
        fs::write(fleet.path("key.pem"), made.signing_key.serialize_pem()).expect("a file");
    };
    let tls = "[mesh.tls]\ncert = 'cert.pem'\nkey = 'key.pem'\nca = 'cert.pem'\nserver_name = 'nbos'\n";
    renew(&fleet);
    configure(&fleet, tls);
    NAMES.iter().for_each(|name| fleet.boot(name));
    fleet.hosts_are_up(3).await;
    let kernel = on_h1(fleet.kernel().await).await;
    fs::write(fleet.path("key.pem"), "nonsense").expect("a file");
    hang_up(&fleet, "h1", "NB0243").await;
    renew(&fleet);
    for name in NAMES {
        hang_up(&fleet, name, "files read again").await;
    }
    // h3 starts with the new certificate, which the others would refuse if they had kept the old one.
    fleet.terminate("h3").await;
    boot(&mut fleet, "h3", tls).await;
    kernel.handover(Some("h3")).await;
    assert_eq!(kernel.visit().await.value("before").await, json!(7));
}

#[tokio::test]
async fn heavy_an_upgrade_is_repeated_after_kill_9_at_each_step() {
    let mut fleet = Fleet::found(&NAMES, OLD).await;
    let kernel = on_h1(fleet.kernel().await).await;

    // The paused node is killed, and comes back with the old version.
    let command = upgrade(&fleet);
    assert_eq!(asked(&fleet).await, "h1");
    fleet.kill_9("h1");
    boot(&mut fleet, "h1", OLD).await;
    ends(command, 1, "NB0242: h1 came back with version").await;

    // A node is upgraded, is killed, and takes the way back. The command is killed too.
    let command = upgrade(&fleet);
    restarts(&mut fleet, "h1").await;
    assert_eq!(asked(&fleet).await, "h2");
    fleet.kill_9_commands("upgrade");
    assert_eq!(command.await.expect("the command ends").code, None);
    fleet.kill_9("h1");
    boot(&mut fleet, "h1", OLD).await;
    says(&fleet, "upgrade --status", 0, "the cluster is at level 1").await;

    // A node stays down in the middle of its restart, so the next run begins with it.
    let command = upgrade(&fleet);
    assert_eq!(asked(&fleet).await, "h1");
    fleet.kill_9_commands("upgrade");
    command.await.expect("the command ends");
    fleet.kill_9("h3");
    let command = upgrade(&fleet);
    assert_eq!(asked(&fleet).await, "h3");
    boot(&mut fleet, "h3", NEW).await;
    restarts(&mut fleet, "h1").await;

    // All nodes are killed while the last one starts, when the level is about to rise.
    assert_eq!(asked(&fleet).await, "h2");
    fleet.terminate("h2").await;
    boot(&mut fleet, "h2", NEW).await;
    fleet.kill_9_commands("upgrade");
    command.await.expect("the command ends");
    NAMES.iter().for_each(|name| fleet.kill_9(name));
    NAMES.iter().for_each(|name| fleet.boot(name));
    fleet.hosts_are_up(3).await;
    ends(upgrade(&fleet), 0, "the cluster is at level 3").await;
    says(&fleet, "settings price 2", 0, "command").await;
    assert_eq!(kernel.visit().await.value("before").await, json!(7));
}

#[tokio::test]
async fn heavy_the_mesh_secret_changes_under_a_session_whose_hashes_stay() {
    let mut fleet = Fleet::found(&NAMES, "").await;
    let kernel = fleet.kernel().await;
    let hash = kernel.visit().await.value("hash('abc')").await;
    let worker = Worker::start(&fleet, &kernel);
    let secret = |fleet: &Fleet, name: &str, file: &str| fleet.state_dir(name).join("secrets").join(file);
    let old = fs::read(secret(&fleet, "h1", "mesh")).expect("the secret");
    fs::write(secret(&fleet, "h1", "mesh.next"), "a secret that an admin made up").expect("a file");
    hang_up(&fleet, "h1", "NB0243").await;
    fs::remove_file(secret(&fleet, "h1", "mesh.next")).expect("it is there");

    let mut command = std::process::Command::new(nbos_integration::program());
    let made = command.args(["next-secret", "--state-dir"]).arg(fleet.state_dir("h1"));
    assert!(made.output().expect("it runs").status.success());
    let next = fs::read(secret(&fleet, "h1", "mesh.next")).expect("the next secret");
    for name in NAMES {
        fs::write(secret(&fleet, name, "mesh.next"), &next).expect("a file");
        hang_up(&fleet, name, "files read again").await;
    }
    // Each restart makes new links: h1 with the next secret alone to nodes with both, and h3 the other way round.
    for name in NAMES {
        fs::rename(secret(&fleet, name, "mesh.next"), secret(&fleet, name, "mesh")).expect("it is there");
        hang_up(&fleet, name, "files read again").await;
        if name != "h2" {
            fleet.terminate(name).await;
            fleet.boot(name);
            fleet.hosts_are_up(3).await;
        }
    }
    worker.has_failed_no_cell().await;
    kernel.handover(Some("h3")).await;
    assert_eq!(kernel.visit().await.value("hash('abc')").await, hash);

    // h2 has never restarted, and refuses the old secret all the same.
    fleet.terminate("h3").await;
    fs::write(secret(&fleet, "h3", "mesh"), old).expect("a file");
    let refusals = |fleet: &Fleet| fleet.log("h2").matches("NB0203").count();
    let before = refusals(&fleet);
    fleet.boot("h3");
    holds("the old secret is refused", LONG, async || refusals(&fleet) > before).await;
}

#[tokio::test]
async fn heavy_nodes_whose_files_differ_say_so_and_a_command_makes_them_agree() {
    let mut fleet = Fleet::found(&NAMES, "[[users.limits]]\nkernels = 3\n").await;
    assert!(NAMES.iter().all(|name| !fleet.log(name).contains("NB0244")));
    fleet.terminate("h1").await;
    boot(
        &mut fleet,
        "h1",
        "[cluster]\nreplicas = 2\n[[users.limits]]\nkernels = 1\n",
    )
    .await;
    holds("both sides warn", LONG, async || {
        let words = "[cluster] replicas, [users] groups and limits";
        let warns = |name| {
            fleet
                .log(name)
                .lines()
                .any(|line| line.contains("NB0244") && line.contains(words))
        };
        warns("h1") && warns("h2") && fleet.log("h1").contains("NB0245")
    })
    .await;
    says(&fleet, "upgrade --status", 0, "NB0244: the files of h1 and h2 differ").await;
    says(&fleet, "settings limit kernels=2", 0, "kernels=2").await;
    says(&fleet, "settings replicas 3", 0, "command").await;
    holds("the gateways agree", LONG, async || {
        let [one, other] = ["h1", "h2"].map(|name| fleet.client_of(name));
        let status = fleet.nbos(&["upgrade", "--status"]).await;
        one.settings().await.ok() == other.settings().await.ok() && !status.stdout.contains("NB0244")
    })
    .await;
    hang_up(&fleet, "h2", "`nbos settings` has set these parts").await;
}

#[tokio::test]
async fn heavy_one_machine_becomes_three_and_its_session_outlives_it() {
    let mut fleet = Fleet::found(&["h1"], "[cluster]\nreplicas = 1\n").await;
    let kernel = fleet.kernel().await;
    kernel.visit().await.ok("big = bytes(range(256)) * 20_000").await;
    let worker = Worker::start(&fleet, &kernel);
    for name in ["h2", "h3"] {
        fleet.join(name, "control,host,gateway").await;
    }
    fleet.voters_are(&NAMES).await;
    says(&fleet, "settings replicas 3", 0, "command").await;
    holds("the session has three replicas", LONG, async || {
        let record = kernel.record().await;
        record.replicas.len() == 3 && record.moves.is_empty()
    })
    .await;
    let before = kernel.record().await.cells;
    holds("cells run with three replicas", LONG, async || {
        kernel.record().await.cells > before + 8
    })
    .await;
    worker.has_failed_no_cell().await;

    fleet.kill_9("h1");
    let mut notebook = kernel.program(fleet.client_of("h2"));
    assert_eq!(notebook.value("len(big)").await, json!(5_120_000));
    let fresh = fleet.client_of("h2").start_kernel(&StartOptions::default()).await;
    let fresh = Kernel::new(fleet.client_of("h2"), fresh.expect("a kernel").id);
    assert!(fresh.visit().await.run(&Execute::new("pass")).await.is_ok());
}
