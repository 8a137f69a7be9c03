//! `nbos exec`, and `nbos files` with folders.

use std::fs;
use std::process::Stdio;

use nbos_integration::{Cluster, Ended, LONG, Person, Shape, holds, program, within};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};

use crate::jupyter::servers::{alone, git};

const WAITS: &str = "echo one; until [ -e go ]; do sleep 0.05; done; seq 100000; echo two >&2; exit 7";

fn write(cluster: &Cluster, path: &str, text: &str) {
    let file = cluster.path(path);
    fs::create_dir_all(file.parent().expect("a folder")).expect("it is made");
    fs::write(file, text).expect("a file");
}

fn all_output() -> String {
    (1..=100_000).fold("one\n".to_owned(), |all, number| all + &format!("{number}\n"))
}

/// Runs the words of `line` as this user at the first gateway, and then `rest` as it is.
async fn nbos(cluster: &Cluster, user: &Person, line: &str, rest: &[&str]) -> Ended {
    let url = cluster.node("h1").gateway();
    let words = line.split(' ').chain(["--url", &url, "--token", &user.token]);
    cluster
        .nbos_alone(&Vec::from_iter(words.chain(rest.iter().copied())))
        .await
}

/// Returns when the command has printed its first line, `one`.
async fn begun(cluster: &Cluster, node: &str, user: &Person, rest: &[&str]) -> Child {
    let mut command = Command::new(program());
    command
        .args(["exec", "--url", &cluster.node(node).gateway(), "--token", &user.token])
        .args(rest);
    let mut child = command
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("nbos starts");
    let (mut line, output) = ([0; 4], child.stdout.as_mut().expect("a pipe"));
    within("a first line", LONG, output.read_exact(&mut line))
        .await
        .expect("it is printed");
    assert_eq!(&line, b"one\n");
    child
}

async fn ended(child: Child) -> (Option<i32>, Vec<u8>) {
    let ended = within("nbos ends", LONG, child.wait_with_output())
        .await
        .expect("its end");
    (ended.status.code(), ended.stdout)
}

fn ctrl_c(child: &Child) {
    kill(
        Pid::from_raw(child.id().expect("it runs").cast_signed()),
        Signal::SIGINT,
    )
    .expect("a signal");
}

#[tokio::test]
async fn a_script_has_its_folder_its_gpus_its_bytes_and_its_exit_code() {
    let mut cluster = Cluster::shaped(Shape { gpus: 2, ..alone("") }).await;
    let ada = Person::at(&cluster, "h1", "ada").await;
    let code = "import os, sys, lib.net\nprint(os.environ['NBOS_GPUS'].count(',') + 1, sys.argv[1])\nsys.exit(3)";
    for (name, text) in [
        ("train.py", code),
        ("lib/net.py", ""),
        (".gitignore", "data"),
        ("data/big", ""),
    ] {
        write(&cluster, &format!("project/{name}"), text);
    }
    git(&cluster.path("project"), &["init"]);
    let odd = "a 'b' \"$c\" \\n {d}\n%gpu 0\u{2028}😀";
    let ran = nbos(
        &cluster,
        &ada,
        "exec --gpus 2 --workdir project",
        &["--", "python", "train.py", odd],
    )
    .await;
    assert_eq!(
        (ran.code, ran.stdout),
        (Some(3), format!("2 {odd}\n")),
        "{}",
        ran.stderr
    );
    assert!(!cluster.path("users/ada/project/data").exists());

    for (line, code, said) in [
        ("exec --detach", 127, "No such file"),
        ("exec --cwd nowhere", 1, "nowhere"),
    ] {
        let ran = nbos(&cluster, &ada, line, &["--", "no-such-program"]).await;
        assert!(
            ran.code == Some(code) && ran.stderr.contains(said),
            "{line}: {}",
            ran.stderr
        );
    }
    let saves = r#"trap 'printf "\377\r\0"; exit 5' INT; echo one; while :; do sleep 0.05; done"#;
    let child = begun(&cluster, "h1", &ada, &["--", "sh", "-c", saves]).await;
    ctrl_c(&child);
    assert_eq!(ended(child).await, (Some(5), b"\xff\r\0".to_vec()));
    assert_eq!(ada.client.kernels().await.expect("a list"), []);
    cluster.stop().await;
}

