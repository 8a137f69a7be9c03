//! A cluster as an admin runs it for users who do not trust each other: nodes under an account without rights, each beside a helper.
//!
//! Each host is a mount namespace with a small disk of its own for notebooks. All of it runs on one processor and in a cgroup with limits,
//! below that of the test, so that no cell can harm the machine.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nbos::client::{Client, Framing, StartOptions};
use nbos::python::PythonEnv;
use nbos::state_dir::{StateDir, write_private};
use nbos_isolation::Cgroup;
use nix::sys::signal::Signal;
use serde_json::json;
use tempfile::TempDir;

use crate::client::{Cells, Kernel};
use crate::cluster::{free_ports, marked_dir, program};
use crate::disk::small_disks_work;
use crate::oracle::whole;
use crate::person::Person;
use crate::process::{MARK, Process, marked, signal};
use crate::raw::Http;
use crate::wait::{LONG, SHORT, eventually, holds};

const TOKEN: &str = "the token of the admin";

/// What the whole cluster may have.
const MEMORY: u64 = 3 << 30;
const PROCESSES: u32 = 2_000;

/// Dropping it ends all its processes and removes its cgroups.
pub struct Walled {
    dir: TempDir,
    mark: String,
    cap: Cgroup,
    python: PathBuf,
    gateways: Vec<String>,
    /// Nodes by their names, and their helpers as `helper-NAME`.
    running: BTreeMap<String, Child>,
}

impl Walled {
    /// The uid and gid of the nodes; the machine does not list it.
    pub const ACCOUNT: u32 = 61_234;

    /// `kernel` is the rest of `[kernel]`, and may go on with other tables. None, after saying so, where the machine does not allow it.
    pub async fn start(hosts: usize, level: &str, kernel: &str) -> Option<Self> {
        Self::with(hosts, level, &format!("{kernel}\n[gateway]\nlab = false")).await
    }

    /// The same with JupyterLab's pages, which the nodes download.
    pub async fn with_pages(hosts: usize, level: &str) -> Option<Self> {
        Self::with(hosts, level, "[gateway]").await
    }

    /// One host whose users may open terminals.
    pub async fn with_terminals(level: &str) -> Option<Self> {
        Self::with(1, level, "[gateway]\nlab = false\nuser_terminals = true").await
    }

    /// `kernel` ends in the table `[gateway]`.
    async fn with(hosts: usize, level: &str, kernel: &str) -> Option<Self> {
        Self::with_packages(hosts, level, kernel, &[]).await
    }

    /// The cluster's Python has these packages. `kernel` ends in the table `[gateway]`.
    pub async fn with_packages(hosts: usize, level: &str, kernel: &str, packages: &[String]) -> Option<Self> {
        Self::with_variables(hosts, level, kernel, packages, "").await
    }

    /// The nodes also have these variables, which are written as for `env`.
    pub async fn with_variables(
        hosts: usize,
        level: &str,
        kernel: &str,
        packages: &[String],
        variables: &str,
    ) -> Option<Self> {
        let (dir, mark) = marked_dir();
        if level == "sandbox" && Command::new("bwrap").arg("--version").output().is_err() {
            println!("skipped: a sandbox needs bubblewrap");
            return None;
        }
        let state = StateDir::open(&dir.path().join("python")).expect("a state directory");
        let python = PythonEnv::prepare(&state, None, packages, &mut |_| {})
            .expect("a Python")
            .interpreter;
        let cap = small_disks_work().then(|| cap(&mark))??;
        let mut walled = Self {
            dir,
            mark,
            cap,
            python,
            gateways: Vec::new(),
            running: BTreeMap::new(),
        };
        let names: Vec<String> = (1..=hosts).map(|number| format!("h{number}")).collect();
        walled.configure(&names, level, kernel);
        for name in &names {
            walled.boot(name, variables).await;
        }
        whole(&walled.admin(), hosts).await;
        Some(walled)
    }

