//! What cells do to files is what the next host finds: databases, deletions, archives and repositories.

use nbos::client::Execute;
use nbos_integration::{Hosts, Isolation, Kernel, LONG, Notebook, Seed, holds, this_test};
use serde_json::json;

async fn session(hosts: &Hosts) -> (Kernel, Notebook) {
    let kernel = hosts.kernel().await;
    let mut notebook = kernel.notebook(hosts.client_of(&hosts.names()));
    notebook.ok("import os, shutil, sqlite3, subprocess").await;
    kernel.handover(Some("h1")).await;
    (kernel, notebook)
}

/// Gives what the command has printed; it must end well.
async fn shell(notebook: &mut Notebook, command: &str) -> String {
    let code = format!(
        "print(subprocess.run({command:?}, shell=True, check=True, text=True, stdout=subprocess.PIPE).stdout, end='')"
    );
    notebook.ok(&code).await
}

#[tokio::test]
async fn heavy_deletions_archives_and_repositories_reach_the_next_host() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let hosts = Hosts::with_disks(50).await;
    let (kernel, mut notebook) = session(&hosts).await;
    notebook.ok("os.system('true')").await;
    for (name, gateway) in [("a.zip", "h1"), ("b.csv", "h1"), ("c.txt", "h2")] {
        hosts
            .client_of(&[gateway])
            .upload(name, "eA==", None)
            .await
            .expect("a file");
    }
    holds("h1 has all three", LONG, async || {
        hosts.client_of(&["h1"]).file("c.txt").await.is_ok()
    })
    .await;
    notebook
        .ok("os.remove('a.zip'); os.rename('b.csv', 'done.csv'); os.remove('c.txt')")
        .await;

    // The session's host gets two changes beside its cells, and has missed the next two when it hands over.
    notebook.ok("open('again', 'w').close()").await;
    let (here, there) = (hosts.client_of(&["h1"]), hosts.client_of(&["h2"]));
    there.delete_file("again").await.expect("it is deleted");
    there.upload("twice", "MQ==", None).await.expect("a file");
    holds("h1 has followed", LONG, async || here.file("twice").await.is_ok()).await;
    for name in ["again", "twice"] {
        there.upload(name, "Mg==", None).await.expect("a file");
    }
    kernel.handover(Some("h2")).await;
    assert_eq!(shell(&mut notebook, "cat again* twice*; rm again twice").await, "22");
    kernel.handover(Some("h1")).await;

    let unpack =
        |rate| format!("echo 'rate = 0.{rate}' > conf.new; touch -d 2020-01-01 conf.new; mv conf.new conf.txt");
    shell(&mut notebook, &unpack(1)).await;
    kernel.settled().await;
    shell(&mut notebook, &unpack(2)).await;
    let git = "git -c user.name=a -c user.email=a@example.org -C repo";
    let commit = |text| format!("echo {text} > repo/a.py && {git} add . && {git} commit -qm {text}");
    shell(
        &mut notebook,
        &format!("git init -q repo && {} && echo KEY=1 > .env", commit("one")),
    )
    .await;
    let said = notebook
        .run(&Execute::new("!mkdir .ssh && touch .ssh/id"))
        .await
        .stderr();
    assert!(said.contains("NB0914: '.ssh' stays on this host"), "{said}");

    kernel.handover(Some("h2")).await;
    let found = shell(
        &mut notebook,
        "ls -A | grep -v '^.nbos' | LC_ALL=C sort; cat conf.txt .env",
    )
    .await;
    assert_eq!(found, ".env\nconf.txt\ndone.csv\nrepo\nrate = 0.2\nKEY=1\n");
    shell(&mut notebook, &format!("{}; {}", commit("two"), unpack(3))).await;
    // A gateway renames the directory with its repository.
    hosts
        .client_of(&["h2"])
        .rename_file("repo", "other")
        .await
        .expect("it is renamed");
    kernel.handover(Some("h3")).await;
    let history = "git -C other fsck --no-progress && git -C other status -s && git -C other log --format=%s; cat conf.txt; rm -rf other";
    assert_eq!(shell(&mut notebook, history).await, "two\none\nrate = 0.3\n");
    kernel.handover(Some("h1")).await;
    assert_eq!(shell(&mut notebook, "ls").await, "conf.txt\ndone.csv\n");
    hosts.end().await;
}

