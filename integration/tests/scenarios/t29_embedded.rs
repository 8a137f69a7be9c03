//! A node in another program: `runtime/examples/one_cell.rs`, whose `main` knows nothing of guards.

use std::fs::{self, File};
use std::process::{Child, Command, Stdio};

use nbos_integration::{Cluster, LONG, MARK, SHORT, Shape, eventually, marked, program};

/// The example at work in the directory of a cluster that is never started.
fn one_cell(place: &Cluster, code: &str) -> Child {
    let example = program().with_file_name("examples/one_cell");
    let file = |name| File::create(place.path(name)).expect("a file for the output");
    Command::new(example)
        .arg(code)
        .env(MARK, place.mark())
        .env("TMPDIR", place.path("tmp"))
        .current_dir(place.path(""))
        .stdin(Stdio::null())
        .stdout(file("stdout"))
        .stderr(file("stderr"))
        .spawn()
        .expect("the example starts; build it first: cargo build --workspace --example one_cell")
}

async fn nothing_is_left(place: &Cluster) {
    let is_clean = || fs::read_dir(place.path("tmp")).is_ok_and(|mut sockets| sockets.next().is_none());
    eventually("no process and no socket is left", SHORT, async || {
        (marked(place.mark()).is_empty() && is_clean()).then_some(())
    })
    .await;
}

#[tokio::test]
async fn the_example_runs_a_cell_and_leaves_nothing_running() {
    let place = Cluster::prepared(&Shape::default());
    let mut example = one_cell(&place, "print(6 * 7)");
    let ended = eventually("the example ends", LONG, async || example.try_wait().ok().flatten()).await;
    let read = |name| fs::read_to_string(place.path(name)).unwrap_or_default();
    assert!(ended.success(), "{}", read("stderr"));
    assert_eq!(read("stdout"), "42\n");
    nothing_is_left(&place).await;
}

#[tokio::test]
async fn the_guard_ends_the_cell_of_an_embedder_that_is_killed() {
    let place = Cluster::prepared(&Shape::default());
    let began = place.path("began");
    let cell = format!(
        "import subprocess\nsubprocess.run(['sh', '-c', 'touch {}; sleep 600'])",
        began.display()
    );
    let mut example = one_cell(&place, &cell);
    eventually("the cell runs", LONG, async || began.exists().then_some(())).await;
    example.kill().expect("the example is killed");
    example.wait().expect("the example has ended");
    nothing_is_left(&place).await;
}
