//! Users who do not trust each other: what a cell can reach, and what ends with its kernel.

use std::fs;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::process::Command;

use nbos::client::{Execute, Framing};
use nbos_integration::{Cells, Cluster, Kernel, LONG, SHORT, Shape, Walled, holds, is_alive, stays};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

/// `can(f, …)` says whether the system allows a call.
const CAN: &str = "
import os, pathlib, pwd, subprocess, sys, time
def can(call, *arguments):
    try: call(*arguments)
    except OSError: return False
    return True
def write(path, text='mine'): pathlib.Path(path).write_text(text)
def read(path): return pathlib.Path(path).read_text()
";

fn alone(kernel: &str) -> Shape {
    Shape {
        nodes: 1,
        extra: format!("[cluster]\nreplicas = 1\n[kernel]\n{kernel}"),
        ..Shape::default()
    }
}

async fn pid(cells: &mut Cells) -> u32 {
    cells
        .ok("import os; print(os.getpid())")
        .await
        .trim()
        .parse()
        .expect("a process id")
}

/// Starts a process that has left its parent, its session and its environment.
async fn daemon(cells: &mut Cells) -> u32 {
    let code = "print(__import__('subprocess').getoutput('env -i setsid sleep 300 >/dev/null 2>&1 & echo $!'))";
    let pid = cells.ok(code).await.trim().parse().expect("a process id");
    let sleeps = async || fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name == b"sleep\n");
    holds("the daemon runs", SHORT, sleeps).await;
    pid
}

async fn ends(what: &str, pid: u32) {
    holds(&format!("{what} ends"), SHORT, async || !is_alive(pid)).await;
}

/// Returns while a cell sleeps.
async fn begin_to_sleep(cells: &mut Cells) {
    let request =
        Execute::new("import time; print('asleep', flush=True); time.sleep(300)").request(cells.connection.session());
    cells.connection.send(&request).await.expect("sent");
    next(cells, "stream").await;
}

pub(crate) async fn next(cells: &mut Cells, kind: &str) -> Value {
    let found = async {
        loop {
            let message = cells.connection.recv().await.expect("a message");
            if message.msg_type() == kind {
                return message.content;
            }
            assert_ne!(message.msg_type(), "execute_reply", "no {kind}: {}", message.content);
        }
    };
    nbos_integration::within(kind, LONG, found).await
}

async fn is_interrupted(kernel: &Kernel, cells: &mut Cells) {
    begin_to_sleep(cells).await;
    kernel.interrupt().await;
    assert_eq!(next(cells, "execute_reply").await["ename"], "KeyboardInterrupt");
}

