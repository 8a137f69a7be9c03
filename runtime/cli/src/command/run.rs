//! `nbos run`.

mod cells;
mod connection;
mod parameters;
mod variables;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context;
use nbos_protocol::internal::ErrorCode;

use self::cells::{Cells, Ended, Rules};
use self::parameters::ParameterOptions;
use self::variables::{Place, VariableOptions, Variables};
use super::fork::tell_left_behind;
use super::kernel_id;
use super::start::{ClusterRequest, log_to_stderr, token};
use super::target::Target;
use crate::client::{CellError, Client, ForkOptions, StartOptions};
use crate::config::{Ports, Source};
use crate::connection::Connection;
use crate::notebook::{Echo, Error, MayFail, Notebook, Parameters, Status, Template};
use crate::show::Shown;
use crate::state_dir::{self, StateDir};
use crate::up::Cluster;

/// What `timeout`, shells and make expect of a program that Ctrl-C ended: 128 + SIGINT.
const INTERRUPTED: u8 = 130;

/// The kernelspec that every cluster has.
const COMMON: &str = "python3";

/// The name under which Jupyter's own servers tell a kernel its notebook.
const SESSION_NAME: &str = "JPY_SESSION_NAME";

/// Run a notebook, starting a cluster if none is running
///
/// Runs every code cell in order, in the notebook's directory, and writes the notebook with its outputs. Cells tagged
/// `skip-execution` are left out. Ctrl-C interrupts the running cell.
///
/// The run stops at the first cell that fails, unless that cell is tagged `raises-exception`. The exit code is then 1,
/// and the traceback is on standard error. `sys.exit(0)` ends the run with exit code 0.
///
/// Parameters are set in a new cell after the one tagged `parameters`, as papermill does it. Packages that the first
/// cell names in a `# /// script` block (PEP 723) are installed.
#[derive(Debug, clap::Args)]
pub(super) struct Run {
    /// The notebook to run, which is not changed. `-` reads it from standard input
    notebook: PathBuf,
    /// The same as --output
    #[arg(value_name = "OUT", conflicts_with_all = ["output", "inplace"])]
    second: Option<PathBuf>,
    /// File for the executed notebook, or `-` for standard output. `{n}` in it stands for the parameter n. Default:
    /// NAME.out.ipynb beside NAME.ipynb
    #[arg(short, long, value_name = "OUT")]
    output: Option<PathBuf>,
    /// Replace the notebook by the executed one
    #[arg(long, conflicts_with = "output")]
    inplace: bool,
    /// Take the names of the notebooks as they are, and put no parameters into them
    #[arg(long)]
    literal_names: bool,
    /// Do not add the two cells that lead to the error of a failed run
    #[arg(long)]
    no_error_cells: bool,
    #[command(flatten)]
    given: ParameterOptions,
    /// List the notebook's parameters with their defaults, and run nothing
    #[arg(long)]
    help_notebook: bool,
    #[command(flatten)]
    variables: VariableOptions,
    /// Interrupt a cell that runs for longer, and stop with exit code 1. Default: no limit
    #[arg(long, aliases = ["timeout", "execution_timeout"], value_name = "SECONDS", value_parser = seconds, allow_negative_numbers = true)]
    execution_timeout: Option<Duration>,
    /// Stop with exit code 1 if the kernel takes longer to start. Default: no limit
    #[arg(long, aliases = ["start_timeout", "startup-timeout", "startup_timeout"], value_name = "SECONDS", value_parser = seconds, allow_negative_numbers = true)]
    start_timeout: Option<Duration>,
    /// Working directory of the cells. Default: the notebook's directory
    #[arg(long, value_name = "DIR")]
    cwd: Option<PathBuf>,
    /// Set the parameters and write the notebook without running it
    #[arg(long, overrides_with = "prepare_execute")]
    prepare_only: bool,
    #[arg(long, hide = true, overrides_with = "prepare_only")]
    prepare_execute: bool,
    /// Hide the code in the executed notebook
    #[arg(long, overrides_with = "no_report_mode")]
    report_mode: bool,
    #[arg(long, hide = true, overrides_with = "report_mode")]
    no_report_mode: bool,
    /// Do not show progress
    #[arg(long, overrides_with = "progress_bar")]
    no_progress_bar: bool,
    #[arg(long, hide = true, overrides_with = "no_progress_bar")]
    progress_bar: bool,
    /// Show the cells' output on standard error while they run
    #[arg(long, overrides_with = "no_log_output")]
    log_output: bool,
    #[arg(long, hide = true, overrides_with = "log_output")]
    no_log_output: bool,
    /// Copy the cells' standard output to this file
    #[arg(long, value_name = "FILE")]
    stdout_file: Option<PathBuf>,
    /// Copy the cells' standard error to this file
    #[arg(long, value_name = "FILE")]
    stderr_file: Option<PathBuf>,
    /// Seconds between saves of the notebook during the run; 0 saves it only at the end
    #[arg(long, value_name = "SECONDS", value_parser = seconds, default_value = "10")]
    autosave_cell_every: Duration,
    #[arg(long, hide = true, overrides_with = "no_request_save_on_cell_execute")]
    request_save_on_cell_execute: bool,
    #[arg(long, hide = true, overrides_with = "request_save_on_cell_execute")]
    no_request_save_on_cell_execute: bool,
    #[arg(long, hide = true, value_parser = ["NOTSET", "DEBUG", "INFO", "WARNING", "ERROR", "CRITICAL"])]
    log_level: Option<String>,
    /// Continue after cells that fail
    #[arg(long)]
    allow_errors: bool,
    /// Kernelspec to use. Default: the notebook's own if the cluster has it, else python3
    #[arg(short, long, aliases = ["kernel-name", "kernel_name"], value_name = "NAME")]
    kernel: Option<String>,
    /// Number of GPUs for each cell that may use one. Default: the number that is saved with the notebook, else the
    /// cluster's default for new kernels
    #[arg(long, value_name = "N")]
    gpus: Option<u32>,
    /// Run in a fork of this kernel, which has its variables, its kernelspec and its directory
    #[arg(long, value_name = "KERNEL", conflicts_with_all = ["kernel", "config", "python"])]
    from: Option<String>,
    /// With --from: the point or mark to begin with. Default: the present state
    #[arg(long, value_name = "POINT", requires = "from")]
    at: Option<String>,
    /// Configuration of the cluster that is started if none is running
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Interpreter of the cluster that is started if none is running
    #[arg(long, value_name = "PATH")]
    python: Option<PathBuf>,
    #[command(flatten)]
    target: Target,
}

