//! The examples of the manual, run as a reader would run them.
//!
//! A block is run if the line above it is `<!-- tested -->`. The marked blocks of a page run in order, in an empty directory:
//!
//! - `sh` runs in bash. A line that begins with `nbos up` keeps running, as in a second terminal.
//! - `python` is a cell of one kernel of that cluster.
//! - `text` is the output of the block before it. Each line must occur there, and `...` stands for anything.
//! - `toml` becomes `cluster.toml`. With `<!-- tested: file NAME -->`, any block becomes the file NAME.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use nbos::client::{Execute, Framing, KernelSession, StartOptions};
use nbos::config::{FoundPorts, Ports, Source, load_here};
use nbos::connection::Connection;
use nbos::state_dir::StateDir;
use nbos_integration::{Cluster, LONG, MARK, Shape, eventually, program, within};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::{Child, Command};

use crate::reference::markdown::{Block, documents};

/// The first start on a machine makes the Python environment.
const READY_WITHIN: Duration = Duration::from_secs(600);

/// The page that must have examples.
const FIRST_PAGE: &str = "docs/guide/first-notebook.md";

#[tokio::test]
async fn the_marked_examples_work() {
    let mut tested = Vec::new();
    for (path, page) in documents() {
        let is_marked = |block: &&Block| block.mark.as_ref().is_some_and(|it| it.starts_with("tested"));
        let blocks: Vec<_> = page.blocks.iter().filter(is_marked).collect();
        if blocks.is_empty() {
            continue;
        }
        let mut reader = Reader::new();
        for block in blocks {
            eprintln!("{path}:{}", block.line);
            reader.follow(block).await;
        }
        reader.stop().await;
        tested.push(path);
    }
    assert!(
        tested.iter().any(|it| it == FIRST_PAGE),
        "{FIRST_PAGE} has no marked block"
    );
}

/// A person who follows one page.
struct Reader {
    /// Never started: it gives a directory, and ends whatever a failed page leaves running.
    place: Cluster,
    up: Option<Child>,
    kernel: Option<KernelSession>,
    /// The output of the last block.
    printed: String,
}

impl Reader {
    fn new() -> Self {
        let place = Cluster::prepared(&Shape::default());
        fs::create_dir(place.path("work")).expect("a directory");
        fs::write(place.path("shell"), "cd work\n").expect("a file");
        fs::write(place.path("cwd"), place.path("work").display().to_string()).expect("a file");
        Self {
            place,
            up: None,
            kernel: None,
            printed: String::new(),
        }
    }

    async fn follow(&mut self, block: &Block) {
        let file = block.mark.as_ref().and_then(|it| it.strip_prefix("tested: file "));
        match (file, block.language.as_str()) {
            (Some(name), _) => fs::write(self.cwd().join(name), &block.code).expect("a file"),
            (None, "toml") => {
                let file = self.cwd().join("cluster.toml");
                fs::write(&file, &block.code).expect("a file");
                let (source, mut found) = (Source::File(file), FoundPorts::default());
                load_here(&source, &Default::default(), Ports::AsWritten, &mut found).expect("a valid configuration");
            }
            (None, "python") => self.run_cell(&block.code).await,
            (None, "text") => {
                for line in block.code.lines() {
                    let is_there = self.printed.lines().any(|printed| fits(line.trim(), printed));
                    assert!(
                        is_there || line.trim().is_empty(),
                        "`{line}` is not in:\n{}",
                        self.printed
                    );
                }
            }
            (None, language) => {
                let commands = block.commands();
                assert!(!commands.is_empty(), "a block of `{language}` cannot be tested");
                self.printed.clear();
                for part in commands.chunk_by(|a, b| !is_up(a) && !is_up(b)) {
                    match part {
                        [line] if is_up(line) => self.start(line).await,
                        lines => self.run(&lines.join("\n")).await,
                    }
                }
            }
        }
    }

    /// A shell with the directory and the variables that earlier blocks left.
    fn shell(&self, script: &str, log: &str) -> Child {
        let built = program().parent().expect("a directory").display().to_string();
        let log = File::create(self.place.path(log)).expect("a log");
        Command::new("bash")
            .args(["-e", "-o", "pipefail", "-c", &format!(". ./shell\n{script}")])
            .env("PATH", format!("{built}:{}", std::env::var("PATH").unwrap_or_default()))
            .env(MARK, self.place.mark())
            .env("NBOS_GATEWAY__LAB", "false")
            .env("TMPDIR", self.place.path("tmp"))
            .current_dir(self.place.path(""))
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a log"))
            .stderr(log)
            .spawn()
            .expect("bash starts")
    }

    async fn run(&mut self, script: &str) {
        let (shell, cwd) = (self.place.path("shell"), self.place.path("cwd"));
        let keep = format!("{{ export -p; printf 'cd %q\\n' \"$PWD\"; }} >{shell:?}; printf %s \"$PWD\" >{cwd:?}");
        let mut bash = self.shell(&format!("{script}\n{keep}"), "block.log");
        let ended = within(script, READY_WITHIN, bash.wait()).await.expect("bash ends");
        self.printed += &self.read("block.log");
        assert!(ended.success(), "{script}\n{}", self.printed);
    }

    async fn start(&mut self, line: &str) {
        self.stop().await;
        let mut up = self.shell(&format!("exec {line}"), "up.log");
        let log = eventually(line, READY_WITHIN, async || {
            assert!(matches!(up.try_wait(), Ok(None)), "`{line}` has ended");
            Some(self.read("up.log")).filter(|log| log.lines().any(|it| it.starts_with("ready ")))
        })
        .await;
        self.printed += &log;
        self.up = Some(up);
    }

    async fn stop(&mut self) {
        if let Some(mut up) = self.up.take() {
            let pid = Pid::from_raw(up.id().expect("`nbos up` runs").cast_signed());
            kill(pid, Signal::SIGTERM).expect("a signal");
            within("`nbos up` ends", LONG, up.wait()).await.expect("an exit code");
        }
    }

    async fn run_cell(&mut self, code: &str) {
        if self.kernel.is_none() {
            if self.up.is_none() {
                self.start("nbos up").await;
            }
            let state = StateDir::open(&self.cwd().join(StateDir::DEFAULT)).expect("a state directory");
            let connection = Connection::read(&state).expect("connection.json").expect("a cluster");
            let client = connection.client(&state).expect("a client");
            let kernel = client.start_kernel(&StartOptions::default()).await.expect("a kernel");
            self.kernel = Some(KernelSession::new(client, &kernel.id, Framing::V1));
        }
        let (kernel, cell) = (self.kernel.as_mut().expect("a kernel"), Execute::new(code));
        let outcome = within(code, LONG, kernel.execute(&cell)).await.expect("a reply");
        assert!(outcome.is_ok(), "{code}\n{:?}", outcome.error());
        self.printed = format!(
            "{}\n{}\n{}",
            outcome.stdout(),
            outcome.stderr(),
            outcome.result().unwrap_or_default()
        );
    }

    fn cwd(&self) -> PathBuf {
        self.read("cwd").into()
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.place.path(name)).unwrap_or_default()
    }
}

fn is_up(line: &str) -> bool {
    line.split_whitespace().take(2).eq(["nbos", "up"])
}

/// Whether the parts of `pattern` between its `...` occur in the line, in their order.
pub(crate) fn fits(pattern: &str, line: &str) -> bool {
    let mut parts = pattern.split("...");
    parts
        .try_fold(line, |rest, part| Some(rest.split_once(part)?.1))
        .is_some()
}
