//! A cluster of several machines: `nbos node` on each, with a network and a disk directory of its own.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use nbos::client::{Client, StartOptions};
use nbos::state_dir::{StateDir, write_private};
use nix::sys::signal::Signal;
use tempfile::TempDir;

use crate::client::Kernel;
use crate::cluster::{marked_dir, program};
use crate::disk::with_small_disks;
use crate::network::Network;
use crate::oracle::whole;
use crate::process::{MARK, is_alive_inside, kill_9, marked, signal};
use crate::raw::Http;
use crate::wait::{LONG, SHORT, eventually, holds, within};

const NAMES: [&str; 3] = ["h1", "h2", "h3"];
/// With this table a silent host loses its cell within seconds, however long that has run.
pub const IMPATIENT: &str = "[cells]\npatience = 0\n";
const TOKEN: &str = "a token of three hosts";

/// Three machines. No service manager: a node that ends stays down until [`Hosts::boot`].
#[derive(Debug)]
pub struct Hosts {
    dir: TempDir,
    mark: String,
    /// MiB of the disk that each machine has of its own for [`Hosts::project`].
    disk: Option<u64>,
    /// Nodes run like an ordinary account in its home directory: permissions of files count for them.
    is_ordinary: bool,
    running: BTreeMap<String, Child>,
    /// Goes last: the nodes are in it.
    pub network: Network,
}

impl Hosts {
    /// All three, ready to start kernels. `extra` is more of `cluster.toml`.
    pub async fn start(extra: &str) -> Self {
        Self::with(extra, None).await
    }

    /// As [`Hosts::start`]; [`Hosts::project`] is another directory on each machine, on a disk of so many MiB that is new whenever its node starts.
    /// Each machine has its own process ids, and all its processes end with its node. Such a machine ends without a word, and no
    /// cell on it is waited for.
    pub async fn with_disks(mib: u64) -> Self {
        Self::with(IMPATIENT, Some(mib)).await
    }

    /// As [`Hosts::with_disks`], with this Python for the kernels.
    pub async fn with_disks_and_python(mib: u64, interpreter: &Path) -> Self {
        let mut hosts = Self::prepared(IMPATIENT, Some(mib));
        hosts.change_python(interpreter).await;
        hosts
    }

    /// As [`Hosts::with_disks`], with one replica of each kernel: what one notebook's host has, another one's has to get.
    pub async fn with_disks_and_single_replicas(mib: u64) -> Self {
        Self::with("[cluster]\nreplicas = 1\n", Some(mib)).await
    }

    /// As [`Hosts::with_disks`]; the project is the home directory, and nodes and kernels cannot read what the mode of a file forbids.
    pub async fn with_home_directories(mib: u64) -> Self {
        let mut hosts = Self::prepared(IMPATIENT, Some(mib));
        hosts.is_ordinary = true;
        hosts.boot_all().await;
        hosts
    }

    /// Hosts with these lines in `cluster.toml`, and perhaps with disks of so many MiB.
    pub async fn with(extra: &str, disk: Option<u64>) -> Self {
        let mut hosts = Self::prepared(extra, disk);
        hosts.boot_all().await;
        hosts
    }

    fn prepared(extra: &str, disk: Option<u64>) -> Self {
        let (dir, mark) = marked_dir();
        let hosts = Self {
            dir,
            mark,
            disk,
            is_ordinary: false,
            running: BTreeMap::new(),
            network: Network::of(&NAMES),
        };
        let mut configuration = format!("{extra}\n[python]\npackages = []\n");
        if disk.is_some() {
            let served = hosts.project();
            configuration.push_str(&format!(
                "[gateway]\nnotebooks = {served:?}\ntrash = false\nuser_terminals = true\nplain_http = true\n"
            ));
        }
        for name in NAMES {
            let address = hosts.network.address(name);
            configuration.push_str(&format!(
                "\n[[node]]\nname = \"{name}\"\nroles = [\"control\", \"host\", \"gateway\"]\n\
                 mesh = \"{address}:7600\"\ngateway = \"{address}:8888\"\ngpus = {{ simulated = 4 }}\n"
            ));
            let state = StateDir::open(&hosts.state_dir(name)).expect("a state directory");
            for (secret, value) in [("token", TOKEN), ("mesh", "a secret of three hosts")] {
                let file = state.secret_file(secret).expect("a directory for secrets");
                write_private(&file, value.as_bytes()).expect("the secret is written");
            }
        }
        fs::write(hosts.path("cluster.toml"), configuration).expect("cluster.toml is written");
        hosts
    }

