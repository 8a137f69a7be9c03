//! Objects that nbos opens again by a path follow a renamed folder.

use std::fs;

use nbos::client::{Execute, ForkOptions};
use nbos_integration::{Hosts, Kernel, LONG};
use serde_json::{Value, json};

use super::{Gateway, is_done, project};
use crate::files::renaming::{notebook, open, serving, write};

const OPENS: &str = "import gzip, logging, sqlite3
log = open('log.txt', 'a')
db = sqlite3.connect('a.db', isolation_level=None); db.execute('create table t(a)')
with gzip.open('z.gz', 'wb') as f: f.write(b'zzzzzz')
packed = gzip.open('z.gz')
handler = logging.FileHandler('handler.txt')";

/// Uses each object once, and prints how often that has happened to the files in the working directory.
const USES: &str = "log.write('x'); log.flush(); db.execute('insert into t values (1)'); assert packed.read(1) == b'z'
handler.emit(logging.makeLogRecord({}))
print(len(open('log.txt').read()), len(open('handler.txt').read()), *sqlite3.connect('a.db').execute('select count(*) from t').fetchone())";

const FORGETS: &str = "del log, db, packed, handler";

#[tokio::test]
async fn heavy_open_files_follow_renames_into_checkouts_and_forks() {
    let (cluster, root, _) = serving(3, "").await;
    write(&root.join("p/n.ipynb"), &notebook(5, &[""]));
    let client = cluster.client();
    let kernel = open(&client, "p/n.ipynb").await;
    let mut cells = kernel.visit().await;
    for code in [OPENS, "%mark m", FORGETS] {
        cells.ok(code).await;
    }
    client.rename_file("p", "q").await.expect("a rename");
    cells.ok("%checkout m").await;
    assert_eq!(cells.ok(USES).await, "1 1 1\n");

    // A new folder with the old name has other files.
    client.rename_file("q", "r").await.expect("a rename");
    write(&root.join("p/log.txt"), "new ");
    let mut options = ForkOptions::default();
    options.at = Some("m".to_owned());
    let fork = client.fork(&kernel.id, &options).await.expect("a fork");
    let fork = Kernel::new(client.clone(), fork.id);
    assert_eq!(fork.visit().await.ok(USES).await, "2 2 2\n");
    cells.ok("other = open('../p/log.txt', 'a')").await;
    kernel.handover(None).await;
    cells.ok("other.write('folder'); other.flush()").await;
    assert_eq!(
        fs::read_to_string(root.join("p/log.txt")).expect("the file"),
        "new folder"
    );
}

#[tokio::test]
async fn heavy_open_files_follow_renames_before_and_during_sleep() {
    let (cluster, root, _) = serving(3, "[idle]\nsleep_after = 3\n").await;
    write(&root.join("top/p/n.ipynb"), &notebook(5, &[""]));
    let client = cluster.client();
    let kernel = open(&client, "top/p/n.ipynb").await;
    kernel.visit().await.ok(OPENS).await;
    client.rename_file("top/p", "top/q").await.expect("a rename");
    kernel.visit().await.ok("all = [log, db, packed, handler]").await;
    cluster.all_asleep(LONG).await;
    for (from, to) in [("top/q", "top/p"), ("top", "other")] {
        client.rename_file(from, to).await.expect("a rename");
    }
    assert_eq!(kernel.visit().await.ok(USES).await, "1 1 1\n");
}

#[tokio::test]
async fn heavy_open_files_follow_a_rename_on_other_disks() {
    if is_done() {
        return;
    }
    let mut hosts = Hosts::with_disks(50).await;
    let ([_, b, _], (_, mut cells)) = (Gateway::all(&hosts), project(&hosts, "p").await);
    for code in [OPENS, "%mark m", FORGETS] {
        cells.ok(code).await;
    }
    b.ok("PATCH", "p", json!({"path": "q"})).await;
    hosts.kill_9("h1");
    cells.ok("%checkout m").await;
    assert_eq!(cells.ok(USES).await, "1 1 1\n");
    hosts.end().await;
}

