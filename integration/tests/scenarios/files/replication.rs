//! Files that cells write, on hosts that have nothing but a network in common. Skipped without root, like the other networks.

use std::fs;
use std::path::Path;
use std::time::Instant;

use nbos::client::Execute;
use nbos_integration::{Hosts, Isolation, Kernel, Notebook, serves_as_up, this_test};
use serde_json::json;

/// Each writes something below the working directory, or goes on with what an earlier one wrote on another host.
const CELLS: [&str; 7] = [
    "import csv, hashlib, os\nwith open('data.csv', 'w', newline='') as f: csv.writer(f).writerows([['a', 'b'], [1, 2]])",
    "open('data.csv', 'a').write('3,4\\r\\n')",
    "open('helper.py', 'w').write('def double(x): return 2 * x\\n')\nimport helper",
    "import sqlite3\ndb = sqlite3.connect('results.db')\ndb.execute('create table t(a)')\ndb.execute('insert into t values (1)')\ndb.commit()",
    "db.execute('insert into t values (2)')\ndb.commit()",
    "os.mkdir('checkpoints')\nwith open('checkpoints/model.bin', 'wb') as f: f.write(os.urandom(50_000_000))\n\
     digest = hashlib.sha256(open('checkpoints/model.bin', 'rb').read()).hexdigest()",
    "!chmod 600 data.csv && ln -s data.csv latest.csv",
];

/// What every host must say after all of them.
const FOUND: &str = "[open('latest.csv', newline='').read(), oct(os.stat('data.csv').st_mode), helper.double(21), \
     [a for a, in db.execute('select a from t order by a')], \
     hashlib.sha256(open('checkpoints/model.bin', 'rb').read()).hexdigest() == digest]";

/// Also what other scenarios start with `NBOS_DISKS=1`, in the place of `nbos up`.
#[tokio::test]
async fn nodes_have_disks_of_their_own() {
    if serves_as_up().await || Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let hosts = Hosts::with_disks(50).await;
    let kernel = hosts.kernel().await;
    let mut notebook = kernel.notebook(hosts.client_of(&hosts.names()));
    // Of 40 MB each host has what it can take, says what it lacks, and the session goes on.
    notebook
        .ok("import os\nfor name in 'ab': open(name, 'wb').write(os.urandom(20_000_000))")
        .await;
    let full = "try:\n    open('c', 'wb').write(os.urandom(20_000_000))\nexcept OSError as error: print(error.errno)";
    assert_eq!(notebook.ok(full).await, "28\n");
    notebook.ok("os.remove('c'); open('d', 'w').write('x')").await;
    kernel.handover(None).await;
    let found = "[os.path.getsize('a'), os.path.getsize('b'), os.path.exists('c'), open('d').read()]";
    assert_eq!(notebook.value(found).await, json!([20_000_000, 20_000_000, false, "x"]));
    hosts.end().await;
}

#[tokio::test]
async fn files_are_on_every_host_that_runs_the_next_cell() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let mut hosts = Hosts::with_disks(200).await;
    let kernel = hosts.kernel().await;
    let mut notebook = kernel.notebook(hosts.client_of(&hosts.names()));
    let mut turns = hosts.names().into_iter().cycle();
    for code in CELLS {
        notebook.ok(code).await;
        kernel.handover(turns.next()).await;
    }
    let found = json!(["a,b\r\n1,2\r\n3,4\r\n", "0o100600", 42, [1, 2], true]);
    assert_eq!(notebook.value(FOUND).await, found);

    let digest = notebook.value("digest").await;
    notebook.ok("open('last.txt', 'w').write('acknowledged')").await;
    let executor = kernel.executor().await;
    let executor = hosts
        .names()
        .into_iter()
        .find(|name| *name == executor)
        .expect("one of them");
    hosts.kill_9(executor);
    assert_eq!(notebook.value("open('last.txt').read()").await, json!("acknowledged"));
    assert_eq!(notebook.value(FOUND).await, found);

    // They outlive a restart of the kernel.
    let client = hosts.client_of(&hosts.others(executor));
    client.restart(&kernel.id).await.expect("the kernel restarts");
    assert_eq!(notebook.value("open('last.txt').read()").await, json!("acknowledged"));

    // It comes back with an empty disk.
    hosts.boot(executor);
    hosts.whole().await;
    kernel.settled().await;
    kernel.handover(Some(executor)).await;
    notebook
        .ok("import hashlib, helper, os, sqlite3; db = sqlite3.connect('results.db')")
        .await;
    notebook.ok(&format!("digest = {digest}")).await;
    assert_eq!(notebook.value(FOUND).await, found);
    let seen = fs::read_dir(hosts.project())
        .expect("the directory below the disks")
        .count();
    assert_eq!(seen, 0, "the hosts have written to disks of their own");
    hosts.end().await;
}