/// What both levels promise, to Python kernels and to those of installed kernelspecs. Gives a session of ada.
async fn users_are_apart(walled: &Walled) -> Cells {
    let spec = json!({"argv": [walled.python(), "-m", "ipykernel_launcher", "-f", "{connection_file}"], "display_name": "plain", "language": "plain"});
    fs::create_dir_all(walled.path("jupyter/kernels/plain")).expect("a directory");
    fs::write(walled.path("jupyter/kernels/plain/kernel.json"), spec.to_string()).expect("a kernelspec");
    let (_, mut ada) = walled.session(&walled.user("ada").await, "python3").await;
    ada.ok(&format!(
        "{CAN}for place in ('.', '/tmp', '/var/tmp', '/dev/shm'): write(place + '/answers')"
    ))
    .await;
    let (her_uid, her_pid) = (ada.value("os.getuid()").await, pid(&mut ada).await);
    let (answers, token, node) = (
        walled.path("notebooks/users/ada/answers"),
        walled.path("h1/secrets/token"),
        walled.pid("h1"),
    );
    let on_disk = fs::metadata(walled.path_on("h1", "notebooks/users/ada/answers")).expect("her file");
    assert_eq!(on_disk.uid(), Walled::ACCOUNT);
    assert_eq!(ada.value("os.stat('answers').st_uid").await, her_uid);
    assert_eq!(
        ada.value("can(write, sys.modules['nbos_kernel'].__file__)").await,
        false
    );
    let user = walled.user("bob").await;
    for kernelspec in ["python3", "plain"] {
        let (kernel, mut bob) = walled.session(&user, kernelspec).await;
        bob.ok(CAN).await;
        for holds in [
            format!(
                "os.getuid() not in (0, {her_uid}, {}) and os.getgroups() == []",
                Walled::ACCOUNT
            ),
            "pwd.getpwuid(os.getuid())[::5] == ('bob', os.getcwd()) and os.environ['HOME'] == os.getcwd()".to_owned(),
            "all(line in read('/proc/self/status') for line in ('NoNewPrivs:\\t1', 'CapPrm:\\t' + '0' * 16))"
                .to_owned(),
            format!("not can(read, {token:?}) and 'OF_THE_NODE' not in os.environ"),
            format!("not can(read, {answers:?})"),
            "not any(can(read, place + '/answers') for place in ('/tmp', '/var/tmp', '/dev/shm'))".to_owned(),
            format!("not any(can(os.kill, pid, 0) or can(os.stat, f'/proc/{{pid}}') for pid in ({her_pid}, {node}))"),
            "__import__('ipykernel').get_connection_info(unpack=True)['transport'] == 'ipc'".to_owned(),
        ] {
            assert_eq!(bob.value(&holds).await, true, "{kernelspec}: {holds}");
        }
        let left = daemon(&mut bob).await;
        let status = format!("/proc/{left}/status");
        let parent = format!("PPid:\t{}\n", walled.pid("helper-h1"));
        assert!(fs::read_to_string(&status).expect("the daemon").contains(&parent));
        is_interrupted(&kernel, &mut bob).await;
        kernel.delete().await;
        holds("the daemon ends and is reaped", SHORT, async || {
            fs::metadata(&status).is_err()
        })
        .await;
    }
    ada
}

fn is_stopped(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| stat.contains(") T "))
}

#[tokio::test]
async fn each_user_has_an_account_a_home_and_temporary_files() {
    let Some(walled) = Walled::start(1, "user", "").await else {
        return;
    };
    let mut ada = users_are_apart(&walled).await;
    assert_eq!(ada.value("can(os.listdir, '/var/lib')").await, true);
    // Packages go to her home, and her second kernel comes from the zygote of the first.
    ada.ok("write(__import__('sysconfig').get_path('purelib') + '/hers.py', 'x = 7')")
        .await;
    let (_, mut second) = walled.session(&walled.user("ada").await, "python3").await;
    second
        .ok("import os, hers; assert hers.__file__.startswith(os.getcwd()) and os.path.exists('/tmp/answers')")
        .await;
    assert_eq!(second.value("os.getppid()").await, ada.value("os.getppid()").await);
}

#[tokio::test]
async fn heavy_a_sandbox_also_hides_the_machine() {
    let Some(walled) = Walled::start(1, "sandbox", "visible = ['/var/cache']").await else {
        return;
    };
    let mut ada = users_are_apart(&walled).await;
    assert_eq!(ada.value("sorted(os.listdir('/var'))").await, json!(["cache", "tmp"]));
    assert_eq!(
        ada.value("[os.statvfs(it).f_flag & os.ST_RDONLY for it in ('/', '/usr', '/var/cache', '.')]")
            .await,
        json!([1, 1, 1, 0])
    );
    for kind in ["user", "ipc", "uts", "cgroup"] {
        let link = format!("/proc/self/ns/{kind}");
        assert_ne!(
            ada.value(&format!("os.readlink({link:?})")).await,
            json!(fs::read_link(&link).expect("a namespace"))
        );
    }
}

