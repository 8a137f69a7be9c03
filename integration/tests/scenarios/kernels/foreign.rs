//! Kernels that are installed on the hosts as Jupyter's kernelspecs: not replicated, and otherwise like the others.

use std::fs;
use std::time::Duration;

use nbos::client::{Execute, StartOptions};
use nbos_integration::{Cluster, Kernel, LONG, Trace, eventually, holds, is_alive, stays};
use serde_json::{Value, json};

/// A kernelspec as any language has it. This one starts ipykernel, which every test cluster has.
fn install(cluster: &Cluster, name: &str, argv: &[&str]) {
    let dir = cluster.path("jupyter/kernels").join(name);
    fs::create_dir_all(&dir).expect("a directory");
    let spec = json!({"argv": argv, "display_name": name, "language": "plain", "env": {"OF_SPEC": "${HOME}!"}});
    fs::write(dir.join("kernel.json"), spec.to_string()).expect("a kernelspec");
}

/// The cluster's own interpreter.
fn python(cluster: &Cluster) -> String {
    let text = fs::read(cluster.state_dir().join("python.json")).expect("python.json");
    let python: Value = serde_json::from_slice(&text).expect("JSON");
    python["interpreter"].as_str().expect("a path").to_owned()
}

async fn kernel_of(cluster: &Cluster, name: &str, options: &StartOptions) -> Kernel {
    let made = cluster.client().start_kernel_of(name, options).await;
    Kernel::new(cluster.client(), made.expect("a kernel").id)
}

