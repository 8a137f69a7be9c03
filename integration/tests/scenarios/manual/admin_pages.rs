//! The admin's pages, word for word, on machines that have the pages' names and addresses.
//!
//! The commands come from the pages' blocks, and only the kernel `3f2a` is replaced. A scenario does what the text between the blocks says,
//! and fails if its page has a block that it does not use.

mod site;

use std::fs;

use nbos_integration::{Kernel, LONG, holds, program, whole};
use serde_json::json;

use self::site::{Page, Site, script};
use crate::releases::rolling::released_program;

const NAMES: [&str; 3] = ["h1", "h2", "h3"];
/// The pages ask for this before a command with `--url`.
const WITH_TOKEN: &str = "export NBOS_TOKEN=$(cat .nbos/secrets/token)\n";

/// Sets up the cluster that the other pages begin with.
async fn found(site: &Site) {
    let mut page = Page::open("cluster.md");
    for words in ["cat > cluster.toml", "umask", "scp"] {
        site.run("h1", &page.block(words)).await;
    }
    let node = page.block("nbos node h1");
    for name in NAMES {
        site.start(name, &node.replace("h1", name)).await;
    }
    site.until(&page.block("nbos status"), "All is well").await;
    whole(&site.client(), 3).await;
}

async fn session(site: &Site) -> Kernel {
    let client = site.client();
    client.upload("train.ipynb", "e30=", None).await.expect("a notebook");
    let session = client
        .post("/api/sessions", &json!({"path": "train.ipynb"}), LONG)
        .await
        .expect("a session");
    let kernel = Kernel::new(client, session["kernel"]["id"].as_str().expect("an id").to_owned());
    kernel.visit().await.ok("x = 7; open('f.txt', 'w').write('kept')").await;
    kernel.settled().await;
    kernel
}

async fn goes_on(site: &Site, kernel: &Kernel) {
    let shown = kernel.program(site.client()).value("[x, open('f.txt').read()]").await;
    assert_eq!(shown, json!([7, "kept"]));
}

async fn join(site: &Site, name: &str, make_token: &str, lines: &str) {
    site.run("h1", &format!("(\n{make_token}\n) >/mnt/token")).await;
    site.start(name, &format!("exec </mnt/token\n{lines}")).await;
    site.until(&format!("nbos hosts | grep '^{name} '"), " up").await;
}

/// The machines are replaced by empty ones.
async fn lose(site: &Site, names: &[&str]) {
    for name in names {
        site.run(name, "nbos stop; mv ~/nbos $(mktemp -d -p ~)").await;
    }
}

#[tokio::test]
async fn heavy_machines_join_and_leave() {
    let Some(site) = Site::enter() else {
        return;
    };
    let mut page = Page::open("members.md");
    found(&site).await;
    let kernel = session(&site).await;
    let (token, node) = (page.block("nbos join-token"), page.block("--join"));
    join(&site, "h4", &token, &node).await;
    let listed = site.run("h1", &page.block("member list")).await;
    page.shows("VOTES", &["6f1c0a52-9d1e-4b7e-a7d5-0f8f6f7b2a11"], &listed);
    site.run("h4", "systemctl restart nbos").await;
    whole(&site.client(), 4).await;
    site.run("h1", &page.block("member remove")).await;
    site.until("cat $SITE/h2.log", "NB0226").await;
    kernel.handover(Some("h4")).await;
    goes_on(&site, &kernel).await;

    // The rest of the page begins with one machine.
    let file = site
        .read("h1/nbos/cluster.toml")
        .replace("replicas = 3", "replicas = 1");
    let tables: Vec<_> = file.split("[[node]]").collect();
    lose(&site, &["h1", "h3", "h4"]).await;
    site.run("h2", "mv ~/nbos ~/removed").await;
    fs::create_dir(site.path("h1/nbos")).expect("a directory");
    let first = tables[..2].join("[[node]]");
    fs::write(site.path("h1/nbos/cluster.toml"), &first).expect("a file");
    site.start("h1", "nbos node h1").await;
    site.until("nbos status", "All is well").await;
    for name in ["h2", "h3"] {
        join(&site, name, &token, &node.replace("h4", name)).await;
    }
    site.run("h1", &page.block("h2 --control")).await;
    site.until("nbos status", "3 of 3 up").await;

    site.run(
        "h4",
        "mkdir -p nbos/.nbos; cp -rp $SITE/h1/nbos/.nbos/secrets nbos/.nbos",
    )
    .await;
    let file = first + "[[node]]\nname = 'h4'\nroles = ['host']\nmesh = '10.0.0.4:7601'\n";
    fs::write(site.path("h4/nbos/cluster.toml"), file).expect("a file");
    site.run("h1", &page.block("member add h4")).await;
    site.start("h4", "nbos node h4").await;
    whole(&site.client(), 4).await;

    fs::write(site.path("h1/nat.toml"), tables[0].to_owned() + &page.block("listen =")).expect("a file");
    site.run("h1", "nbos check --node ~/nat.toml").await;
}