/// A run that is ready for its kernel.
struct Job {
    notebook: Notebook,
    output: PathBuf,
    directory: Option<PathBuf>,
    echo: Echo,
    variables: Variables,
}

impl Run {
    pub(super) async fn run(mut self) -> anyhow::Result<ExitCode> {
        log_to_stderr(match self.log_level.as_deref() {
            Some("ERROR" | "CRITICAL") => "error",
            _ => "warn",
        });
        let parameters = self.given.parameters()?;
        let named = self.fill_names(&Template::new(&parameters))?;
        let output = stream_or_file(&named, "/dev/stdout").to_owned();
        let mut notebook = match Notebook::read(stream_or_file(&self.notebook, "/dev/stdin")) {
            read if self.notebook.extension().is_some_and(|it| it == "py") => {
                read.context("`nbos run` takes notebooks, and `nbos exec -- python FILE` runs a script")?
            }
            read => read?,
        };
        if self.help_notebook {
            return Ok(self.list_parameters(&notebook));
        }
        self.prepare(&mut notebook, parameters, &named)?;
        Notebook::check_output(&output)?;
        if self.prepare_only && !self.prepare_execute {
            notebook.write(&output)?;
            return Ok(ExitCode::SUCCESS);
        }
        let job = Job {
            notebook,
            output,
            directory: self.directory()?,
            variables: self.variables.variables()?,
            echo: self.echo()?,
        };
        let Some(cluster) = self.cluster()? else {
            let place = if self.target.url.is_empty() {
                Place::ThisMachine
            } else {
                Place::Elsewhere
            };
            return self.execute(&self.target.client()?, place, job).await;
        };
        let outcome = match self.is_ready(&cluster).await {
            Ok(true) => self.execute(&cluster.client(), Place::Own, job).await,
            Ok(false) => Ok(ExitCode::from(INTERRUPTED)),
            Err(error) => Err(error),
        };
        cluster.stop().await;
        outcome
    }

