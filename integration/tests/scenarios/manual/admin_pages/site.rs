//! The machines of the admin's pages, and the pages as their reader goes through them.

use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use nbos::client::Client;
use nbos::python::PythonEnv;
use nbos::state_dir::StateDir;
use nbos_integration::{Isolation, LONG, Network, eventually, program, this_test};
use tempfile::TempDir;

use crate::manual::guide::fits;
use crate::reference::markdown::{Block, Document};
use crate::repository::tidy::root;

const MACHINES: [&str; 4] = ["h1", "h2", "h3", "h4"];

/// The programs that the pages call and the machines lack. `ssh` enters a machine: its network, and its disk as the home directory.
const STAND_INS: [(&str, &str); 4] = [
    (
        "ssh",
        r#"export MACHINE=$1; exec "$SITE/$1.net" unshare --mount bash -e -o pipefail -c 'mount --bind "$SITE/$MACHINE" ~; cd; eval "$0"' "$2""#,
    ),
    ("scp", r#"cp "$1" "$2" "$SITE/h${3: -2:1}/""#),
    ("sudo", r#"exec "$@""#),
    (
        "systemctl",
        r#"[ "$*" = "restart nbos" ]; cd ~/nbos; nbos stop; nbos node "$MACHINE" >>"$SITE/$MACHINE.log" 2>&1 &"#,
    ),
];

/// The machines h1 to h4 at 10.0.0.1 to 10.0.0.4, on a network that leads nowhere else. They share an empty `/mnt`.
pub(super) struct Site {
    dir: TempDir,
    python: PathBuf,
    _network: Network,
}

/// The blocks of a page that have not been used yet. The scenario fails if it leaves one.
pub(super) struct Page(Vec<Block>);

impl Site {
    /// None outside of the scenario's own namespaces, with which all its processes end.
    pub(super) fn enter() -> Option<Self> {
        if program().starts_with("/mnt") {
            eprintln!("skipped: the pages need /mnt for themselves, and the program is there");
            return None;
        }
        if Isolation::of(&this_test()) == Isolation::Done {
            return None;
        }
        let (dir, network) = (tempfile::tempdir().expect("a directory"), Network::of(&MACHINES));
        let path = |name: &str| dir.path().join(name);
        let done =
            |mut command: Command, line: &str| assert!(command.args(line.split(' ')).status().expect(line).success());
        done(Command::new("mount"), "-t tmpfs none /mnt");
        done(Command::new("ip"), "addr add 10.0.0.100/24 dev cable");
        for name in MACHINES {
            done(
                network.command(name, Path::new("ip")),
                &format!("addr add 10.0.0.{}/24 dev eth0", &name[1..]),
            );
            script(
                &path(&format!("{name}.net")),
                &format!("exec {:?} \"$@\"", network.command(name, Path::new("env"))),
            );
        }
        for (name, text) in STAND_INS {
            script(&path("bin").join(name), text);
        }
        symlink(program(), path("bin/nbos")).expect("a link");
        for name in MACHINES.into_iter().chain(["home", "tmp"]) {
            fs::create_dir(path(name)).expect("a directory");
        }
        let state = StateDir::open(&path("python")).expect("a state directory");
        let python = PythonEnv::prepare(&state, None, &[], &mut |_| {})
            .expect("a Python")
            .interpreter;
        Some(Self {
            dir,
            python,
            _network: network,
        })
    }

    /// Runs lines of shell that must succeed, in the machine's `~/nbos` if it has one. Returns what they print.
    pub(super) async fn run(&self, machine: &str, lines: &str) -> String {
        eprintln!("{machine}$ {lines}");
        let log = File::create(self.path("printed")).expect("a log");
        let home = self.path("home");
        let search = std::env::var("PATH").unwrap_or_default();
        let mut shell = tokio::process::Command::new(self.path("bin/ssh"))
            .args([machine, &format!("[ ! -d nbos ] || cd nbos\n{lines}")])
            .env(
                "PATH",
                format!("{}/.cargo/bin:{}:{search}", home.display(), self.path("bin").display()),
            )
            .envs([
                ("SITE", self.path("")),
                ("HOME", home),
                ("TMPDIR", self.path("tmp")),
                ("XDG_CACHE_HOME", self.path("cache")),
            ])
            // The machines reach no package index.
            .env("NBOS_PYTHON__INTERPRETER", &self.python)
            .env("NBOS_GATEWAY__LAB", "false")
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a log"))
            .stderr(log)
            .spawn()
            .expect("bash starts");
        let ended = eventually(lines, 3 * LONG, async || shell.try_wait().expect("a status")).await;
        assert!(ended.success(), "{lines}");
        self.read("printed")
    }

    /// Lets lines of shell run on, as in a second terminal. They write to the machine's log.
    pub(super) async fn start(&self, machine: &str, lines: &str) {
        self.run(machine, &format!("(\n{lines}\n) >>\"$SITE/$MACHINE.log\" 2>&1 &"))
            .await;
    }

    /// Repeats lines of shell on h1 until they print these words.
    pub(super) async fn until(&self, lines: &str, words: &str) -> String {
        eventually(words, LONG, async || {
            Some(self.run("h1", &format!("(\n{lines}\n) || sleep 0.5")).await).filter(|it| it.contains(words))
        })
        .await
    }

    pub(super) fn client(&self) -> Client {
        let urls = ["http://10.0.0.1:8888", "http://10.0.0.3:8888"];
        Client::new(urls, self.read("h1/nbos/.nbos/secrets/token").trim()).expect("a client")
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for name in ["h1.log", "h2.log", "h3.log", "h4.log", "printed"] {
                let text = self.read(name);
                let lines: Vec<_> = text.lines().collect();
                eprintln!("---- {name}\n{}", lines[lines.len().saturating_sub(20)..].join("\n"));
            }
        }
    }
}

impl Page {
    pub(super) fn open(name: &str) -> Self {
        let text = fs::read_to_string(root().join("docs/admin").join(name)).expect("the page");
        Self(Document::parse(&text).blocks)
    }

    /// The first unused block that has these words.
    #[track_caller]
    pub(super) fn block(&mut self, words: &str) -> String {
        let at = self.0.iter().position(|block| block.code.contains(words));
        self.0.remove(at.expect(words)).code
    }

    /// Each line of the block with these words has been printed. Only the `examples` in it may differ.
    #[track_caller]
    pub(super) fn shows(&mut self, words: &str, examples: &[&str], printed: &str) {
        let block = examples
            .iter()
            .fold(self.block(words), |block, it| block.replace(it, "..."));
        for line in block.lines() {
            assert!(
                printed.lines().any(|it| fits(line, it)),
                "`{line}` is not in:\n{printed}"
            );
        }
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        let left: Vec<_> = self.0.iter().map(|block| &block.code).collect();
        assert!(
            left.is_empty() || std::thread::panicking(),
            "the scenario must use these blocks: {left:#?}"
        );
    }
}

pub(super) fn script(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().expect("a directory")).expect("a directory");
    fs::write(path, format!("#!/usr/bin/env bash\nset -e\n{text}\n")).expect("a script");
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("its mode");
}