#[tokio::test]
async fn heavy_a_renamed_folder_brings_no_outdated_copy_back() {
    if is_done() {
        return;
    }
    let hosts = Hosts::with_disks(50).await;
    let ([_, b, _], (kernel, mut cells)) = (Gateway::all(&hosts), project(&hosts, "p").await);
    let shows = "import glob; print({name: open(name).read() for name in sorted(glob.glob('**/f*', recursive=True))})";
    b.ok("PUT", "p/sub", json!({"type": "directory"})).await;
    for names in [&["p", "q"][..], &["q", "r", "s"], &["s", "p"]] {
        let path = |name: &str| format!("{}/{name}", names[0]);
        for name in ["f1", "f2", "sub/f3"] {
            b.save(&path(name), "old").await;
        }
        cells.ok(shows).await;
        // The hosts take these changes only when a cell needs them, which is after the rename.
        b.save(&path("f1"), "new").await;
        b.ok("DELETE", &path("f2"), Value::Null).await;
        b.ok("PATCH", &path("sub/f3"), json!({"path": path("f2b")})).await;
        for step in names.windows(2) {
            b.ok("PATCH", step[0], json!({"path": step[1]})).await;
        }
        for host in ["h3", "h1"] {
            assert_eq!(cells.ok(shows).await, "{'f1': 'new', 'f2b': 'old'}\n", "{names:?}");
            kernel.handover(Some(host)).await;
        }
        cells.ok("os.remove('f2b')").await;
    }
    hosts.end().await;
}

const READS: &str = "import os, sqlite3
open('a.txt', 'w').write('one two'); f = open('a.txt'); f.read(4)
db = sqlite3.connect('a.db', isolation_level=None); db.execute('create table t as select 7');";

#[tokio::test]
async fn open_files_follow_renames_inside_the_folder() {
    let (cluster, root, _) = serving(3, "").await;
    write(&root.join("p/n.ipynb"), &notebook(5, &[""]));
    let client = cluster.client();
    let kernel = open(&client, "p/n.ipynb").await;
    let mut cells = kernel.visit().await;
    for code in [READS, "%mark m", "del f, db; os.renames('a.db', 'old/b.db')"] {
        cells.ok(code).await;
    }
    client.rename_file("p/a.txt", "p/b.txt").await.expect("a rename");
    write(&root.join("p/a.txt"), "ONE TWO");
    write(&root.join("p/a.db"), "");
    let shows = "print(f.read(), *db.execute('select * from t').fetchone())";
    let mut options = ForkOptions::default();
    options.at = Some("m".to_owned());
    let fork = client.fork(&kernel.id, &options).await.expect("a fork");
    let fork = Kernel::new(client.clone(), fork.id);
    assert_eq!(fork.visit().await.ok(shows).await, "two 7\n");
    let process = cells.value("os.getpid()").await;
    cells.ok("%checkout m").await;
    assert_eq!(cells.value("os.getpid()").await, process);
    kernel.handover(None).await;
    assert_eq!(cells.ok(shows).await, "two 7\n");
}

#[tokio::test]
async fn heavy_a_replaced_open_file_is_named_on_another_disk() {
    if is_done() {
        return;
    }
    let mut hosts = Hosts::with_disks(50).await;
    let ([_, b, _], (kernel, mut cells)) = (Gateway::all(&hosts), project(&hosts, "p").await);
    cells.ok(READS).await;
    for host in ["h2", "h3", "h1"] {
        kernel.handover(Some(host)).await;
        assert_eq!(
            cells
                .run(&Execute::new("db.execute('insert into t values (1)');"))
                .await
                .stderr(),
            ""
        );
    }
    b.ok("PATCH", "p/a.txt", json!({"path": "p/b.txt"})).await;
    b.save("p/a.txt", "ONE TWO").await;
    hosts.kill_9("h1");
    let read = cells.run(&Execute::new("print(f.read())")).await;
    // The standby's copy is deleted, or overwritten if it gets both changes at once.
    assert_eq!(read.stderr().contains("NB0939"), read.stdout() != "two\n", "{read:?}");
    assert!(!read.stderr().contains("a.db"), "{read:?}");
    assert_eq!(cells.run(&Execute::new("f.read()")).await.stderr(), "");
    hosts.end().await;
}