    /// Puts the parameters into the notebook's name, and returns the name of the result.
    fn fill_names(&mut self, template: &Template<'_>) -> Result<PathBuf, Error> {
        let fill = |name: &Path| {
            if self.literal_names {
                return Ok(name.to_owned());
            }
            let mut unknown = Vec::new();
            let filled = template.fill(name, &mut unknown);
            for field in unknown {
                eprintln!("no parameter is given for `{{{field}}}`, so it stays in the name");
            }
            filled
        };
        // The name of a file that exists may have braces of its own.
        if !self.notebook.exists() {
            self.notebook = fill(&self.notebook)?;
        }
        match self.output.as_ref().or(self.second.as_ref()) {
            Some(output) => fill(output),
            None if self.inplace || self.notebook.as_os_str() == "-" => Ok(self.notebook.clone()),
            None => Ok(beside(&self.notebook)),
        }
    }

    fn list_parameters(&self, notebook: &Notebook) -> ExitCode {
        let Some(declared) = notebook.declared() else {
            eprintln!("{} has no cell tagged `parameters`", self.notebook.display());
            return ExitCode::FAILURE;
        };
        println!("Parameters inferred for notebook '{}':", self.notebook.display());
        for parameter in declared {
            println!("{parameter}");
        }
        ExitCode::SUCCESS
    }

    /// Where the kernel works: where its author expects the files beside it. `None` for a notebook that lies nowhere.
    fn directory(&self) -> Result<Option<PathBuf>, Error> {
        let refuse = |why: &str| Error::Place {
            option: "--cwd",
            path: self.cwd.clone().unwrap_or_default(),
            why: why.to_owned(),
        };
        let Some(cwd) = &self.cwd else {
            let notebook = std::path::absolute(&self.notebook).map_err(|error| refuse(&error.to_string()))?;
            return Ok(notebook.parent().map(Path::to_owned));
        };
        // Hosts of a cluster elsewhere have directories of their own.
        if self.target.url.is_empty() && !cwd.is_dir() {
            return Err(refuse("there is no such directory"));
        }
        std::path::absolute(cwd)
            .map(Some)
            .map_err(|error| refuse(&error.to_string()))
    }

    /// Where the outputs go beside the notebook.
    fn echo(&self) -> Result<Echo, Error> {
        let create = |option, path: &Option<PathBuf>| match path {
            None => Ok(None),
            Some(path) => File::create(path).map(Some).map_err(|error| Error::Place {
                option,
                path: path.clone(),
                why: error.to_string(),
            }),
        };
        Ok(Echo {
            to_stderr: self.log_output && !self.no_log_output,
            stdout: create("--stdout-file", &self.stdout_file)?,
            stderr: create("--stderr-file", &self.stderr_file)?,
        })
    }

    /// Gives the notebook its parameters.
    fn prepare(&self, notebook: &mut Notebook, mut parameters: Parameters, output: &Path) -> Result<(), Error> {
        self.given.add_paths(&mut parameters, &self.notebook, output);
        if !parameters.is_empty() {
            let language = self.given.language(self.kernel.as_deref(), notebook)?;
            let unknown = notebook.inject_in(language, &parameters)?;
            if !unknown.is_empty() {
                eprintln!("no cell tagged `parameters` sets {}", unknown.join(", "));
            }
        }
        if self.report_mode && !self.no_report_mode {
            notebook.hide_code();
        }
        notebook.note_inputs(&parameters, &self.notebook.to_string_lossy(), &output.to_string_lossy());
        Ok(())
    }