/// A notebook of the project on this host alone.
pub(crate) async fn notebook_on(hosts: &Hosts, host: &str) -> (Kernel, Notebook) {
    let kernel = hosts.kernel().await;
    let client = hosts.client_of(&hosts.names());
    kernel.notebook(client.clone()).ok("pass").await;
    let from = kernel.executor().await;
    if from != host {
        let moved = client.migrate(&kernel.id, Some(&from), Some(host)).await;
        moved.unwrap_or_else(|error| panic!("it stays on {from}: {error}"));
    }
    let mut notebook = kernel.notebook(client);
    let ran = notebook.run(&Execute::new("pass")).await;
    assert_eq!(ran.metadata["nbos"]["host"], json!(host));
    (kernel, notebook)
}

#[tokio::test]
async fn heavy_notebooks_of_a_project_see_each_others_files() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let hosts = Hosts::with_disks_and_single_replicas(200).await;
    let (first, mut one) = notebook_on(&hosts, "h1").await;
    let (_, mut other) = notebook_on(&hosts, "h2").await;
    other.ok("import os").await;
    // As quickly as a program can, and so that an old content would be seen.
    for number in 0..20 {
        let (writer, reader) = match number % 2 {
            0 => (&mut one, &mut other),
            _ => (&mut other, &mut one),
        };
        writer
            .ok(&format!("with open('log', 'a') as f: f.write('{number} ')"))
            .await;
        let expected: String = (0..=number).map(|number| format!("{number} ")).collect();
        assert_eq!(reader.value("open('log').read()").await, json!(expected));
    }

    // Both change a file at once.
    let write = |text: &str, seconds: f32| {
        Execute::new(format!(
            "import time; open('both', 'w').write('{text}'); time.sleep({seconds})"
        ))
    };
    let (earlier, later) = (write("earlier", 1.0), write("later", 3.0));
    let (earlier, later) = tokio::join!(one.run(&earlier), other.run(&later));
    assert!(!earlier.stderr().contains("NB0918"), "{}", earlier.stderr());
    assert!(later.stderr().contains("NB0918"), "{}", later.stderr());
    let seen = Execute::new("print(open('both').read(), open('both.kept-1').read())");
    for (notebook, times) in [(&mut one, 1), (&mut other, 0)] {
        let ran = notebook.run(&seen).await;
        assert_eq!(
            (ran.stdout().as_str(), ran.stderr().matches("NB0918").count()),
            ("later earlier\n", times)
        );
    }

    // A new kernel finds what a deleted one has left, wherever it starts.
    one.ok("import os; open('large', 'wb').write(b'x' * 9_000_000); os.mkdir('d'); os.rename('log', 'd/log')")
        .await;
    first.delete().await;
    let (_, mut third) = notebook_on(&hosts, "h3").await;
    let found = "[os.path.getsize('large'), os.path.exists('log'), len(open('d/log').read().split())]";
    third.ok("import os").await;
    assert_eq!(third.value(found).await, json!([9_000_000, false, 20]));

    // So does what people do at any gateway.
    let gateway = |host: &'static str| hosts.client_of(&[host]);
    gateway("h1").upload("up.csv", "MSwy", None).await.expect("it is saved");
    assert_eq!(third.value("open('up.csv').read()").await, json!("1,2"));
    assert_eq!(gateway("h2").file("up.csv").await.expect("it is there").size, Some(3));
    third.ok("open('up.csv', 'a').write(',3'); os.remove('large')").await;
    assert_eq!(gateway("h1").file("up.csv").await.expect("it is there").size, Some(5));
    assert!(gateway("h1").file("large").await.is_err(), "it was deleted");
    gateway("h2").rename_file("d", "e").await.expect("it is renamed");
    gateway("h1").delete_file("up.csv").await.expect("it is deleted");
    let shown = "sorted(name for name in os.listdir() if name[0] != '.')";
    assert_eq!(other.value(shown).await, json!(["both", "both.kept-1", "e"]));
    hosts.end().await;
}