#[tokio::test]
async fn heavy_a_session_and_its_files_go_to_another_host_and_links_lead_the_node_nowhere() {
    let Some(walled) = Walled::start(3, "user", "").await else {
        return;
    };
    let user = walled.user("ada").await;
    let (kernel, mut ada) = walled.session(&user, "python3").await;
    ada.ok(&format!(
        "{CAN}large = os.urandom(3_000_000); os.mkdir('data', 0o700); write('data/a'); os.chmod('data/a', 0o600)"
    ))
    .await;
    kernel.settled().await;
    kernel.handover(None).await;
    let code = "[len(large), read('data/a'), os.stat('data/a').st_uid == os.getuid()]";
    assert_eq!(ada.value(code).await, json!([3_000_000, "mine", true]));
    let served = user
        .get("/api/contents/data/a", SHORT)
        .await
        .expect("the gateway reads her private file");
    assert_eq!(served["content"], "mine");

    // Her process reports a file behind a link, which is a directory on the other hosts.
    let secrets = walled.path("h1/secrets");
    let code = format!(
        "os.symlink({secrets:?}, '.out'); write('.plain'); get_ipython().kernel._publish(['.out/token', '.plain'])"
    );
    ada.ok(&code).await;
    kernel.settled().await;
    let host = kernel.handover(None).await;
    assert_eq!(
        ada.value("[can(read, '.plain'), can(read, '.out/token')]").await,
        json!([true, false])
    );

    // The guard of a node that hangs has no right to her process either, so the helper pauses it.
    let process = pid(&mut ada).await;
    begin_to_sleep(&mut ada).await;
    walled.signal(&host, Signal::SIGSTOP);
    holds("the cell of a node that hangs is paused", SHORT, async || {
        is_stopped(process)
    })
    .await;
    walled.signal(&host, Signal::SIGCONT);
}

#[tokio::test]
async fn heavy_a_kernel_that_uses_the_gpu_of_another_user_is_ended() {
    let Some(walled) = Walled::start(1, "user", "").await else {
        return;
    };
    // Isolated kernels cannot reach a simulated GPU, so the test lists their processes there as a driver would.
    let takes_memory =
        |pid: u32| fs::write(walled.path(&format!("h1/nodes/h1/gpus/0/{pid}")), "4000000000").expect("a simulated GPU");
    let (_, mut ada) = walled.session(&walled.user("ada").await, "python3").await;
    let (his, mut bob) = walled.session(&walled.user("bob").await, "python3").await;
    let holder = pid(&mut bob).await;
    let request = Execute::new("%%gpu 1\nimport time; display(0); time.sleep(300)").request(bob.connection.session());
    bob.connection.send(&request).await.expect("sent");
    next(&mut bob, "display_data").await;
    takes_memory(holder);

    ada.ok("x = 'kept'").await;
    let script = daemon(&mut ada).await;
    begin_to_sleep(&mut ada).await;
    takes_memory(script);
    let reply = next(&mut ada, "execute_reply").await;
    assert!(reply["evalue"].to_string().contains("NB0442: it used GPU 0"), "{reply}");
    ends("her script", script).await;
    assert_eq!(ada.value("x").await, "kept");
    his.interrupt().await;
    assert_eq!(next(&mut bob, "execute_reply").await["ename"], "KeyboardInterrupt");
}

#[tokio::test]
async fn heavy_the_helper_stops_a_child_that_comes_late_to_its_gpu_until_it_has_a_lease() {
    let Some(walled) = Walled::start(1, "user", "").await else {
        return;
    };
    let (hers, mut ada) = walled.session(&walled.user("ada").await, "python3").await;
    let (his, mut bob) = walled.session(&walled.user("bob").await, "python3").await;
    let script = daemon(&mut ada).await;
    ada.ok("%%gpu 1\npass").await;
    holds("the daemon is listed", LONG, async || {
        hers.record().await.work.iter().any(|it| it.name == script.to_string())
    })
    .await;
    bob.send_together(&["%%gpu 1\nimport time; display(0); time.sleep(300)"])
        .await;
    next(&mut bob, "display_data").await;
    fs::write(walled.path(&format!("h1/nodes/h1/gpus/0/{script}")), "500000000").expect("a simulated GPU");
    holds("her script is stopped", SHORT, async || is_stopped(script)).await;
    assert_eq!(ada.ok("print(1)").await, "1\n", "her kernel is not");
    his.interrupt().await;
    holds("her script goes on", SHORT, async || !is_stopped(script)).await;
    assert_eq!((hers.record().await.resources.leased, is_alive(script)), (1, true));
}