#[tokio::test]
async fn heavy_hosts_are_drained_and_repaired() {
    let Some(site) = Site::enter() else {
        return;
    };
    let (mut page, mut stopping) = (Page::open("maintenance.md"), Page::open("stopping.md"));
    found(&site).await;
    let kernel = session(&site).await;
    for lines in [
        stopping.block("nbos drain"),
        page.block("--undo"),
        page.block("--pause"),
    ] {
        assert_eq!(kernel.handover(Some("h2")).await, "h2");
        site.run("h1", &lines).await;
        assert_ne!(kernel.executor().await, "h2");
    }
    let file = site.read("h1/nbos/cluster.toml") + &stopping.block("[cells]");
    fs::write(site.path("h1/nbos/new.toml"), file).expect("a file");
    let checked = site.run("h1", "nbos check new.toml --against cluster.toml").await;
    assert!(checked.contains("no change"), "the page shows the defaults: {checked}");

    site.run("h2", "nbos stop; mv .nbos/nodes ~/old-disk").await;
    site.start("h2", "nbos node h2").await;
    site.until("nbos hosts | grep '^h2 '", " up").await;
    kernel.settled().await;
    let other = session_beside(&site, &kernel).await;
    join(
        &site,
        "h4",
        "nbos join-token",
        "mkdir nbos; cd nbos; nbos node h4 --join 10.0.0.1:7601",
    )
    .await;
    site.run("h1", &page.block("nbos migrate").replace("3f2a", &kernel.id[..8]))
        .await;
    assert!(kernel.record().await.replicas.iter().all(|it| it.host != "h2"));
    assert!(
        site.run("h1", &page.block("--require-empty"))
            .await
            .contains("h2 is empty")
    );
    for kernel in [kernel, other] {
        goes_on(&site, &kernel).await;
    }
}

async fn session_beside(site: &Site, source: &Kernel) -> Kernel {
    let id = site.run("h1", &format!("nbos fork {} 2>/dev/null", source.id)).await;
    Kernel::new(site.client(), id.trim().to_owned())
}

#[tokio::test]
async fn heavy_a_cluster_is_backed_up_restored_and_recovered() {
    let Some(site) = Site::enter() else {
        return;
    };
    let mut page = Page::open("backup.md");
    found(&site).await;
    let kernel = session(&site).await;
    let printed = site.run("h1", &page.block("nbos backup")).await;
    page.shows(
        "wrote",
        &["2026-03-01T02-00-00.104Z", "14 sessions", "2031", "312", "1.10 GiB"],
        &printed,
    );
    site.start("h1", &page.block("--every")).await;
    site.until("grep '^backup ' $SITE/h1.log", "wrote").await;
    // This block needs another build of the program, and a store.
    page.block("s3://");
    site.run("h1", &page.block("--verify")).await;

    lose(&site, &NAMES).await;
    found(&site).await;
    site.run("h1", &page.block("nbos restore")).await;
    let kernel = Kernel::new(site.client(), kernel.id);
    goes_on(&site, &kernel).await;
    kernel.delete().await;
    site.run("h1", &page.block("--kernel").replace("3f2a", &kernel.id[..4]))
        .await;
    goes_on(&site, &kernel).await;
    kernel.settled().await;

    lose(&site, &["h2", "h3"]).await;
    site.until("nbos status", "no majority").await;
    let printed = site
        .run("h1", &format!("{WITH_TOKEN}{}", page.block("nbos recover")))
        .await;
    page.shows("goes on without", &["3f2a…", "ada", "41"], &printed);
    goes_on(&site, &kernel).await;
}