#[tokio::test]
async fn a_kernel_of_an_installed_kernelspec_is_used_like_the_others() {
    let cluster = Cluster::start().await;
    let python = python(&cluster);
    install(
        &cluster,
        "plain",
        &[&python, "-m", "ipykernel_launcher", "-f", "{connection_file}"],
    );
    install(&cluster, "broken", &["/nowhere/kernel", "{connection_file}"]);
    let specs = cluster.client().get("/api/kernelspecs", Duration::from_secs(10)).await;
    let spec = specs.expect("kernelspecs")["kernelspecs"]["plain"]["spec"].clone();
    assert_eq!(spec["display_name"], "plain (not replicated)");
    assert_eq!(
        spec["metadata"]["nbos"],
        json!({"replicated": false, "hosts": ["h1", "h2", "h3"]})
    );

    let with_gpu = StartOptions {
        gpus: Some(1),
        ..StartOptions::default()
    };
    let kernel = kernel_of(&cluster, "plain", &with_gpu).await;
    let mut cells = kernel.open(nbos::client::Framing::V1).await;
    cells.ok("import os, time; x = 1").await;
    assert!(cluster.nbos(&["fork", &kernel.id]).await.stderr.contains("NB0465"));
    assert_eq!(
        cells
            .value("[x, len(os.environ['NBOS_GPUS'].split(',')), os.environ['OF_SPEC'][-1]]")
            .await,
        json!([1, 1, "!"])
    );
    let host = kernel.executor().await;
    let leased = async || {
        let hosts = cluster.client().hosts(Duration::from_secs(5)).await.ok()?;
        let held = hosts
            .iter()
            .flat_map(|host| host.gpus.iter().filter_map(|gpu| gpu.lease.as_ref()));
        Some(held.filter(|lease| lease.holder == kernel.id).count())
    };
    assert_eq!(leased().await, Some(1));

    // Interrupted, restarted, and never moved.
    let trace = Trace::new(cluster.path("trace"));
    let long = trace.cell(3_000);
    let interrupted = async {
        holds("the cell runs", LONG, async || trace.steps() > 0).await;
        kernel.interrupt().await;
    };
    let (error, ()) = tokio::join!(cells.fails(&long), interrupted);
    assert_eq!(error.ename, "KeyboardInterrupt");
    let moved = cluster.nbos(&["handover", &kernel.id]).await;
    assert!(
        moved.code == Some(1) && moved.stderr.contains("not replicated"),
        "{moved:?}"
    );
    let at_exit = "import atexit; atexit.register(os.mkdir, 'ended'); atexit.register(time.sleep, 0.5)";
    cells.ok(at_exit).await;
    cluster.client().restart(&kernel.id).await.expect("it restarts");
    assert_eq!(cells.fails("x").await.ename, "NameError");
    cells.ok("import os; os.rmdir('ended')").await;

    // Its process dies: the cell is told, and the next one too that the variables are gone.
    cells.ok("x = 2").await;
    // Only a process that has lived for five seconds is replaced unasked.
    let pid = cells
        .ok("import os; print(os.getpid())")
        .await
        .trim()
        .parse()
        .expect("a number");
    stays("the process lives", Duration::from_secs(5), async || is_alive(pid)).await;
    let error = cells.fails("import os; os._exit(3)").await;
    assert!(error.evalue.contains("NB0430"), "{error:?}");
    let next = cells.run(&Execute::new("print('x' in globals())")).await;
    assert_eq!(next.stdout(), "False\n");
    assert!(next.stderr().contains("NB0430"), "{}", next.stderr());
    assert_eq!(kernel.executor().await, host);

    let broken = kernel_of(&cluster, "broken", &StartOptions::default()).await;
    let error = broken.open(nbos::client::Framing::V1).await.fails("1").await;
    assert!(
        error.evalue.contains("NB0431") && error.evalue.contains("/nowhere/kernel"),
        "{error:?}"
    );

    // What ends with the kernel is its process, and its lease.
    kernel.delete().await;
    eventually("its GPU is given back", LONG, async || {
        (leased().await == Some(0)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn heavy_hosts_that_read_their_kernelspecs_slowly_still_have_them() {
    let cluster = Cluster::start().await;
    let argv = [&python(&cluster), "-m", "ipykernel_launcher", "-f", "{connection_file}"];
    install(&cluster, "plain", &argv);
    // A pipe holds its readers as a slow file server does, until its writer closes it.
    let slow = cluster.path("jupyter/kernels/slow/kernel.json");
    fs::create_dir(slow.with_file_name("")).expect("a directory");
    nix::unistd::mkfifo(&slow, nix::sys::stat::Mode::S_IRWXU).expect("a pipe");
    let writer = fs::File::options()
        .read(true)
        .write(true)
        .open(&slow)
        .expect("its writer");
    let recovers = async {
        #[expect(
            clippy::disallowed_methods,
            reason = "the time is the length of the file server's stall"
        )]
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        fs::remove_file(&slow).expect("the pipe is removed");
        drop(writer);
    };
    let options = StartOptions::default();
    let (kernel, ()) = tokio::join!(kernel_of(&cluster, "plain", &options), recovers);
    assert_eq!(kernel.open(nbos::client::Framing::V1).await.ok("print(1)").await, "1\n");
}

#[tokio::test]
async fn heavy_a_foreign_kernel_begins_anew_elsewhere_when_its_host_is_lost() {
    let cluster = Cluster::start().await;
    let python = python(&cluster);
    install(
        &cluster,
        "plain",
        &[&python, "-m", "ipykernel_launcher", "-f", "{connection_file}"],
    );
    let kernel = kernel_of(&cluster, "plain", &StartOptions::default()).await;
    let host = kernel.executor().await;
    let other = cluster.other_than(&[&host]);
    let mut notebook = kernel.program(cluster.client_of(other.name()));
    notebook.ok("x = 1").await;
    let trace = Trace::new(cluster.path("trace"));
    let cut = Execute::new(trace.cell(30_000));
    let lost = async {
        holds("the cell runs", LONG, async || trace.steps() > 50).await;
        cluster.node(&host).kill_for_good().await
    };
    let (outcome, gone) = tokio::join!(notebook.run(&cut), lost);
    let error = outcome.error().expect("it was cut");
    assert!(error.evalue.contains("NB0430"), "{error:?}");
    let next = notebook.run(&Execute::new("print('x' in globals())")).await;
    assert_eq!(next.stdout(), "False\n");
    assert!(
        next.stderr().contains(&format!("host {host} was lost")),
        "{}",
        next.stderr()
    );
    assert_ne!(kernel.executor().await, host);
    gone.back().await;
}