#[tokio::test]
async fn a_detached_script_is_its_users_alone_and_lists_name_its_holder() {
    let mut cluster = Cluster::shaped(Shape { gpus: 2, ..alone("") }).await;
    let (ada, bob) = (
        Person::at(&cluster, "h1", "ada").await,
        Person::at(&cluster, "h1", "bob").await,
    );
    let id = nbos(&cluster, &ada, "exec --detach --gpus 1", &["--", "sh", "-c", WAITS])
        .await
        .stdout;
    let (id, whole_id) = (id.trim(), ada.client.kernels().await.expect("a list").remove(0).id);
    let refused = nbos(&cluster, &bob, "exec", &["--attach", &whole_id]).await;
    assert!(
        refused.stdout.is_empty() && refused.stderr.contains("HTTP 404"),
        "{}",
        refused.stderr
    );
    let (his, admins) = (
        nbos(&cluster, &bob, "hosts", &[]).await.stdout,
        cluster.nbos(&["hosts"]).await.stdout,
    );
    assert!(
        his.contains(":ada") && !his.contains("exec:") && !his.contains(id),
        "{his}"
    );
    assert!(
        ["ada   exec: sh", "h1:0", "h1:1"].iter().all(|it| admins.contains(it)),
        "{admins}"
    );
    let reader = begun(&cluster, "h1", &ada, &["--attach", id]).await;
    ctrl_c(&reader);
    ended(reader).await;

    write(&cluster, "users/ada/go", "");
    let log = || fs::read_to_string(cluster.path(&format!("users/ada/nbos-{id}.log"))).expect("a log");
    holds("the script ends", LONG, async || log().ends_with("exit code 7\n")).await;
    let read = nbos(&cluster, &ada, "exec", &["--attach", id]).await;
    assert!(
        read.code == Some(7) && read.stdout == all_output() && read.stderr.contains("two\n"),
        "{}",
        read.stderr
    );
    assert!(log().replace("two\n", "").starts_with(&all_output()));
    let usage = async || {
        cluster
            .nbos(&["usage", "--by", "kernel"])
            .await
            .stdout
            .contains("-     ada   (ended)")
    };
    holds("the lease is hers", LONG, usage).await;
    cluster.stop().await;
}

#[tokio::test]
async fn heavy_a_script_outlives_its_gateway_and_tells_of_a_lost_host() {
    let mut cluster = Cluster::shaped(Shape {
        nodes: 4,
        ..Shape::default()
    })
    .await;
    let ada = Person::at(&cluster, "h1", "ada").await;
    cluster.whole().await;
    // No kernel runs on a drained host, so only a gateway is lost with it.
    cluster.client().drain("h4").await.expect("a drain");
    let watched = begun(&cluster, "h4", &ada, &["--", "sh", "-c", WAITS]).await;
    let line = format!("exec --detach --url {}", cluster.node("h4").gateway());
    let id = nbos(&cluster, &ada, &line, &["--", "sh", "-c", WAITS]).await.stdout;
    let gone = cluster.node("h4").kill_for_good().await;
    write(&cluster, "users/ada/go", "");
    let read = nbos(&cluster, &ada, "exec", &["--attach", id.trim()]).await;
    assert!(read.code == Some(7) && read.stdout == all_output(), "{}", read.stderr);
    gone.back().await;
    assert!(ended(watched).await == (Some(7), all_output()[4..].into()));

    let once = "echo ran >> runs; echo one; sleep 900";
    let watched = begun(&cluster, "h4", &ada, &["--", "sh", "-c", once]).await;
    let host = ada.client.cluster_kernels().await.expect("a list").remove(0).executor;
    cluster.node(&host.expect("its host")).kill_9();
    assert_eq!(ended(watched).await, (Some(1), Vec::new()));
    assert_eq!(
        fs::read_to_string(cluster.path("users/ada/runs")).expect("a file"),
        "ran\n"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn a_folder_goes_both_ways_and_only_its_changes_go_again() {
    let mut cluster = Cluster::shaped(alone("")).await;
    let ada = Person::at(&cluster, "h1", "ada").await;
    for name in ["a.txt", "deep/er/b #ü%20.ipynb", ".env"] {
        write(&cluster, &format!("local/{name}"), "old");
    }
    std::os::unix::fs::symlink(".", cluster.path("local/circle")).expect("a link");
    for (text, told) in [
        ("old", "2 copied, 0 unchanged"),
        ("old", "0 copied, 2 unchanged"),
        ("new", "1 copied, 1 unchanged"),
    ] {
        write(&cluster, "local/a.txt", text);
        for line in ["files put local there", "files get there back"] {
            let copied = nbos(&cluster, &ada, line, &[]).await.stderr;
            assert!(
                copied.contains(told) && copied.contains(".env") == line.contains("put"),
                "{line}: {copied}"
            );
        }
        assert_eq!(fs::read_to_string(cluster.path("back/a.txt")).expect("a copy"), text);
    }
    assert!(cluster.path("back/deep/er/b #ü%20.ipynb").is_file());
    cluster.stop().await;
}
