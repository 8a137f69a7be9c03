//! The machines of a campaign: four nodes that it starts itself, with a network and a disk each where it has namespaces.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nbos::client::Client;
use nbos::state_dir::{StateDir, write_private};
use nix::sys::signal::Signal;
use nix::sys::statvfs::statvfs;
use tempfile::TempDir;

use super::PATIENCE;
use super::model::SLOW_MODULES;
use crate::cluster::{Ended, free_ports, marked_dir, program, run, tail};
use crate::fault::threads;
use crate::network::Network;
use crate::process::{MARK, kill_9, marked, signal};
use crate::seed::Seed;
use crate::wait::{eventually, holds};

/// The last one is no control node.
pub(super) const NAMES: [&str; 4] = ["h1", "h2", "h3", "h4"];
const ROLES: &[&str] = &["control", "host", "gateway"];
const TOKEN: &str = "a token of a campaign";

/// Sessions sleep between rounds now and then, and a connection that is closed does not keep them from hibernating.
const SETTINGS: &str = "[python]\npackages = []\n[idle]\nsleep_after = 4\n[gateway]\nlab = false\nkept_seconds = 2\n";

#[derive(Debug)]
pub(super) struct Machines {
    dir: TempDir,
    mark: String,
    pub site: Site,
    places: BTreeMap<&'static str, Place>,
    running: BTreeMap<&'static str, Child>,
    /// Without it the nodes share this machine's network, disk and project.
    pub network: Option<Network>,
}

/// The cluster as its users reach it.
#[derive(Clone, Debug)]
pub(super) struct Site {
    dir: PathBuf,
    gateways: Vec<String>,
}

/// A machine's part in the cluster.
#[derive(Debug)]
struct Place {
    roles: &'static [&'static str],
    mesh: String,
    gateway: String,
}

impl Site {
    pub(super) fn client_first_at(&self, first: usize) -> Client {
        let urls = self.gateways.iter().cycle().skip(first).take(NAMES.len());
        Client::new(urls.map(String::as_str), TOKEN).expect("gateways of cluster.toml")
    }

    pub(super) fn any_client(&self, seed: &mut Seed) -> Client {
        self.client_first_at(seed.between(0, NAMES.len() as u64 - 1) as usize)
    }

    /// Runs a command against all gateways.
    pub(super) fn nbos(&self, arguments: &[&str]) -> impl Future<Output = Ended> + use<> {
        let (mut command, what) = (Command::new(program()), arguments.join(" "));
        command.args(arguments).env("NBOS_TOKEN", TOKEN);
        command.args(self.gateways.iter().flat_map(|url| ["--url", url]));
        async move { run(command, &what).await }
    }

    /// The directory below which sessions work.
    pub(super) fn project(&self) -> PathBuf {
        self.path("project")
    }

    /// The directory of the modules that cells import.
    pub(super) fn library(&self) -> PathBuf {
        self.path("site-packages")
    }

    /// A path that every machine sees.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }
}

impl Machines {
    pub(super) fn start(network: Option<Network>) -> Self {
        let (dir, mark) = marked_dir();
        let mut machines = Self {
            site: Site {
                dir: dir.path().to_owned(),
                gateways: Vec::new(),
            },
            dir,
            mark,
            places: BTreeMap::new(),
            running: BTreeMap::new(),
            network,
        };
        let mut configuration = format!("{SETTINGS}notebooks = {:?}\n", machines.site.project());
        for (name, ports) in NAMES.into_iter().zip(free_ports(NAMES.len() * 2).chunks(2)) {
            let network = machines.network.as_ref();
            let address = network.map_or_else(|| "127.0.0.1".to_owned(), |network| network.address(name));
            let roles = if name == "h4" { &ROLES[1..] } else { ROLES };
            let [mesh, gateway] = [ports[0], ports[1]].map(|port| format!("{address}:{port}"));
            configuration += &format!(
                "[[node]]\nname = {name:?}\nroles = {roles:?}\nmesh = {mesh:?}\ngateway = {gateway:?}\n\
                 gpus = {{ simulated = 4 }}\n"
            );
            machines.site.gateways.push(format!("http://{gateway}"));
            machines.places.insert(name, Place { roles, mesh, gateway });
            machines.install(name);
        }
        fs::write(machines.path("cluster.toml"), configuration).expect("cluster.toml is written");
        machines.write_library();
        machines.boot();
        machines
    }

    /// Starts every node that a fault has ended.
    pub(super) fn boot(&mut self) {
        for name in NAMES {
            if !self.running.contains_key(name) {
                let mut node = self.node(name);
                // A node that has joined has a configuration of its own.
                if !self.node_dir(name).join("cluster.toml").exists() {
                    node.args(["--config", "cluster.toml"]);
                }
                self.running.insert(name, node.spawn().expect("the node starts"));
            }
        }
    }

