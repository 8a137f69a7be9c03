//! A restart or a shutdown lets Python end by itself, so that it completes its open files.

use std::path::Path;

use nbos::client::{ForkOptions, Framing};
use nbos_integration::{Cluster, Hosts, Isolation, LONG, holds, is_alive, this_test, within};
use serde_json::json;

const OPENS: &str = "
import atexit, gzip, logging.handlers, tempfile, zipfile
def note(text, open=open):
    with open('notes.txt', 'a') as notes: notes.write(text + ' ')
class Mortal:
    def __del__(self, note=note): note('del')
mortal = Mortal()
mortal.cycle = mortal
atexit.register(lambda: note(last))
last = 'atexit'
packed = gzip.open('a.gz', 'wt'); packed.write('text')
archive = zipfile.ZipFile('a.zip', 'w'); archive.writestr('name', 'text')
log = logging.getLogger('buffered')
log.addHandler(logging.handlers.MemoryHandler(9, target=logging.FileHandler('a.log'))); log.warning('text')
folder = tempfile.TemporaryDirectory(dir='.', prefix='scratch')";

/// The file is pinned by its lock, and its content is still in a buffer.
const PINS: &str = "
import fcntl, os
pinned = open('notes.txt', 'a'); fcntl.flock(pinned, fcntl.LOCK_EX); pinned.write('pinned ')";

const READS: &str = "import glob, gzip, zipfile";
const CONTENTS: &str = "[gzip.open('a.gz', 'rt').read(), zipfile.ZipFile('a.zip').read('name').decode()]";
const ENDS: &str = "[open('notes.txt').read(), open('a.log').read(), glob.glob('scratch*')]";

#[tokio::test]
async fn a_restart_closes_files_and_calls_exit_functions_once_before_the_next_cell() {
    let cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    let mut notebook = kernel.notebook(cluster.client());
    notebook.ok(OPENS).await;
    notebook.ok("import time; atexit.register(time.sleep, 0.5)").await;
    let children =
        "import multiprocessing as mp; pool = mp.Pool(2); mp.Process(target=time.sleep, args=(600,)).start()";
    notebook.ok(children).await;
    kernel.settled().await;
    cluster.client().restart(&kernel.id).await.expect("a restart");
    notebook.ok(READS).await;
    assert_eq!(notebook.value(CONTENTS).await, json!(["text", "text"]));
    assert_eq!(notebook.value(ENDS).await, json!(["atexit del ", "text\n", []]));
}

#[tokio::test]
async fn a_shutdown_interrupts_the_cell_and_answers_when_the_files_are_closed() {
    let cluster = Cluster::start().await;
    let (kernel, reader) = (cluster.kernel().await, cluster.kernel().await);
    let (mut cells, mut other) = (kernel.open(Framing::V1).await, reader.open(Framing::V1).await);
    let folder = cells.value("__import__('os').getcwd()").await;
    other.ok(&format!("{READS}, os; os.chdir({folder})")).await;
    cells.ok(OPENS).await;
    let code = "import time; atexit.register(time.sleep, 0.5)\ntry: print('runs', flush=True); time.sleep(600)\nfinally: note('finally')";
    cells.send_together(&[code]).await;
    cells.until_printed("runs").await;
    kernel.delete().await;
    assert_eq!(other.value(CONTENTS).await, json!(["text", "text"]));
    assert_eq!(other.value(ENDS).await, json!(["finally atexit del ", "text\n", []]));
}

#[tokio::test]
async fn after_a_move_each_object_ends_in_one_process() {
    let cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    let mut notebook = kernel.notebook(cluster.client());
    notebook.ok(OPENS).await;
    notebook.ok(PINS).await;
    let home = notebook.value("os.getpid()").await;
    kernel.handover(None).await;
    assert_ne!(notebook.value("os.getpid()").await, home);
    cluster.client().restart(&kernel.id).await.expect("a restart");
    let home = home.to_string().parse().expect("a process id");
    holds("the first process has ended", LONG, async || !is_alive(home)).await;
    notebook.ok(READS).await;
    assert_eq!(notebook.value(CONTENTS).await, json!(["text", "text"]));
    let notes = notebook.value("sorted(open('notes.txt').read().split())").await;
    assert_eq!(notes, json!(["del", "pinned"]));
}