#[tokio::test]
async fn heavy_the_last_release_is_upgraded_with_the_way_back_open() {
    let Some(old) = released_program() else { return };
    let Some(site) = Site::enter() else {
        return;
    };
    let mut page = Page::open("upgrading.md");
    let install =
        |name: &str, place: &str, program| script(&site.path(name).join(place), &format!("exec {program:?} \"$@\""));
    for name in NAMES {
        install(name, ".cargo/bin/nbos", old.clone());
        install(name, "new/nbos", program());
    }
    found(&site).await;
    let kernel = session(&site).await;
    let file = site.read("h1/nbos/cluster.toml");
    let configure = |text: &str| {
        for name in NAMES {
            fs::write(site.path(name).join("nbos/cluster.toml"), text).expect("a file");
        }
    };
    // h4 is the admin's own machine.
    let token = "export NBOS_TOKEN=$(cat $SITE/h1/nbos/.nbos/secrets/token)\n";
    let upgrade = format!("{token}{}", page.block("nbos upgrade").trim());
    configure(&format!("{file}{}", page.block("hold_level")));
    let held = site.run("h4", &format!("{upgrade} --level 2")).await;
    assert_eq!(held.matches("restarting h").count(), 3, "{held}");
    goes_on(&site, &kernel).await;

    configure(&file);
    install("h3", ".cargo/bin/nbos", old);
    for name in ["h3", "h2", "h1"] {
        let starts = || site.read(&format!("{name}.log")).matches("node started").count();
        site.run(name, "systemctl restart nbos").await;
        holds("the node is back", LONG, async || starts() == 3).await;
        whole(&site.client(), 3).await;
    }
    page.shows("UP TO LEVEL", &[], &site.run("h1", "nbos upgrade --status").await);
    kernel.handover(Some("h3")).await;
    goes_on(&site, &kernel).await;
    assert!(site.run("h4", &upgrade).await.contains("the cluster is at level 3"));
    goes_on(&site, &kernel).await;
}

#[tokio::test]
async fn heavy_files_are_checked_and_settings_changed() {
    let Some(site) = Site::enter() else {
        return;
    };
    let mut page = Page::open("one-machine.md");
    let file = page.block("[[node]]");
    fs::write(site.path("h4/cluster.toml"), &file).expect("a file");
    assert!(
        site.run("h4", &page.block("nbos check"))
            .await
            .contains("cluster.toml is valid")
    );
    fs::write(
        site.path("h4/cluster.toml"),
        file.replace("nvml = true", "simulated = 4"),
    )
    .expect("a file");
    for starts in 1..=2 {
        site.start("h4", &page.block("nbos up")).await;
        holds("the cluster is ready", LONG, async || {
            site.read("h4.log").matches("ready http").count() == starts
        })
        .await;
        site.run("h4", "nbos stop").await;
    }

    let mut page = Page::open("settings.md");
    found(&site).await;
    assert!(site.run("h1", &page.block("settings show")).await.contains("2.5 EUR"));
    site.run("h1", "sed s/7602/7603/ cluster.toml >new.toml").await;
    assert!(
        site.run("h1", &page.block("nbos check"))
            .await
            .contains("need a restart: [objects]")
    );
}