#[tokio::test]
async fn heavy_a_home_directory_with_what_cannot_be_read_goes_from_host_to_host() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let hosts = Hosts::with_home_directories(50).await;
    let kernel = hosts.kernel().await;
    let mut notebook = kernel.notebook(hosts.client_of(&hosts.names()));
    notebook
        .ok("import os; assert os.path.expanduser('~') == os.getcwd()")
        .await;
    let odd = "!mkdir -p runs/7 closed && echo x | tee secret closed/inner runs/7/log && chmod 0 secret closed && mknod null c 1 3";
    let said = notebook.run(&Execute::new(odd)).await.stderr();
    for (name, why) in [
        ("secret", "Permission denied"),
        ("closed", "what is in it cannot be read"),
        ("null", "it is a device"),
    ] {
        assert!(
            said.contains(&format!("NB0914: '{name}' stays on this host: {why}")),
            "{said}"
        );
    }
    let first = kernel.executor().await;
    for host in hosts.others(&first) {
        kernel.handover(Some(host)).await;
        notebook.ok("open('runs/7/log', 'a').write('y')").await;
    }
    // The cell names a file that is on the first host alone, so it runs there.
    notebook
        .ok("os.chmod('secret', 0o600); os.chmod('closed', 0o700)")
        .await;
    assert_eq!(kernel.executor().await, first);
    let other = kernel.handover(None).await;
    let found = notebook
        .value("[open(name).read() for name in ('runs/7/log', 'secret', 'closed/inner')]")
        .await;
    assert_eq!(
        (found, kernel.executor().await),
        (json!(["x\nyy", "x\n", "x\n"]), other)
    );
    hosts.end().await;
}

/// Median milliseconds of what the kernel's process does for files and packages around a cell that writes none.
const COST: &str = "
def cost():
    import time, timeit
    state = get_ipython().kernel._state
    def once():
        state.project.before(); state.packages.before(); state.project.changed(); state.packages.changed(None)
    return round(sorted(timeit.repeat(once, number=1, repeat=101))[50] * 1000, 3)
print(cost(), 'ms')";

#[tokio::test]
#[ignore = "minutes, and 8 GB of memory: `just files`"]
async fn files_at_full_size() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let mut hosts = Hosts::with_disks(2_500).await;
    hosts
        .change_python(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/python-tests/bin/python"))
        .await;
    let kernel = hosts.kernel().await;
    let mut notebook = kernel.notebook(hosts.client_of(&hosts.names()));
    let mut timed = async |what: &str, code: &str| {
        let began = Instant::now();
        let ran = notebook.run(&Execute::new(code)).await;
        assert!(ran.is_ok(), "{what}: {:?}", ran.reply);
        println!(
            "{what}: {:.2?} {} {}",
            began.elapsed(),
            ran.stdout().trim(),
            ran.stderr().trim()
        );
        ran
    };
    timed("no file", COST).await;
    timed("imports", "import os, torch").await;
    timed(
        "a checkpoint of 200 MB",
        "torch.manual_seed(1); torch.save(torch.rand(50_000_000), 'model.pt')",
    )
    .await;
    kernel.handover(None).await;
    let load =
        "torch.manual_seed(1); assert torch.load('model.pt').equal(torch.rand(50_000_000)); os.remove('model.pt')";
    timed("loaded on another host", load).await;

    let append = |megabytes| format!("for _ in range({megabytes}): open('log', 'ab').write(os.urandom(1_000_000))");
    timed("a file of 1 GB", &append(1_000)).await;
    let host = kernel.executor().await;
    let store = hosts.path(&format!("{host}/nodes/{host}/objects"));
    let list = format!(
        "!find {} -type f -size +100k -printf '%f\\n' | sort -u | wc -l",
        store.display()
    );
    let count = |ran: nbos::client::ExecuteOutcome| ran.stdout().trim().parse::<u32>().expect("a number");
    let before = count(timed("chunks", &list).await);
    timed("1 MB more", &append(1)).await;
    assert!((1..=2).contains(&(count(timed("chunks", &list).await) - before)));

    timed(
        "9 990 files",
        "os.remove('log')\nfor n in range(9_990): os.mknod(f'f{n}')",
    )
    .await;
    timed("beside them", COST).await;
    let ran = timed("a million files", "for n in range(9_990, 1_000_000): os.mknod(f'f{n}')").await;
    assert!(ran.stderr().contains("NB0914"));
    for _ in 0..2 {
        for code in [
            "pass",
            "x = len([])",
            "open('new', 'a').write('x')",
            "import wave, colorsys",
            "pass",
        ] {
            timed(code, code).await;
        }
        kernel.handover(None).await;
    }
    hosts.end().await;
}
