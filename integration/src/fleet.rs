//! Machines that come and go: `nbos node` processes on this machine, each with a state directory of its own.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nbos::client::{Client, Members, StartOptions};
use nbos::state_dir::{StateDir, write_private};
use nix::sys::signal::Signal;
use tempfile::TempDir;

use crate::client::Kernel;
use crate::cluster::{Ended, free_ports, marked_dir, program, run, tail};
use crate::oracle::whole;
use crate::process::{MARK, kill_9, marked, signal};
use crate::wait::{LONG, eventually, holds};

/// The machines that a fleet can have. Their ports are chosen at once, so that a client knows the gateways of later ones.
const NAMES: [&str; 6] = ["h1", "h2", "h3", "h4", "h5", "h6"];
const TOKEN: &str = "a token of a fleet";

/// A cluster whose nodes are called h1 to h6. No service manager: a node that ends stays down until [`Fleet::boot`].
#[derive(Debug)]
pub struct Fleet {
    dir: TempDir,
    mark: String,
    /// The mesh port and the gateway's port of each machine.
    ports: BTreeMap<&'static str, (u16, u16)>,
    running: BTreeMap<String, Child>,
    /// The `nbos` of commands and of the nodes that start from now on.
    pub program: PathBuf,
}

impl Fleet {
    /// Founds a cluster of these nodes with all roles. `extra` is more of `cluster.toml`.
    pub async fn found(names: &[&str], extra: &str) -> Self {
        let mut fleet = Self::empty();
        let nodes: Vec<_> = names.iter().map(|name| (*name, "control,host,gateway")).collect();
        fleet.configure(&nodes, extra);
        names.iter().for_each(|name| fleet.boot(name));
        fleet.hosts_are_up(names.len()).await;
        fleet
    }

    /// No file is written, and nothing runs.
    pub fn empty() -> Self {
        let (dir, mark) = marked_dir();
        let free = free_ports(2 * NAMES.len());
        let ports = NAMES.into_iter().zip(free.chunks(2).map(|two| (two[0], two[1])));
        Self {
            dir,
            mark,
            ports: ports.collect(),
            running: BTreeMap::new(),
            program: program(),
        }
    }

    /// Writes the `cluster.toml` of nodes with these roles, and gives them the secrets.
    pub fn configure(&self, nodes: &[(&str, &str)], extra: &str) {
        let mut text = format!("{extra}\n[python]\npackages = []\n");
        for (name, roles) in nodes {
            let (mesh, listed) = (self.mesh(name), roles.split(',').collect::<Vec<_>>());
            text += &format!("\n[[node]]\nname = {name:?}\nroles = {listed:?}\nmesh = {mesh:?}\n");
            if roles.contains("gateway") {
                text += &format!("gateway = {:?}\n", self.gateway(name));
            }
            if roles.contains("host") {
                text += "gpus = { simulated = 4 }\n";
            }
            let state = StateDir::open(&self.state_dir(name)).expect("a state directory");
            for (secret, value) in [("token", TOKEN), ("mesh", "a secret of a fleet")] {
                let file = state.secret_file(secret).expect("a directory for secrets");
                write_private(&file, value.as_bytes()).expect("the secret is written");
            }
        }
        fs::write(self.path("cluster.toml"), text).expect("cluster.toml is written");
    }

    /// `nbos node NAME`; returns at once.
    pub fn boot(&mut self, name: &str) {
        self.boot_with(name, &[]);
    }

    pub fn boot_with(&mut self, name: &str, variables: &[(&str, &str)]) {
        let mut node = self.node(name);
        node.envs(variables.iter().copied());
        self.spawn(name, node);
    }

    /// Lets a new machine join with these roles, such as `control,host`. Returns when it is up.
    pub async fn join(&mut self, name: &str, roles: &str) {
        let token = self.join_token(&[]).await;
        self.begin_join(name, roles, &token);
        self.is_up(name).await;
    }

    /// `nbos join-token` with these options.
    pub async fn join_token(&self, options: &[&str]) -> String {
        let made = self.nbos(&[&["join-token"], options].concat()).await;
        assert_eq!(made.code, Some(0), "{made:?}");
        made.stdout.trim().to_owned()
    }

    /// `nbos node NAME --join` at the first node that runs; returns at once.
    pub fn begin_join(&mut self, name: &str, roles: &str, token: &str) {
        let at = self.mesh(self.running.keys().next().expect("a node runs"));
        let mut node = self.node(name);
        node.args(["--join", &at, "--roles", roles, "--mesh", &self.mesh(name)])
            .env("NBOS_JOIN_TOKEN", token);
        if roles.contains("gateway") {
            node.args(["--gateway", &self.gateway(name)]);
        }
        if roles.contains("host") {
            node.args(["--gpus", "4"]);
        }
        self.spawn(name, node);
    }

    /// `nbos member remove`. Returns when the node has ended, and its disk is gone.
    pub async fn remove(&mut self, name: &str) {
        let removed = self.nbos(&["member", "remove", name]).await;
        assert_eq!(removed.code, Some(0), "{removed:?}");
        if self.running.contains_key(name) {
            self.ends_with(name, "NB0226").await;
        }
        eventually("the disk is deleted", LONG, async || {
            fs::remove_dir_all(self.state_dir(name)).ok()
        })
        .await;
    }

    pub fn kill_9(&mut self, name: &str) {
        let mut node = self.running.remove(name).expect("it runs");
        kill_9(node.id());
        let _ = node.wait();
    }

    /// SIGTERM; returns when the node has ended.
    pub async fn terminate(&mut self, name: &str) {
        let node = self.running.get_mut(name).expect("it runs");
        signal(node.id(), Signal::SIGTERM);
        eventually("the node ends", LONG, async || node.try_wait().ok().flatten()).await;
        self.running.remove(name);
    }