    /// The cluster of this command alone; `None` when there is one to use.
    fn cluster(&self) -> anyhow::Result<Option<Cluster>> {
        let is_found = self
            .target
            .running()
            .is_some_and(|state| Connection::find(&state).is_ok_and(|it| it.is_some()));
        if !self.target.url.is_empty() || self.from.is_some() || is_found {
            return Ok(None);
        }
        let state = StateDir::open(&self.target.state_dir)?;
        let lock = match state.lock_up() {
            Ok(lock) => lock,
            Err(state_dir::Error::InUse { .. }) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let token = token(self.target.token.as_ref());
        let wanted = ClusterRequest {
            source: Source::find(self.config.as_deref()),
            // Only this command has to find it, and it must not stand in another cluster's way.
            ports: Ports::Free,
            token: token.as_deref(),
            python: self.python.as_deref(),
        };
        eprintln!("no cluster is running, starting one");
        let (plan, _) = wanted.prepare(state, lock)?;
        Ok(Some(plan.start()?))
    }

    /// Whether the cluster of this command alone is ready; false when the user has ended it.
    async fn is_ready(&self, cluster: &Cluster) -> anyhow::Result<bool> {
        let (_handle, stop) = crate::stop::Stop::on_signals()?;
        tokio::select! {
            ready = cluster.ready() => ready.map(|()| true).map_err(Into::into),
            () = stop.wait() => Ok(false),
        }
    }

    async fn execute(&self, client: &Client, place: Place, job: Job) -> anyhow::Result<ExitCode> {
        let (began, mut notebook, output) = (Instant::now(), job.notebook, job.output);
        notebook.begin_run();
        let options = self.options(&notebook, job.directory)?;
        let (kernel, kernelspec) = match &self.from {
            Some(source) => self.fork(client, source, options).await?,
            None => {
                let kernelspec = self.kernelspec(client, &notebook).await?;
                let started = client.start_kernel_of(&kernelspec, &options).await;
                started.map(|it| (it.id, it.name)).context("cannot start a kernel")?
            }
        };
        notebook.clear();
        notebook.name_kernel(&kernelspec);
        let ended = async {
            let cells = Cells {
                client,
                kernel: &kernel,
                notebook: &mut notebook,
                output: &output,
                rules: self.rules(),
                variables: job.variables.cell(place, client, &kernelspec).await?,
                saved: began,
            };
            cells.run(job.echo).await
        }
        .await;
        // The kernel goes whatever happened; a cluster that does not answer any more must not hold up the result.
        if let Err(error) = client.delete_kernel(&kernel).await {
            tracing::warn!(kernel, %error, "cannot delete the kernel");
        }
        notebook.end_run(match ended {
            Ok(Ended::Finished { .. }) => Status::Completed,
            _ => Status::Failed,
        });
        if matches!(ended, Ok(Ended::Failed { .. })) && !self.no_error_cells {
            notebook.mark_error();
        }
        notebook.write(&output)?;
        Ok(self.tell(&ended?, notebook.code_cells().len(), &output, began.elapsed()))
    }

    fn rules(&self) -> Rules {
        Rules {
            errors: if self.allow_errors { MayFail::Yes } else { MayFail::No },
            time: self.execution_timeout,
            start: self.start_timeout,
            save_every: match self.no_request_save_on_cell_execute && !self.request_save_on_cell_execute {
                true => Duration::MAX,
                false => self.autosave_cell_every,
            },
            shown: match (self.no_progress_bar && !self.progress_bar, self.log_output) {
                (true, _) => Shown::Nothing,
                (false, true) => Shown::Lines,
                (false, false) => Shown::Usual,
            },
        }
    }

    /// Gives the id and the kernelspec of the fork.
    async fn fork(&self, client: &Client, source: &str, start: StartOptions) -> anyhow::Result<(String, String)> {
        let mut options = ForkOptions::default();
        (options.at, options.gpus) = (self.at.clone(), start.gpus);
        // The source's packages and files belong to its directory.
        options.path = start.path.filter(|_| self.cwd.is_some());
        options.notebook = start.env.get(SESSION_NAME).cloned();
        let source = kernel_id::resolve(client, source).await?;
        let fork = client.fork(&source, &options).await.context("cannot make a fork")?;
        tell_left_behind(&fork);
        Ok((fork.id, fork.name))
    }

    fn options(&self, notebook: &Notebook, directory: Option<PathBuf>) -> std::io::Result<StartOptions> {
        let file = std::path::absolute(&self.notebook)?;
        Ok(StartOptions {
            gpus: self.gpus.or_else(|| notebook.gpus()),
            path: directory.as_deref().and_then(Path::to_str).map(str::to_owned),
            env: [(SESSION_NAME.to_owned(), file.display().to_string())].into(),
        })
    }

    async fn kernelspec(&self, client: &Client, notebook: &Notebook) -> anyhow::Result<String> {
        if let Some(asked) = &self.kernel {
            return Ok(asked.clone());
        }
        let Some(own) = notebook.kernelspec().filter(|own| *own != COMMON) else {
            return Ok(COMMON.to_owned());
        };
        let offered = client.kernelspecs().await.context("cannot list the kernelspecs")?;
        if offered.iter().any(|name| name == own) {
            return Ok(own.to_owned());
        }
        eprintln!("the cluster has no kernelspec `{own}`, running in {COMMON}");
        Ok(COMMON.to_owned())
    }

    /// Says how it ended; the exit code says it to programs.
    fn tell(&self, ended: &Ended, cells: usize, output: &Path, took: Duration) -> ExitCode {
        let output = output.display();
        match ended {
            Ended::Finished { failed } => {
                if *failed > 0 {
                    eprintln!("{failed} of {cells} cells failed");
                }
                eprintln!("wrote {output} ({cells} cells, {:.1} s)", took.as_secs_f64());
                ExitCode::SUCCESS
            }
            Ended::Failed { number, error } => {
                show_traceback(error);
                eprintln!("cell {number} of {cells} failed: {}: {}", error.ename, error.evalue);
                eprintln!("wrote {output} up to that cell");
                ExitCode::FAILURE
            }
            Ended::Exited { number } => {
                eprintln!("cell {number} of {cells} called sys.exit(0); wrote {output} up to that cell");
                ExitCode::SUCCESS
            }
            Ended::KernelGone { number } => {
                let code = ErrorCode::KernelExited;
                eprintln!(
                    "error {code}: cell {number} of {cells} ended its kernel; to end a run early, use sys.exit(0)"
                );
                eprintln!("wrote {output} up to that cell");
                ExitCode::FAILURE
            }
            Ended::TimedOut { number, source, error } => {
                error.iter().for_each(show_traceback);
                let limit = self.execution_timeout.unwrap_or_default().as_secs_f64();
                let code = ErrorCode::CellTooLong;
                eprintln!(
                    "error {code}: cell {number} of {cells} ran longer than {limit} s and was interrupted: {source}"
                );
                eprintln!("wrote {output} up to that cell");
                ExitCode::FAILURE
            }
            Ended::Interrupted => {
                eprintln!("interrupted; wrote {output} with the results so far");
                ExitCode::from(INTERRUPTED)
            }
        }
    }
}

/// `-` stands for a standard stream.
fn stream_or_file<'a>(name: &'a Path, stream: &'static str) -> &'a Path {
    if name.as_os_str() == "-" {
        Path::new(stream)
    } else {
        name
    }
}

fn show_traceback(error: &CellError) {
    for line in &error.traceback {
        eprintln!("{line}");
    }
}

/// As nbclient reads it: 0 and less stand for no limit.
fn seconds(text: &str) -> Result<Duration, String> {
    let seconds: f64 = text.parse().map_err(|_| "not a number of seconds".to_owned())?;
    if seconds <= 0.0 {
        return Ok(Duration::MAX);
    }
    Duration::try_from_secs_f64(seconds).map_err(|error| error.to_string())
}

/// `NB.out.ipynb` for `NB.ipynb`: the source stays as its author left it.
fn beside(notebook: &Path) -> PathBuf {
    notebook.with_extension("out.ipynb")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_beside_the_notebook() {
        assert_eq!(beside(Path::new("a/b.ipynb")), Path::new("a/b.out.ipynb"));
        assert_eq!(beside(Path::new("b")), Path::new("b.out.ipynb"));
    }
}