#[tokio::test]
async fn an_exit_function_does_not_save_an_object_that_another_host_has_changed_since() {
    let cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    let mut notebook = kernel.notebook(cluster.client());
    notebook.ok(OPENS).await;
    notebook
        .ok("words = ['old']; atexit.register(lambda it: note(it[0]), words)")
        .await;
    let first = kernel.executor().await;
    kernel.handover(None).await;
    notebook.ok("words[0] = 'new'").await;
    kernel.handover(Some(&first)).await;
    assert_eq!(notebook.value("words").await, json!(["new"]));
    cluster.client().restart(&kernel.id).await.expect("a restart");
    notebook.ok(READS).await;
    assert_eq!(notebook.value(CONTENTS).await, json!(["text", "text"]));
    assert_eq!(notebook.value("open('notes.txt').read()").await, json!("del "));
}

#[tokio::test]
async fn a_planned_stop_closes_pinned_files_and_nothing_that_the_session_keeps() {
    let mut cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    let mut notebook = kernel.notebook(cluster.client());
    notebook.ok(OPENS).await;
    notebook.ok(PINS).await;
    let code = "def steps():\n    try: yield\n    finally: note('finally')\nbegun = steps(); next(begun)";
    notebook.ok(code).await;
    assert_eq!(cluster.stop().await, Some(0));
    cluster.up().await;
    let mut notebook = kernel.notebook(cluster.client());
    let found = notebook
        .value("[open('notes.txt').read(), os.path.isdir(folder.name)]")
        .await;
    assert_eq!(found, json!(["pinned ", true]));
    notebook.ok("archive.close()").await;
    assert_eq!(notebook.value(CONTENTS).await, json!(["text", "text"]));
}

#[tokio::test]
async fn a_process_that_does_not_end_is_killed_and_a_fork_keeps_its_temporary_folder() {
    let cluster = Cluster::start().await;
    let (client, kernel) = (cluster.client(), cluster.kernel().await);
    let mut notebook = kernel.notebook(cluster.client());
    notebook
        .ok("import atexit, os, time; atexit.register(time.sleep, 600)")
        .await;
    let pid = notebook.value("os.getpid()").await.to_string();
    within("it restarts", LONG, client.restart(&kernel.id))
        .await
        .expect("a restart");
    assert!(!is_alive(pid.parse().expect("a process id")));

    notebook.ok(OPENS).await;
    let folder = notebook.value("__import__('os').path.abspath(folder.name)").await;
    let folder = Path::new(folder.as_str().expect("a path"));
    client.fork(&kernel.id, &ForkOptions::default()).await.expect("a fork");
    kernel.delete().await;
    let notes = std::fs::read_to_string(folder.with_file_name("notes.txt")).expect("the notes");
    assert_eq!((notes.as_str(), folder.is_dir()), ("atexit del ", true));
}

#[tokio::test]
async fn other_disks_get_the_files_that_the_end_has_completed() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let hosts = Hosts::with_disks(50).await;
    let (client, kernel) = (hosts.client_of(&hosts.names()), hosts.kernel().await);
    let mut notebook = kernel.notebook(client.clone());
    notebook.ok(OPENS).await;
    client.restart(&kernel.id).await.expect("a restart");
    kernel.handover(None).await;
    notebook.ok(READS).await;
    assert_eq!(notebook.value(CONTENTS).await, json!(["text", "text"]));
    assert_eq!(notebook.value(ENDS).await, json!(["atexit del ", "text\n", []]));
    hosts.end().await;
}