    /// The lines of `[kernel]` with which isolated users reach package indexes as the test does. uv downloads no Python.
    pub fn index_variables() -> String {
        let is_needed = |name: &str| {
            ["PIP_", "UV_", "SSL_CERT_", "CURL_CA_"]
                .iter()
                .any(|it| name.starts_with(it))
                || name.to_lowercase().ends_with("_proxy")
        };
        let mut variables: BTreeMap<_, _> = std::env::vars().filter(|(name, _)| is_needed(name)).collect();
        variables.insert("UV_PYTHON_DOWNLOADS".to_owned(), "never".to_owned());
        variables
            .iter()
            .map(|(name, value)| format!("env.{name} = {value:?}\n"))
            .collect()
    }

    /// Whether notebooks are on ext4. Without loop devices they are in memory, where Linux does not count what a process writes.
    pub fn has_disks() -> bool {
        let tried = Command::new("sh")
            .args(["-ec", r#"command -v mkfs.ext4; : < "$(losetup -f)""#])
            .output();
        tried.is_ok_and(|tried| tried.status.success())
    }

    pub fn admin(&self) -> Client {
        self.client(TOKEN)
    }

    /// The first gateway's `HOST:PORT`, and the admin's token.
    pub fn entrance(&self) -> (String, String) {
        (
            self.gateways[0].trim_start_matches("http://").to_owned(),
            TOKEN.to_owned(),
        )
    }

    /// A client with a new token of this user.
    pub async fn user(&self, name: &str) -> Client {
        let made = self
            .admin()
            .post("/api/cluster/tokens", &json!({"user": name}), SHORT)
            .await;
        self.client(made.expect("a token")["token"].as_str().expect("its text"))
    }

    /// The same, with plain HTTP at the first gateway.
    pub async fn person(&self, name: &str) -> Person {
        let made = self.admin().add_token(name, nbos::client::UserRole::User).await;
        let token = made.expect("a token").token.expect("its secret");
        Person {
            client: self.client(&token),
            http: Http::new(self.entrance().0, &token),
            token,
        }
    }

    /// A new kernel of the client's user, which the admin looks after, and the user's connection to it.
    pub async fn session(&self, user: &Client, kernelspec: &str) -> (Kernel, Cells) {
        let started = user.start_kernel_of(kernelspec, &StartOptions::default()).await;
        let kernel = Kernel::new(self.admin(), started.expect("a kernel").id);
        let cells = kernel.open_at(user, Framing::V1).await;
        (kernel, cells)
    }

    /// A path that all hosts see. A node's state directory has the node's name.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// A path as one host sees it.
    pub fn path_on(&self, host: &str, name: &str) -> PathBuf {
        format!("/proc/{}/root{}", self.pid(host), self.path(name).display()).into()
    }

    pub fn python(&self) -> &Path {
        &self.python
    }

    /// Of a node, or of `helper-NODE`.
    pub fn pid(&self, name: &str) -> u32 {
        self.running[name].id()
    }

    pub fn signal(&self, name: &str, sent: Signal) {
        signal(self.pid(name), sent);
    }

    /// Kernels, zygotes and what they have started.
    pub fn processes(&self) -> Vec<Process> {
        marked(&self.mark)
    }

    /// The cgroup of the whole cluster.
    pub fn cap(&self) -> &Cgroup {
        &self.cap
    }

    /// The weight of a user who has processes on the host, on the scale of cgroup v2.
    pub fn weight(&self, host: &str, user: &str) -> u64 {
        let service = self.cap.child(&format!("helper-{host}"));
        let mut below = service.dirs().into_iter().flat_map(fs::read_dir).flatten().flatten();
        let found = below.find_map(|users| {
            let dir = users.path().join(format!("{host}={user}"));
            let number = |file| fs::read_to_string(dir.join(file)).ok()?.trim().parse::<u64>().ok();
            number("cpu.weight").or_else(|| Some(number("cpu.shares")? * 100 / 1_024))
        });
        found.expect("the user's cgroup")
    }

    /// Kills a host's helper and starts another.
    pub async fn replace_helper(&mut self, host: &str) {
        let mut helper = self.running.remove(&format!("helper-{host}")).expect("it runs");
        helper.kill().and_then(|()| helper.wait()).expect("it ends");
        self.helper(host, &format!("nsenter --mount -t {}", self.pid(host)))
            .await;
    }

    fn client(&self, token: &str) -> Client {
        Client::new(self.gateways.iter().map(String::as_str), token).expect("gateways of cluster.toml")
    }

    fn configure(&mut self, names: &[String], level: &str, kernel: &str) {
        let (notebooks, python, mark, hosts) = (self.path("notebooks"), &self.python, &self.mark, names.len());
        let mut text = format!(
            "[cluster]\nreplicas = {hosts}\n[python]\ninterpreter = {python:?}\n\
             [kernel]\nisolation = {level:?}\ntake_files = {}\nworking_dir = {notebooks:?}\nenv.{MARK} = {mark:?}\n{kernel}\n\
             notebooks = {notebooks:?}\n",
            hosts > 1
        );
        for (name, ports) in names.iter().zip(free_ports(hosts * 2).chunks(2)) {
            let (mesh, gateway) = (ports[0], ports[1]);
            text.push_str(&format!(
                "[[node]]\nname = {name:?}\nroles = [\"control\", \"host\", \"gateway\"]\nmesh = \"127.0.0.1:{mesh}\"\n\
                 gateway = \"127.0.0.1:{gateway}\"\ngpus = {{ simulated = 1 }}\n"
            ));
            self.gateways.push(format!("http://127.0.0.1:{gateway}"));
        }
        fs::write(self.path("cluster.toml"), text).expect("cluster.toml is written");
        fs::set_permissions(self.dir.path(), Permissions::from_mode(0o755)).expect("the nodes may enter");
        for name in ["notebooks", "tmp"] {
            fs::create_dir(self.path(name)).expect("a directory");
            give(&self.path(name));
        }
    }

    async fn boot(&mut self, name: &str, variables: &str) {
        let state = StateDir::open(&self.path(name)).expect("a state directory");
        for (secret, value) in [("token", TOKEN), ("mesh", "a secret of the nodes alone")] {
            let file = state.secret_file(secret).expect("a directory for secrets");
            write_private(&file, value.as_bytes()).expect("the secret is written");
            file.ancestors().take(3).for_each(give);
        }
        let script = self.path(&format!("{name}.sh"));
        fs::write(&script, self.machine()).expect("a script");
        let helper = self.helper(name, &format!("unshare --mount sh -e {script:?}")).await;
        let (account, dir, program) = (Self::ACCOUNT, self.dir.path().display(), program());
        let node = format!(
            "nsenter --mount -t {helper} -S {account} -G {account} env HOME={dir}/tmp TMPDIR={dir}/tmp JUPYTER_PATH={dir}/jupyter \
             {variables} \
             OF_THE_NODE=secret NBOS_KERNEL__HELPER={dir}/{name}.socket {program:?} node {name} --config {dir}/cluster.toml --state-dir {dir}/{name}"
        );
        self.run(name, &node);
    }

    /// Starts a helper behind a command that puts it on its host.
    async fn helper(&mut self, host: &str, way: &str) -> u32 {
        let (account, socket, uids) = (Self::ACCOUNT, self.path(&format!("{host}.socket")), self.path("uids"));
        let (name, program) = (format!("helper-{host}"), program());
        self.run(
            &name,
            &format!("{way} {program:?} helper --for {account}:{account} --socket {socket:?} --state-dir {uids:?}"),
        );
        holds("the helper serves", LONG, async || {
            self.log(&name).contains("helper started")
        })
        .await;
        self.pid(&name)
    }

    /// A script that mounts a host's disk. The host also gets the program and Python where the nodes' account can reach them, which a
    /// developer's home may not allow.
    fn machine(&self) -> String {
        let base = self.python.canonicalize().expect("Python itself");
        let needed =
            [self.python.clone(), base, program()].map(|file| file.ancestors().nth(2).expect("a prefix").to_owned());
        let (mut kept, mut covered, mut back) = (String::new(), BTreeSet::new(), String::new());
        for (number, dir) in needed.iter().enumerate() {
            let is_closed = |above: &&Path| fs::metadata(above).is_ok_and(|found| found.mode() & 1 == 0);
            if let Some(closed) = dir.ancestors().filter(is_closed).last() {
                let aside = self.path(&format!("aside-{number}"));
                kept.push_str(&format!("mkdir -p {aside:?}; mount -n --bind -r {dir:?} {aside:?}\n"));
                covered.insert(format!("mount -n -t tmpfs -o mode=755 none {closed:?}\n"));
                back.push_str(&format!("mkdir -p {dir:?}; mount -n --move {aside:?} {dir:?}\n"));
            }
        }
        let (account, notebooks, covered) = (Self::ACCOUNT, self.path("notebooks"), String::from_iter(covered));
        let disk = if Self::has_disks() {
            format!(
                "truncate -s 1G \"$0.disk\"\nmkfs.ext4 -q -m 0 -O ^has_journal -E root_owner={account}:{account} \"$0.disk\"\n\
                 mount -n -o loop \"$0.disk\" {notebooks:?}\nrmdir {notebooks:?}/lost+found"
            )
        } else {
            format!("mount -n -t tmpfs -o size=64m,mode=755,uid={account},gid={account} none {notebooks:?}")
        };
        format!("{kept}{covered}{back}{disk}\nexec \"$@\"\n")
    }

    /// Runs a line of the shell under the cap, in a cgroup of its own as a service manager would.
    fn run(&mut self, name: &str, line: &str) {
        let service = self.cap.child(name);
        service.make().expect("a cgroup");
        let joins = service
            .dirs()
            .into_iter()
            .map(|dir| format!("echo $$ > {:?}\n", dir.join("cgroup.procs")));
        let status = fs::read_to_string("/proc/self/status").expect("this process's status");
        let allowed = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
        let processor = allowed
            .and_then(|list| match percent() {
                Some(_) => Some(list.trim()),
                None => list.trim().rsplit([',', '-']).next(),
            })
            .expect("a processor");
        let child = Command::new("sh")
            .args([
                "-ec",
                &format!("{}exec taskset -c {processor} {line}", String::from_iter(joins)),
            ])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(self.path(&format!("{name}.log"))).expect("a log"))
            .spawn();
        self.running.insert(name.to_owned(), child.expect("a shell"));
    }

    fn log(&self, name: &str) -> String {
        fs::read_to_string(self.path(&format!("{name}.log"))).unwrap_or_default()
    }

    /// Ends a node or a helper with `SIGTERM`; gives its exit code.
    pub async fn stop(&mut self, name: &str) -> Option<i32> {
        self.signal(name, Signal::SIGTERM);
        let child = self.running.get_mut(name).expect("it runs");
        eventually("it ends after SIGTERM", SHORT, async || child.try_wait().ok()?)
            .await
            .code()
    }
}

impl Drop for Walled {
    fn drop(&mut self) {
        for name in self.running.keys().filter(|_| std::thread::panicking()) {
            let log = self.log(name);
            let lines: Vec<_> = log.lines().collect();
            eprintln!("---- {name}\n{}", lines[lines.len().saturating_sub(20)..].join("\n"));
        }
        for child in self.running.values_mut() {
            let _ = child.kill().and_then(|()| child.wait());
        }
        self.cap.destroy();
    }
}

/// `NBTEST_CAP` gives the cluster so many hundredths of a processor, on all processors.
fn percent() -> Option<u32> {
    std::env::var("NBTEST_CAP")
        .ok()
        .map(|percent| percent.parse().expect("a number"))
}

fn cap(name: &str) -> Option<Cgroup> {
    let made = Cgroup::own().and_then(|own| {
        let cap = own.child(name);
        let limit = || {
            cap.make()?;
            cap.delegate()?;
            cap.limit_memory(Some(MEMORY))?;
            percent().map_or(Ok(()), |percent| cap.limit_processors(percent))?;
            cap.limit_processes(PROCESSES)
        };
        limit().inspect_err(|_| cap.destroy())?;
        Ok(cap)
    });
    made.inspect_err(|why| println!("skipped: isolation needs cgroups with limits below that of the test: {why}"))
        .ok()
}

fn give(path: &Path) {
    chown(path, Some(Walled::ACCOUNT), Some(Walled::ACCOUNT)).expect("it belongs to the nodes");
}