#[tokio::test]
async fn heavy_the_helper_pauses_the_processes_of_a_cell_whose_node_hangs() {
    let Some(walled) = Walled::start(3, "user", "").await else {
        return;
    };
    let (kernel, mut cells) = walled.session(&walled.admin(), "python3").await;
    let left = daemon(&mut cells).await;
    let executor = kernel.executor().await;
    begin_to_sleep(&mut cells).await;
    // A young cell is ended and not paused, so this one has to outlast its first permit.
    stays(
        "the daemon runs while its node answers",
        std::time::Duration::from_secs(2),
        async || !is_stopped(left),
    )
    .await;
    walled.signal(&executor, Signal::SIGSTOP);
    holds("the daemon is stopped", LONG, async || is_stopped(left)).await;
    walled.signal(&executor, Signal::SIGCONT);
    holds("the daemon goes on", LONG, async || !is_stopped(left)).await;
    assert!(is_alive(left));
    assert_eq!(kernel.record().await.state, "busy");
}

#[tokio::test]
async fn heavy_no_process_outlives_its_helper_or_its_node() {
    let Some(mut walled) = Walled::start(1, "user", "").await else {
        return;
    };
    let (kernel, mut cells) = walled.session(&walled.admin(), "python3").await;
    let token = walled.path("h1/secrets/token");
    cells
        .ok(&format!("{CAN}uid = os.getuid(); assert not can(read, {token:?})"))
        .await;
    let left = daemon(&mut cells).await;
    walled.replace_helper("h1").await;
    assert!(!is_alive(left), "the next helper ends what a killed one has left");
    kernel.settled().await;
    assert_eq!(cells.value("uid == os.getuid()").await, true);

    let left = daemon(&mut cells).await;
    walled.signal("h1", Signal::SIGKILL);
    holds("all processes of a killed node end", SHORT, async || {
        !is_alive(left) && walled.processes().is_empty()
    })
    .await;
    assert_eq!(walled.stop("helper-h1").await, Some(0));
    for dir in walled.cap().child("helper-h1").dirs() {
        let mut entries = fs::read_dir(dir).expect("a cgroup").flatten();
        assert!(
            !entries.any(|entry| entry.file_name().to_string_lossy().starts_with("nbos-users")),
            "{dir:?}"
        );
    }
}

#[tokio::test]
async fn heavy_the_helper_refuses_other_accounts_and_requests_that_are_not_its_job() {
    let Some(walled) = Walled::start(1, "user", "").await else {
        return;
    };
    let socket = walled.path("h1.socket");
    let mut answer = String::new();
    UnixStream::connect(&socket)
        .and_then(|mut root| root.read_to_string(&mut answer))
        .expect("an answer");
    assert!(answer.contains("not uid 0"), "{answer}");

    let (_, mut cells) = walled.session(&walled.admin(), "python3").await;
    let (job, node, account) = (pid(&mut cells).await, walled.pid("h1"), Walled::ACCOUNT);
    let start = |user: &str, dir: &str, access: &str| {
        let (tenant, dir) = (
            json!({"host": "h1", "user": user, "limits": {"processes": 9, "cpu_weight": 50}}),
            walled.path(dir),
        );
        json!({"start": {"tenant": tenant, "level": "user", "view": {dir.to_string_lossy(): access}, "home": dir,
            "argv": [{"Unix": b"true"}], "env": [], "cwd": "/", "log": "/dev/null"}})
    };
    let ask = format!(
        "import os, socket, sys; os.setuid({account}); s = socket.socket(socket.AF_UNIX); s.connect({socket:?}); \
         s.sendall(sys.argv[1].encode() + b'\\n'); os.write(1, s.recv(999))"
    );
    for (request, answer) in [
        (start("ada", "tmp", "own"), "running"),
        (start("../ada", "tmp", "own"), "is not a name"),
        (start("ada", "uids", "read"), "Permission denied"),
        (start("ada", "", "own"), "does not belong to the node's account"),
        (json!({"kill": {"pid": node}}), "is no job"),
        (json!({"evict": {"pid": node, "gpu": 0}}), "is in no job"),
        (json!({"adopt": {"parent": job, "pid": node}}), "was not forked"),
        (json!({"kill": {"pid": job, "signal": 19}}), "does not understand"),
    ] {
        let asked = Command::new(walled.python())
            .args(["-c", &ask, &request.to_string()])
            .output()
            .expect("Python runs");
        assert!(
            String::from_utf8_lossy(&asked.stdout).contains(answer),
            "{request}: {asked:?}"
        );
    }
    assert_eq!(pid(&mut cells).await, job);
}