#[tokio::test]
async fn heavy_a_database_in_wal_mode_keeps_its_rows() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let mut hosts = Hosts::with_disks(50).await;
    let (kernel, mut notebook) = session(&hosts).await;
    let open = "db, second = sqlite3.connect('a.db'), sqlite3.connect('a.db')";
    notebook
        .ok(&format!(
            "{open}; db.execute('pragma journal_mode = wal'); db.execute('create table t (n, text)'); db.commit()"
        ))
        .await;
    let insert = "executemany('insert into t values (?, ?)', [(n, 'x' * 300) for n in range(100)])";
    let writes = [
        format!("db.{insert}; db.commit()"),
        // No variable shows this connection, so its rows stay in the log.
        format!("with sqlite3.connect('a.db') as other: other.{insert}\nother.close(); del other"),
        format!("db.{insert}; db.commit(); db.close(); second.close(); {open}"),
    ];
    let check = "[it.execute('select count(*) from t').fetchone()[0] for it in (db, second)] + [*db.execute('pragma integrity_check').fetchone()]";
    let mut rows = 0;
    // A host that only reads is among them, because its connections keep their pages.
    for (step, host) in ["h2", "h3", "h1", "h2", "h1", "h3", "h1", "h2", "h1", "h3", "h2", "h1"]
        .into_iter()
        .enumerate()
    {
        if step < 3 || kernel.executor().await != "h1" {
            for _ in 0..2 {
                notebook.ok(&writes[step / 2 % writes.len()]).await;
                rows += 100;
            }
        }
        kernel.handover(Some(host)).await;
        assert_eq!(
            notebook.value(check).await,
            json!([rows, rows, "ok"]),
            "step {step}, on {host}"
        );
    }
    notebook.ok(&writes[0]).await;
    hosts.kill_9("h1");
    assert_eq!(notebook.value(check).await, json!([rows + 100, rows + 100, "ok"]));
    assert_eq!(shell(&mut notebook, "ls | grep kept || true").await, "");
    hosts.end().await;
}

#[tokio::test]
async fn heavy_random_changes_of_cells_and_a_gateway_leave_the_files_of_a_model() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let hosts = Hosts::with_disks(50).await;
    let (kernel, mut notebook) = session(&hosts).await;
    let (mut seed, mut model) = (Seed::announced(), std::collections::BTreeMap::new());
    let (names, all, mut host) = (["a", "b", "c", "d"], hosts.names(), "h1");
    for step in 0..80 {
        let (name, other) = (*seed.one_of(&names), *seed.one_of(&names));
        let gateway = hosts.client_of(&[host]);
        match (seed.between(0, 6), model.contains_key(name)) {
            (0, _) => {
                shell(
                    &mut notebook,
                    &format!("printf {step:03} > new; touch -d 2020-01-01 new; mv new {name}"),
                )
                .await;
                model.insert(name, format!("{step:03}"));
            }
            (1, true) => {
                notebook.ok(&format!("os.remove('{name}')")).await;
                model.remove(name);
            }
            (2, true) => {
                notebook.ok(&format!("os.replace('{name}', '{other}')")).await;
                let content = model.remove(name).expect("it is there");
                model.insert(other, content);
            }
            (3, true) => {
                gateway.delete_file(name).await.expect("it is deleted");
                model.remove(name);
            }
            (4, _) => {
                host = *seed.one_of(&all);
                kernel.handover(Some(host)).await;
                let found = notebook.value("{name: open(name).read() for name in os.listdir() if name[0] != '.'}");
                assert_eq!(found.await, json!(model), "step {step}, on {host}");
            }
            _ => {
                gateway.upload(name, "eA==", None).await.expect("it is saved");
                model.insert(name, "x".to_owned());
            }
        }
    }
    hosts.end().await;
}