    async fn boot_all(&mut self) {
        NAMES.iter().for_each(|name| self.boot(name));
        self.whole().await;
    }

    /// Kills all nodes, and starts them with this Python in place of their own.
    pub async fn change_python(&mut self, interpreter: &Path) {
        let running: Vec<String> = self.running.keys().cloned().collect();
        running.iter().for_each(|name| self.kill_9(name));
        let file = self.path("cluster.toml");
        let before = fs::read_to_string(&file).expect("cluster.toml is read");
        let changed = before.replace("[python]\n", &format!("[python]\ninterpreter = {interpreter:?}\n"));
        fs::write(file, changed).expect("cluster.toml is written");
        self.boot_all().await;
    }

    /// The node's process: on a machine with its own process ids, the child of `unshare`.
    fn pid(&self, node: &Child) -> u32 {
        let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", node.id())).ok();
        let inner = self.disk.and(children).and_then(|pids| pids.trim().parse().ok());
        inner.unwrap_or_else(|| node.id())
    }

    pub fn names(&self) -> [&'static str; 3] {
        NAMES
    }

    /// Every host but this one.
    pub fn others(&self, name: &str) -> Vec<&'static str> {
        NAMES.into_iter().filter(|other| *other != name).collect()
    }

    /// `nbos node NAME`; returns at once.
    pub fn boot(&mut self, name: &str) {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.path(&format!("{name}.log")));
        let log = log.expect("the node's log is opened");
        let temporary = self.path(&format!("tmp-{name}"));
        fs::create_dir_all(&temporary).expect("a directory for temporary files");
        let mut node = match self.disk {
            None => self.network.command(name, &program()),
            Some(mib) => {
                let disk = with_small_disks([(self.project(), mib)].into_iter());
                let mut command = self.network.command(name, Path::new(disk.get_program()));
                command
                    .args(["--pid", "--fork", "--kill-child", "--mount-proc"])
                    .args(disk.get_args());
                if self.is_ordinary {
                    let rights = "-dac_override,-dac_read_search";
                    command.args(["setpriv", "--bounding-set", rights, "--inh-caps", rights]);
                    let cache = std::env::var_os("XDG_CACHE_HOME")
                        .map(PathBuf::from)
                        .or_else(|| Some(std::env::home_dir()?.join(".cache")));
                    command
                        .env("HOME", self.project())
                        .envs(cache.map(|cache| ("XDG_CACHE_HOME", cache)));
                }
                command.arg(program());
                command
            }
        };
        let node = node
            .args(["node", name, "--config"])
            .arg(self.path("cluster.toml"))
            .arg("--state-dir")
            .arg(self.state_dir(name))
            .env(MARK, &self.mark)
            .env("TMPDIR", temporary)
            .current_dir(self.dir.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn();
        let before = self.running.insert(name.to_owned(), node.expect("nsenter runs"));
        assert!(before.is_none(), "{name} runs already");
    }

    /// `kill -9`.
    pub fn kill_9(&mut self, name: &str) {
        let mut node = self.running.remove(name).expect("it runs");
        kill_9(self.pid(&node));
        let _ = node.wait();
    }

    /// Deletes what a node that is down had stored, as a new disk would.
    pub fn forget(&self, name: &str) {
        assert!(!self.running.contains_key(name), "{name} runs");
        fs::remove_dir_all(self.state_dir(name).join("nodes")).expect("its directory is deleted");
        // There is none before a kernel has started.
        let _ = fs::remove_dir_all(self.state_dir(name).join("environments"));
    }

    /// Returns when every host is up, as each of them sees it.
    pub async fn whole(&self) {
        for name in NAMES {
            whole(&self.client_of(&[name]), NAMES.len()).await;
        }
    }

    /// A client of these gateways, the first one preferred.
    pub fn client_of(&self, names: &[&str]) -> Client {
        let urls: Vec<_> = names
            .iter()
            .map(|name| format!("http://{}:8888", self.network.address(name)))
            .collect();
        Client::new(urls.iter().map(String::as_str), TOKEN).expect("gateways of cluster.toml")
    }

    /// Runs a command against one gateway, and gives all that it has printed. It has to succeed.
    pub async fn nbos(&self, name: &str, arguments: &[&str]) -> String {
        let (mut command, url) = (
            tokio::process::Command::new(program()),
            format!("http://{}:8888", self.network.address(name)),
        );
        let command = command
            .args(arguments)
            .args(["--url", &url, "--token", TOKEN])
            .current_dir(self.dir.path());
        let ended = command.output().await.expect("nbos runs");
        assert!(ended.status.success(), "{ended:?}");
        String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned()
    }

    /// Plain requests to one gateway, with a user's token or the cluster's.
    pub fn http(&self, name: &str, token: Option<&str>) -> Http {
        Http::new(format!("{}:8888", self.network.address(name)), token.unwrap_or(TOKEN))
    }

    /// Where kernels work on machines with disks of their own.
    pub fn project(&self) -> PathBuf {
        self.path("project")
    }

    /// A new kernel whose three replicas are there.
    pub async fn kernel(&self) -> Kernel {
        let client = self.client_of(&NAMES);
        let options = StartOptions {
            path: self.disk.map(|_| self.project().display().to_string()),
            ..StartOptions::default()
        };
        let started = eventually("a kernel starts", LONG, async || {
            client.start_kernel(&options).await.ok()
        });
        let mut kernel = Kernel::new(client.clone(), started.await.id);
        if self.disk.is_some() {
            kernel.is_alive = is_alive_inside;
        }
        kernel.settled().await;
        kernel
    }

    /// Part of one core that a node uses, its Python processes left out.
    pub async fn load(&self, name: &str) -> f64 {
        let pid = self.pid(self.running.get(name).expect("it runs"));
        let (began, before) = (std::time::Instant::now(), cpu_seconds(pid));
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        (cpu_seconds(pid) - before) / began.elapsed().as_secs_f64()
    }

    /// A node's whole log.
    pub fn log(&self, name: &str) -> String {
        fs::read_to_string(self.path(&format!("{name}.log"))).unwrap_or_default()
    }

    /// A path that every machine sees.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// SIGTERM to every node; returns when no process of the cluster is left.
    pub async fn end(mut self) {
        for node in self.running.values() {
            signal(self.pid(node), Signal::SIGTERM);
        }
        for (name, mut node) in std::mem::take(&mut self.running) {
            let ends = format!("{name} ends after SIGTERM");
            let ended = eventually(&ends, SHORT, async || node.try_wait().ok().flatten()).await;
            assert!(ended.success(), "{name} did not end well");
        }
        let gone = holds("no process of the cluster is left", SHORT, async || {
            marked(&self.mark).is_empty()
        });
        within("the cluster ends", LONG, gone).await;
    }

    fn state_dir(&self, name: &str) -> PathBuf {
        self.path(name)
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for name in NAMES {
                let log = self.log(name);
                let lines: Vec<_> = log.lines().collect();
                eprintln!("---- {name}\n{}", lines[lines.len().saturating_sub(40)..].join("\n"));
            }
            if let Ok(keep) = std::env::var("NBOS_KEEP") {
                let kept = Path::new(&keep).join(&self.mark);
                let _ = std::process::Command::new("cp")
                    .arg("-r")
                    .arg(self.dir.path())
                    .arg(kept)
                    .status();
            }
        }
        for node in self.running.values_mut() {
            // Its guard ends its Python processes.
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}

/// What a process has used so far.
fn cpu_seconds(pid: u32) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let fields = stat.rsplit_once(") ").map_or("", |(_, rest)| rest).split(' ');
    // Fields 14 and 15 of proc_pid_stat(5), in ticks of a hundredth of a second.
    let ticks: Vec<f64> = fields.skip(11).take(2).filter_map(|field| field.parse().ok()).collect();
    ticks.iter().sum::<f64>() / 100.0
}