    /// Removes a member, and lets an empty machine join under its name.
    pub(super) async fn replace(&mut self, name: &str) {
        let client = self.client();
        holds("the member is removed", PATIENCE, async || {
            tokio::time::sleep(Duration::from_millis(300)).await;
            let _ = client.remove_member(name).await;
            let node = self.running.get_mut(name).expect("it runs");
            node.try_wait().is_ok_and(|ended| ended.is_some())
        })
        .await;
        let (name, _) = self.running.remove_entry(name).expect("it ran");
        self.crash(name).await;
        self.wipe(name);
        fs::remove_dir_all(self.disk(name).join("state")).expect("the secrets are deleted");
        let token = async || client.add_join_token(PATIENCE, 1).await.ok();
        let token = eventually("a join token is made", PATIENCE, token).await.token;
        let (mut node, place) = (self.node(name), &self.places[name]);
        let other = &self.places[self.running.keys().next().expect("three nodes run")];
        node.args(["--join", &other.mesh, "--roles", &place.roles.join(","), "--gpus", "4"])
            .args(["--mesh", &place.mesh, "--gateway", &place.gateway])
            .env("NBOS_JOIN_TOKEN", token);
        self.running.insert(name, node.spawn().expect("the node starts"));
    }

    /// No node may end by itself.
    pub(super) fn assert_running(&mut self) {
        for (name, node) in &mut self.running {
            let ended = node.try_wait().expect("it is a child");
            assert!(ended.is_none(), "{name} has ended: {ended:?}");
        }
    }

    /// Sends nodes a signal that ends them, and returns when they have ended.
    pub(super) async fn end(&mut self, names: &[&str], how: Signal) {
        let nodes: Vec<Child> = names.iter().filter_map(|name| self.running.remove(*name)).collect();
        nodes.iter().for_each(|node| signal(node.id(), how));
        for mut node in nodes {
            eventually("the node ends", PATIENCE, async || node.try_wait().ok().flatten()).await;
        }
    }

    /// Kills all processes of a machine at once.
    pub(super) async fn crash(&mut self, name: &str) {
        holds("the machine is down", PATIENCE, async || self.kill_all(name) == 0).await;
        self.end(&[name], Signal::SIGKILL).await;
    }

    /// Stops all processes of a machine for a while. Those that were stopped before stay so.
    pub(super) async fn freeze(&self, name: &str, lasts: Duration) {
        let mut processes = marked(&self.mark_of(name));
        processes.retain(|process| !threads(process.pid).contains(&'T'));
        processes
            .iter()
            .for_each(|process| signal(process.pid, Signal::SIGSTOP));
        tokio::time::sleep(lasts).await;
        processes
            .iter()
            .for_each(|process| signal(process.pid, Signal::SIGCONT));
    }

    /// Kills all processes of a machine; gives their number.
    fn kill_all(&self, name: &str) -> usize {
        let processes = marked(&self.mark_of(name));
        processes.iter().for_each(|process| kill_9(process.pid));
        processes.len()
    }

    /// Kills a process if it is one of this machine's.
    pub(super) fn kill_on(&self, name: &str, pid: u32) {
        if marked(&self.mark_of(name)).iter().any(|process| process.pid == pid) {
            kill_9(pid);
        }
    }

    pub(super) fn pid(&self, name: &str) -> u32 {
        self.running.get(name).expect("it runs").id()
    }

    /// Deletes all that a machine that is down has stored.
    pub(super) fn wipe(&self, name: &str) {
        for part in ["state", "project"] {
            fs::remove_dir_all(self.disk(name).join(part)).expect("it is deleted");
        }
        self.furnish(name);
    }

    /// Fills the disk but for so many MiB, until the file that comes back is deleted.
    pub(super) fn fill(&self, name: &str, mib: u64) -> PathBuf {
        let (disk, filler) = (
            statvfs(&self.disk(name)).expect("a disk"),
            self.disk(name).join("filler"),
        );
        let bytes = (disk.blocks_available() * disk.fragment_size()).saturating_sub(mib << 20);
        let filled = shell(&format!("fallocate -l {bytes} {filler:?}")).status();
        assert!(filled.is_ok_and(|status| status.success()), "{name} cannot be filled");
        filler
    }

    /// Lets no write reach the disk for a while. The script outlives a campaign that is killed, so no disk stays frozen.
    pub(super) async fn stall(&self, name: &str, lasts: Duration) {
        let (disk, seconds) = (self.disk(name), lasts.as_secs_f64());
        let mut script = shell(&format!("fsfreeze -f {disk:?}; sleep {seconds}; fsfreeze -u {disk:?}"));
        let mut script = script.spawn().expect("sh runs");
        let ended = eventually("the disk goes on", PATIENCE, async || script.try_wait().ok().flatten()).await;
        assert!(ended.success(), "the disk of {name} cannot be frozen");
    }

