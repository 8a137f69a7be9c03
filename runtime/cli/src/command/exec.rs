//! `nbos exec`. A script is a kernel with one cell, so it has the leases, limits, isolation and packages of any cell.

mod script;
mod transcript;

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::Context;
use nbos_protocol::internal::ErrorCode;
use serde_json::json;

use self::script::{Script, Until, cut};
use super::files::{folder, local_name};
use super::kernel_id;
use super::target::Target;
use crate::client::{Client, Error, StartOptions};
use crate::stop::Stop;

const RUNNER: &str = include_str!("exec/runner.py");

/// Lists show a script in the place of a notebook, under a name that begins so.
const LABEL: &str = "exec: ";

/// 128 + SIGINT.
const INTERRUPTED: u8 = 130;

/// Run a command on the cluster, with GPUs
///
/// Shows the command's output, and ends with its exit code. The command has your files, packages and limits, as a cell
/// does, and no standard input. Ctrl-C interrupts it, and a second Ctrl-C kills it.
#[derive(Debug, clap::Args)]
pub(super) struct Exec {
    /// The program and its arguments, after `--`
    #[arg(required_unless_present = "attach", trailing_var_arg = true)]
    command: Vec<String>,
    /// Number of GPUs. Default: the cluster's default for new kernels
    #[arg(long, value_name = "N")]
    gpus: Option<u32>,
    /// Kernelspec whose Python the command has
    #[arg(short, long, value_name = "NAME", default_value = "python3")]
    kernel: String,
    /// Upload the changes of this local folder, except what Git ignores, and run the command in the copy
    #[arg(long, value_name = "DIR")]
    workdir: Option<PathBuf>,
    /// Folder among your files on the cluster in which the command runs. Default: the name of --workdir, else the
    /// current directory if it is among them, else their top
    #[arg(long, value_name = "DIR")]
    cwd: Option<String>,
    /// Print an id when the command has begun, and leave it running. Its output also goes to nbos-ID.log in its folder
    #[arg(short, long)]
    detach: bool,
    /// Show the output of an earlier command, wait for its exit code, and then remove its kernel. Ctrl-C leaves it
    /// running
    #[arg(long, value_name = "ID", conflicts_with_all = ["command", "gpus", "kernel", "workdir", "cwd", "detach"])]
    attach: Option<String>,
    #[command(flatten)]
    target: Target,
}

