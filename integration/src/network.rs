//! Machines of their own on this one: network namespaces joined by a bridge, and what cables and firewalls do to them.
//!
//! A scenario runs in new namespaces altogether ([`Isolation`]): its processes, links and rules end with it, however it ends, and
//! nothing that it sends can leave them.

use std::fs;
use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nbos::python::PythonEnv;
use nbos::state_dir::StateDir;

use crate::wait::SHORT;

/// Set for a scenario that runs in namespaces of its own: the file in which it notes which they are.
const INSIDE: &str = "NBTEST_NAMESPACES";

/// New network, mounts and process ids; all processes end with the first.
const APART: [&str; 6] = ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// Whose side of it a scenario is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// In namespaces of its own: the scenario is to run.
    Inside,
    /// It ran in them and ended well, or this machine does not allow them, which the output says.
    Done,
}

impl Isolation {
    /// Runs the named test of this program once more, in namespaces of its own, and waits for its end.
    ///
    /// # Panics
    /// When it failed there, when there is no such test, and when it left a process or a namespace behind.
    pub fn of(scenario: &str) -> Self {
        Self::in_namespaces(scenario, &APART)
    }

    /// As [`Isolation::of`], with this machine's process ids: a process that thaws a disk can outlive the scenario.
    pub fn with_common_processes(scenario: &str) -> Self {
        Self::in_namespaces(scenario, &APART[..2])
    }

    /// Whether this machine allows namespaces with networks and firewalls.
    pub fn is_possible() -> bool {
        let script = "ip link add nbtest type bridge && nft list ruleset";
        let tried = unshare(&APART, "sh", &["-c", script])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status();
        tried.is_ok_and(|status| status.success())
    }

    fn in_namespaces(scenario: &str, kinds: &[&str]) -> Self {
        if let Some(notes) = std::env::var_os(INSIDE) {
            note_namespace(Path::new(&notes), "self");
            return Self::Inside;
        }
        if !Self::is_possible() {
            println!("skipped: network namespaces need root, and the packages iproute2 and nftables");
            return Self::Done;
        }
        let dir = tempfile::tempdir().expect("a temporary directory");
        // Out here, because pip may need the network the first time.
        let state = StateDir::open(&dir.path().join("python")).expect("a state directory");
        PythonEnv::prepare(&state, None, &[], &mut |_| {}).expect("a Python environment");

        let notes = dir.path().join("namespaces");
        let program = std::env::current_exe().expect("the path of this program");
        let ended = unshare(
            kinds,
            program,
            &[
                scenario,
                "--exact",
                "--include-ignored",
                "--nocapture",
                "--test-threads=1",
            ],
        )
        .env(INSIDE, &notes)
        .status()
        .expect("unshare has run");
        assert!(
            ended.success(),
            "{scenario} failed in its own network: exit code {:?}, signal {:?}",
            ended.code(),
            ended.signal()
        );
        let namespaces = fs::read_to_string(&notes).unwrap_or_default();
        assert!(!namespaces.is_empty(), "there is no test {scenario}");
        let left: Vec<_> = namespaces.lines().filter(|namespace| is_used(namespace)).collect();
        assert!(left.is_empty(), "namespaces are left behind: {left:?}");
        Self::Done
    }
}

/// What is between a machine and all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Barrier {
    /// Nothing passes, and no answer says so.
    Cut,
    /// What others send does not arrive.
    Deaf,
    /// What it sends does not arrive.
    Mute,
    /// A firewall answers every packet, either way, with a reset.
    Refused,
}

impl Barrier {
    pub const ALL: [Self; 4] = [Self::Cut, Self::Deaf, Self::Mute, Self::Refused];

    fn rules(self) -> String {
        let reset = "tcp flags rst accept\nmeta l4proto tcp reject with tcp reset";
        let (input, output) = match self {
            Self::Cut => ("drop", "drop"),
            Self::Deaf => ("drop", "accept"),
            Self::Mute => ("accept", "drop"),
            Self::Refused => (reset, reset),
        };
        format!(
            "table inet barrier {{\n\
             chain input {{\ntype filter hook input priority 0\niif lo accept\n{input}\n}}\n\
             chain output {{\ntype filter hook output priority 0\noif lo accept\n{output}\n}}\n}}\n"
        )
    }
}

/// Machines on one cable. The scenario's own process is on it, too: with its clients, and behind no barrier.
#[derive(Debug)]
pub struct Network {
    machines: Vec<Machine>,
}

#[derive(Debug)]
struct Machine {
    name: String,
    /// A process that does nothing but keep the namespace.
    holder: Child,
}