    /// A client of all gateways.
    pub(super) fn client(&self) -> Client {
        self.site.client_first_at(0)
    }

    /// A client of each gateway alone.
    pub(super) fn clients(&self) -> impl Iterator<Item = Client> {
        let client = |url: &String| Client::at(url, TOKEN).expect("a gateway of cluster.toml");
        self.site.gateways.iter().map(client)
    }

    pub(super) fn node_dir(&self, name: &str) -> PathBuf {
        self.disk(name).join("state/nodes").join(name)
    }

    pub(super) fn log(&self, name: &str) -> String {
        fs::read_to_string(self.path(&format!("{name}.log"))).unwrap_or_default()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.site.path(name)
    }

    fn disk(&self, name: &str) -> PathBuf {
        self.path(name)
    }

    fn mark_of(&self, name: &str) -> String {
        format!("{}-{name}", self.mark)
    }

    fn install(&self, name: &str) {
        let (disk, image) = (self.disk(name), self.path(&format!("{name}.image")));
        make_dirs([&disk, &self.site.project(), &self.path(&format!("tmp-{name}"))]);
        if self.network.is_some() {
            // A file system in memory cannot be frozen. The image goes when the disk is unmounted.
            let script = format!(
                "truncate -s 6G {image:?}; mkfs.ext4 -q -m 0 -O ^has_journal {image:?}; \
                 mount -n -o loop {image:?} {disk:?}; rm {image:?}"
            );
            let made = shell(&script).status().is_ok_and(|status| status.success());
            assert!(made, "a disk needs mkfs.ext4 and a loop device");
        }
        self.furnish(name);
    }

    fn furnish(&self, name: &str) {
        make_dirs([&self.disk(name).join("project")]);
        let state = StateDir::open(&self.disk(name).join("state")).expect("a state directory");
        for (secret, value) in [("token", TOKEN), ("mesh", "a secret of a campaign")] {
            let file = state.secret_file(secret).expect("a directory for secrets");
            write_private(&file, value.as_bytes()).expect("the secret is written");
        }
    }

    fn write_library(&self) {
        make_dirs([&self.site.library()]);
        let slow = "import time, helpers\ntime.sleep(1)\nclass Box(helpers.Box): pass\n";
        let modules = SLOW_MODULES.map(|name| (name, slow));
        for (name, code) in modules.into_iter().chain([("helpers", include_str!("helpers.py"))]) {
            fs::write(self.site.library().join(format!("{name}.py")), code).expect("a module is written");
        }
    }

    fn node(&self, name: &str) -> Command {
        let mut node = match &self.network {
            None => Command::new(program()),
            Some(network) => {
                let (own, project) = (self.disk(name).join("project"), self.site.project());
                let mount = format!("mount -n --bind {own:?} {project:?} && exec \"$0\" \"$@\"");
                let mut command = network.command(name, Path::new("unshare"));
                command.args(["--mount", "sh", "-c", &mount]).arg(program());
                command
            }
        };
        let log = self.path(&format!("{name}.log"));
        let log = File::options().create(true).append(true).open(log);
        node.args(["node", name, "--state-dir"])
            .arg(self.disk(name).join("state"))
            .env(MARK, self.mark_of(name))
            .env("TMPDIR", self.path(&format!("tmp-{name}")))
            .current_dir(self.dir.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log.expect("the node's log is opened"));
        node
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        for name in NAMES {
            self.kill_all(name);
        }
        if std::thread::panicking() {
            NAMES
                .iter()
                .for_each(|name| eprintln!("---- {name}\n{}", tail(&self.log(name))));
            if let Ok(keep) = std::env::var("NBOS_KEEP") {
                let (dir, kept) = (self.dir.path(), Path::new(&keep).join(&self.mark));
                let _ = shell(&format!("rm -f {dir:?}/*/filler; cp -a {dir:?} {kept:?}")).status();
                eprintln!("---- kept in {}", kept.display());
            }
        }
        for node in self.running.values_mut() {
            let _ = node.wait();
        }
        for name in NAMES.iter().filter(|_| self.network.is_some()) {
            let _ = shell(&format!("umount -n --lazy {:?}", self.disk(name))).status();
        }
    }
}

/// A script in a session of its own, which no signal to the campaign reaches.
fn shell(script: &str) -> Command {
    let mut command = Command::new("setsid");
    command.args(["--wait", "sh", "-ec", script]);
    command
}

fn make_dirs<const N: usize>(dirs: [&PathBuf; N]) {
    for dir in dirs {
        fs::create_dir_all(dir).expect("a directory is made");
    }
}