impl Exec {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let client = self.target.client()?;
        let kernel = match &self.attach {
            Some(name) => find(&client, name).await?,
            None => self.start(&client).await?,
        };
        let (id, is_own) = (kernel.get(..8).unwrap_or(&kernel), self.attach.is_none());
        let log = if self.detach {
            format!("nbos-{id}.log")
        } else {
            String::new()
        };
        let has_begun = std::cell::Cell::new(false);
        let mut script = Script {
            client: &client,
            kernel: &kernel,
            unsent: is_own.then(|| cell(&self.command, &log)),
            until: if self.detach { Until::Begun } else { Until::Ended },
            has_begun: &has_begun,
            transcript: Default::default(),
        };
        let stop = if is_own {
            Stop::on_signals()?.1
        } else {
            Stop::manual().1
        };
        let interrupts = async {
            stop.wait().await;
            // An interrupt could come before the cell, which would then run.
            if !has_begun.get() {
                return;
            }
            if let Err(error) = client.interrupt(&kernel).await {
                eprintln!("the command is not interrupted: {error}");
            }
            stop.hurried().await;
        };
        let ended = tokio::select! {
            ended = script.follow() => ended,
            () = interrupts => Ok(Some(INTERRUPTED)),
        };
        let ended = match ended {
            Ok(Some(0)) if is_own && script.transcript.has_gap => Err(cut("it ended well, but output is missing")),
            Ok(Some(code)) => Ok(code),
            Ok(None) => {
                eprintln!("the command runs; its output is in {log}, and `nbos exec --attach {id}` shows it");
                return crate::show::print(&format!("{id}\n"));
            }
            Err(error) if error.is::<Error>() => {
                return Err(error.context(format!("the command may still run; try `nbos exec --attach {id}`")));
            }
            Err(_) if stop.has_fired() => Ok(INTERRUPTED),
            // A reader that fails, as into a closed pipe, must not end the command.
            Err(error)
                if !is_own
                    && script
                        .transcript
                        .reply
                        .as_ref()
                        .is_none_or(|it| it["ename"] != "ExecutorLost") =>
            {
                return Err(error);
            }
            Err(error) => Err(error),
        };
        if let Err(error) = client.delete_kernel(&kernel).await
            && error.status() != Some(404)
        {
            eprintln!("the kernel {id} is left: {error}");
        }
        ended.map(ExitCode::from)
    }

    async fn start(&self, client: &Client) -> anyhow::Result<String> {
        // Later arguments may be secrets, and admins see the name.
        let words = self.command.iter().take(2).take_while(|word| !word.contains('='));
        let name = Vec::from_iter(words.filter_map(|word| word.rsplit('/').next())).join(" ");
        let name: String = LABEL.chars().chain(name.chars()).take(80).collect();
        let options = StartOptions {
            gpus: self.gpus,
            path: self.directory(client).await?,
            env: [("JPY_SESSION_NAME".to_owned(), name)].into(),
        };
        Ok(client
            .start_kernel_of(&self.kernel, &options)
            .await
            .context("cannot start a kernel")?
            .id)
    }

    async fn directory(&self, client: &Client) -> anyhow::Result<Option<String>> {
        let remote = match (&self.cwd, &self.workdir) {
            (Some(cwd), _) => cwd.trim_matches('/').to_owned(),
            (None, Some(local)) => local_name(local)?,
            (None, None) => return Ok(std::env::current_dir()?.to_str().map(str::to_owned)),
        };
        match &self.workdir {
            Some(local) => folder::put(client, local, &remote, &ignored_by_git(local)).await?,
            // A kernel whose directory is missing would start in another one.
            None => drop(client.files(&remote).await?),
        }
        Ok(Some(remote))
    }
}

async fn find(client: &Client, name: &str) -> anyhow::Result<String> {
    let id = kernel_id::resolve(client, name).await?;
    let kernel = client.admin(&format!("kernels/{id}")).await?;
    match kernel["notebook"]["path"]
        .as_str()
        .is_some_and(|it| it.starts_with(LABEL))
    {
        true => Ok(id),
        false => Err(ErrorCode::NoSingleKernel
            .refusal(format!("`nbos exec` has not started kernel {id}"))
            .into()),
    }
}

/// Python reads these JSON texts as they are. The runner has a namespace of its own, so the session has nothing to copy.
fn cell(command: &[String], log: &str) -> String {
    let source = format!("{RUNNER}\nrun(kernel, {}, {})", json!(command), json!(log));
    // IPython splits a cell at some letters that Python takes as text.
    let escape = |letter: char| match letter.is_ascii() {
        true => letter.to_string(),
        false => format!("\\U{:08x}", u32::from(letter)),
    };
    let source: String = json!(source).to_string().chars().map(escape).collect();
    format!("exec({source}, {{'kernel': get_ipython().kernel}})")
}

/// Empty outside a repository, and without Git.
fn ignored_by_git(dir: &Path) -> BTreeSet<PathBuf> {
    let mut git = Command::new("git");
    git.args([
        "ls-files",
        "-z",
        "--others",
        "--ignored",
        "--exclude-standard",
        "--directory",
    ]);
    let listed = git.current_dir(dir).output().map(|it| it.stdout).unwrap_or_default();
    listed
        .split(|byte| *byte == 0)
        .map(|name| dir.join(OsStr::from_bytes(name)))
        .collect()
}