impl Network {
    /// # Panics
    /// Outside of [`Isolation::Inside`], and when the system refuses.
    pub fn of(names: &[&str]) -> Self {
        let notes = std::env::var_os(INSIDE).expect("a scenario in namespaces of its own");
        done("ip", &["link", "set", "lo", "up"]);
        done("ip", &["link", "add", "cable", "type", "bridge"]);
        done("ip", &["addr", "add", "10.77.0.1/24", "dev", "cable"]);
        done("ip", &["link", "set", "cable", "up"]);
        let machines = names.iter().enumerate().map(|(number, name)| {
            let holder = Command::new("unshare").args(["--net", "sleep", "infinity"]).spawn();
            let machine = Machine {
                name: (*name).to_owned(),
                holder: holder.expect("unshare runs"),
            };
            let pid = machine.holder.id().to_string();
            let began = Instant::now();
            while namespace(&pid) == namespace("self") {
                assert!(began.elapsed() < SHORT, "no network namespace for {name}");
                std::thread::sleep(Duration::from_millis(1));
            }
            note_namespace(Path::new(&notes), &pid);
            let plug = format!("to-{name}");
            let link = [
                "link",
                "add",
                plug.as_str(),
                "type",
                "veth",
                "peer",
                "name",
                "eth0",
                "netns",
                pid.as_str(),
            ];
            done("ip", &link);
            done("ip", &["link", "set", &plug, "master", "cable", "up"]);
            machine.run("ip", &["link", "set", "lo", "up"]);
            machine.run(
                "ip",
                &["addr", "add", &format!("{}/24", address(number)), "dev", "eth0"],
            );
            machine.run("ip", &["link", "set", "eth0", "up"]);
            machine
        });
        Self {
            machines: machines.collect(),
        }
    }

    /// The machine's address.
    pub fn address(&self, name: &str) -> String {
        let number = self.machines.iter().position(|machine| machine.name == name);
        address(number.expect("a machine of this network"))
    }

    /// A command that runs the program on this machine.
    pub fn command(&self, name: &str, program: &Path) -> Command {
        self.machine(name).command(program)
    }

    /// From now on this is between the machine and all others.
    pub fn separate(&self, name: &str, barrier: Barrier) {
        println!("{name}: {barrier:?}");
        self.machine(name).set_rules(&barrier.rules());
    }

    /// Separates a machine for this time.
    pub async fn outage(&self, name: &str, barrier: Barrier, time: Duration) {
        self.separate(name, barrier);
        tokio::time::sleep(time).await;
        self.join(name);
    }

    /// Cuts the link between these two machines; both still reach all others. [`Network::join`] of the first joins them again.
    pub fn cut_link(&self, one: &str, other: &str) {
        println!("{one} and {other}: cut");
        let other = self.address(other);
        self.machine(one).set_rules(&format!(
            "table inet barrier {{\n\
             chain input {{\ntype filter hook input priority 0\nip saddr {other} drop\n}}\n\
             chain output {{\ntype filter hook output priority 0\nip daddr {other} drop\n}}\n}}\n"
        ));
    }

    /// Everything passes again.
    pub fn join(&self, name: &str) {
        println!("{name}: joined");
        self.machine(name).set_rules("");
    }

    fn machine(&self, name: &str) -> &Machine {
        let machine = self.machines.iter().find(|machine| machine.name == name);
        machine.expect("a machine of this network")
    }
}

impl Machine {
    fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        let namespace = format!("--net=/proc/{}/ns/net", self.holder.id());
        command.arg(namespace).arg(program);
        command
    }

    fn run(&self, program: &str, arguments: &[&str]) {
        let ended = self.command(program).args(arguments).status();
        assert!(
            ended.is_ok_and(|status| status.success()),
            "{}: {program} {arguments:?}",
            self.name
        );
    }

    /// The firewall's rules, replaced in one step.
    fn set_rules(&self, rules: &str) {
        let script = format!("table inet barrier\ndelete table inet barrier\n{rules}");
        let mut nft = self.command("nft");
        let mut nft = nft.args(["-f", "-"]).stdin(Stdio::piped()).spawn().expect("nft runs");
        let mut input = nft.stdin.take().expect("invariant: its input is a pipe");
        input.write_all(script.as_bytes()).expect("nft reads its rules");
        drop(input);
        assert!(nft.wait().is_ok_and(|status| status.success()), "refused: {script}");
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

fn address(number: usize) -> String {
    format!("10.77.0.{}", number + 11)
}

fn unshare(kinds: &[&str], program: impl AsRef<std::ffi::OsStr>, arguments: &[&str]) -> Command {
    let mut command = Command::new("unshare");
    command.args(kinds).arg(program).args(arguments);
    command
}

fn done(program: &str, arguments: &[&str]) {
    let ended = Command::new(program).args(arguments).status();
    assert!(ended.is_ok_and(|status| status.success()), "{program} {arguments:?}");
}

/// The network namespace of a process, as /proc names it.
fn namespace(pid: &str) -> Option<String> {
    let link = fs::read_link(format!("/proc/{pid}/ns/net")).ok()?;
    Some(link.to_string_lossy().into_owned())
}

fn note_namespace(notes: &Path, pid: &str) {
    let mut notes = fs::File::options()
        .create(true)
        .append(true)
        .open(notes)
        .expect("the notes");
    writeln!(notes, "{}", namespace(pid).expect("a living process")).expect("a note is written");
}

/// Whether any process is still in the network namespace.
fn is_used(namespace_name: &str) -> bool {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut namespaces = processes.filter_map(|entry| namespace(entry.file_name().to_str()?));
    namespaces.any(|name| name == namespace_name)
}