    pub fn signal(&self, name: &str, which: Signal) {
        signal(self.running[name].id(), which);
    }

    /// `kill -9` of this fleet's runs of `nbos COMMAND`.
    pub fn kill_9_commands(&self, command: &str) {
        let mut processes = marked(&self.mark);
        processes.retain(|process| process.command.contains(&format!("nbos {command} ")));
        processes.iter().for_each(|process| kill_9(process.pid));
    }

    /// Returns when the node has ended by itself, with an error of this code.
    pub async fn ends_with(&mut self, name: &str, code: &str) {
        let node = self.running.get_mut(name).expect("it runs");
        let ended = eventually("the node ends", LONG, async || node.try_wait().ok().flatten()).await;
        self.running.remove(name);
        let log = self.log(name);
        let error = log.lines().rfind(|line| line.starts_with("error ")).unwrap_or_default();
        assert!(
            ended.code() == Some(1) && error.contains(code),
            "{ended}: {}",
            tail(&log)
        );
    }

    /// Runs an `nbos` command against the gateways that run.
    pub fn nbos(&self, arguments: &[&str]) -> impl Future<Output = Ended> + use<> {
        let (mut command, what) = (Command::new(&self.program), arguments.join(" "));
        command.args(arguments).env(MARK, &self.mark).env("NBOS_TOKEN", TOKEN);
        for name in self.running.keys() {
            command.args(["--url", &format!("http://{}", self.gateway(name))]);
        }
        async move { run(command, &what).await }
    }

    /// A client of every gateway that there is or may be later.
    pub fn client(&self) -> Client {
        self.client_with(&NAMES, TOKEN)
    }

    /// A client of one gateway alone.
    pub fn client_of(&self, name: &str) -> Client {
        self.client_with(&[name], TOKEN)
    }

    pub fn client_with(&self, names: &[&str], token: &str) -> Client {
        let urls: Vec<_> = names
            .iter()
            .map(|name| format!("http://{}", self.gateway(name)))
            .collect();
        Client::new(urls.iter().map(String::as_str), token).expect("addresses of gateways")
    }

    /// A new kernel whose replicas are there.
    pub async fn kernel(&self) -> Kernel {
        let (client, options) = (self.client(), StartOptions::default());
        let started = eventually("a kernel starts", LONG, async || {
            client.start_kernel(&options).await.ok()
        })
        .await;
        let kernel = Kernel::new(client, started.id);
        kernel.settled().await;
        kernel
    }

    pub async fn members(&self) -> Members {
        eventually("the members are listed", LONG, async || {
            self.client().members().await.ok()
        })
        .await
    }

    /// Returns when exactly these nodes vote.
    pub async fn voters_are(&self, names: &[&str]) {
        holds(&format!("the voters are {names:?}"), LONG, async || {
            let members = self.members().await.members;
            let voters = members.iter().filter(|member| member.votes);
            voters.map(|member| member.name.as_str()).eq(names.iter().copied())
        })
        .await;
    }

    /// Returns when the node is a member and up, as a host too if it is one.
    pub async fn is_up(&self, name: &str) {
        holds(&format!("{name} is up"), LONG, async || {
            let members = self.members().await.members;
            let hosts = self.client().hosts(LONG).await.unwrap_or_default();
            let serves = hosts.iter().any(|host| host.name == name && host.is_up());
            let member = members.iter().find(|member| member.name == name && member.up);
            member.is_some_and(|member| serves || !member.roles.iter().any(|role| role == "host"))
        })
        .await;
    }

    pub async fn hosts_are_up(&self, hosts: usize) {
        whole(&self.client(), hosts).await;
    }

    pub fn mesh(&self, name: &str) -> String {
        format!("127.0.0.1:{}", self.ports[name].0)
    }

    pub fn gateway(&self, name: &str) -> String {
        format!("127.0.0.1:{}", self.ports[name].1)
    }

    pub fn state_dir(&self, name: &str) -> PathBuf {
        self.path(name)
    }

    /// A path in the fleet's temporary directory, which goes with it.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// A node's whole log, over all its starts.
    pub fn log(&self, name: &str) -> String {
        fs::read_to_string(self.path(&format!("{name}.log"))).unwrap_or_default()
    }

    fn node(&self, name: &str) -> Command {
        let temporary = self.path("tmp");
        fs::create_dir_all(&temporary).expect("a directory for temporary files");
        let mut node = Command::new(&self.program);
        node.args(["node", name, "--state-dir", name])
            .env(MARK, &self.mark)
            .env("NBOS_GATEWAY__LAB", "false")
            .env("TMPDIR", temporary)
            .current_dir(self.dir.path());
        node
    }

    fn spawn(&mut self, name: &str, mut node: Command) {
        let log = self.path(&format!("{name}.log"));
        let log = File::options().create(true).append(true).open(log);
        node.stdin(Stdio::null()).stdout(Stdio::null());
        let node = node.stderr(log.expect("the node's log is opened")).spawn();
        let before = self.running.insert(name.to_owned(), node.expect("the node starts"));
        assert!(before.is_none(), "{name} runs already");
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for name in NAMES.into_iter().filter(|name| !self.log(name).is_empty()) {
                eprintln!("---- {name}\n{}", tail(&self.log(name)));
            }
            if let Ok(keep) = std::env::var("NBOS_KEEP") {
                let kept = Path::new(&keep).join(&self.mark);
                let _ = Command::new("cp").arg("-r").arg(self.dir.path()).arg(kept).status();
            }
        }
        for node in self.running.values_mut() {
            let _ = node.kill();
            let _ = node.wait();
        }
        marked(&self.mark).iter().for_each(|process| kill_9(process.pid));
    }
}