#[tokio::test]
async fn isolation_without_a_helper_or_with_unusable_keys_is_refused() {
    for (keys, code) in [
        ("", "NB0161"),
        ("max_processes = 0", "NB0103"),
        ("visible = ['data']", "NB0103"),
        ("[gpu]\nrelease = 'checkpoint'", "NB0103"),
    ] {
        let cluster = Cluster::prepared(&alone(&format!("isolation = 'user'\nhelper = 'missing'\n{keys}")));
        let refused = cluster.nbos(&["up", "--config", "cluster.toml"]).await;
        assert!(
            refused.code == Some(1) && refused.stderr.contains(code),
            "{keys}: {refused:?}"
        );
    }
}

#[tokio::test]
async fn heavy_without_isolation_too_a_daemon_ends_with_its_kernel_and_kernels_go_before_nodes() {
    let mut cluster = Cluster::shaped(alone("")).await;
    let (one, other) = (cluster.kernel().await, cluster.kernel().await);
    let (mut ones, mut others) = (one.open(Framing::V1).await, other.open(Framing::V1).await);
    let score = |pid: u32| fs::read_to_string(format!("/proc/{pid}/oom_score_adj")).expect("a process");
    assert_eq!(score(pid(&mut ones).await), "500\n");
    assert_eq!(score(cluster.node("h1").pid()), score(std::process::id()));
    let (first, second) = (daemon(&mut ones).await, daemon(&mut others).await);
    one.delete().await;
    ends("the daemon of a deleted kernel", first).await;
    assert!(is_alive(second), "another kernel's stays");
    cluster.kill_9_everything().await;
    ends("the daemon of a killed node", second).await;
}

#[tokio::test]
async fn heavy_a_kernel_that_has_opened_all_the_files_it_may_still_answers() {
    let cluster = Cluster::shaped(alone("")).await;
    // A new kernel has yet to open what it needs for its first output and its first variables.
    for opens in ["open('/dev/null')", "os.open('/dev/null', 0)", "socket.socket()"] {
        let mut cells = cluster.kernel().await.open(Framing::V1).await;
        let code = format!(
            "import os, resource, socket; resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024)); files = []\n\
             try:\n    while True: files.append({opens})\nexcept OSError as error: print(error.errno)"
        );
        assert_eq!(cells.ok(&code).await, "24\n", "{opens}");
    }
    let mut cells = cluster.kernel().await.open(Framing::V1).await;
    cells
        .ok("import resource; resource.setrlimit(resource.RLIMIT_NOFILE, (256, 256)); files = []")
        .await;
    for _ in 0..2 {
        let error = cells.fails("while True: files.append(open('notes', 'a'))").await;
        assert!(error.evalue.contains("Too many open files"), "{error:?}");
        assert_eq!(cells.ok("print(len(files) > 100)").await, "True\n");
    }
    assert_eq!(
        cells.ok("for file in files: file.close()\n!echo again").await.trim(),
        "again"
    );
}
