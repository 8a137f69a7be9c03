//! Starts a process in the Python that its project describes. Builds run the project's code, so the builder runs as a kernel of that user
//! does (`nbos_kernel/internal/packages/builder.py`).

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::BoxFuture;
use nbos_protocol::internal::ErrorCode;
use serde::Deserialize;
use serde_json::json;

use crate::boot::{Booted, boot};
use crate::driver::Driver;
use crate::event::ProcessEvent;
use crate::launch::{KernelEnv, Launcher};
use crate::process::Process;
use crate::process_dir::ProcessDir;

const BUILDER: &str = "nbos_kernel/internal/packages/builder.py";
const OUTCOME: &str = "outcome";

/// The time for torch with its CUDA libraries on a slow line, and for the wait for another host's lock.
const BUILD_WITHIN: Duration = Duration::from_secs(2 * 3_600);

/// The builder's output goes to the waiting cell in pieces of this size, one at each report.
const REPORT_BYTES: usize = 16 << 10;
const REPORT_EVERY: Duration = Duration::from_millis(500);

/// Linux gives a program no more variables than this.
const MAX_OUTCOME: u64 = 2 << 20;

/// The replica's part in a build.
pub struct Project {
    /// The folder with the project's files.
    pub root: PathBuf,
    /// The future returns when this host has those files.
    pub fetched: BoxFuture<'static, Task>,
    /// The future gives the lock to the other hosts.
    pub shared: BoxFuture<'static, ()>,
    /// A session without variables can wait for a broken file's repair in the cluster's Python, where its cells fail with the cause.
    pub is_empty: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// The builder renews the lock if the project's files ask for that.
    Resolve,
    /// The builder takes the lock as it is.
    Follow,
}

/// The user's code can write this. The node opens none of its paths, and only starts the interpreter as that user.
#[derive(Deserialize)]
struct Outcome {
    /// After an error, the last one that was built.
    python: Option<Python>,
    error: Option<String>,
}

#[derive(Deserialize)]
struct Python {
    interpreter: PathBuf,
    shim: PathBuf,
    variables: BTreeMap<String, String>,
}

impl Project {
    pub(crate) async fn boot(
        self,
        mut launcher: Launcher,
        mut given: KernelEnv,
        driver: &Driver,
    ) -> Result<Booted, String> {
        let python = &launcher.python;
        let dir = ProcessDir::create(&python.socket_dir, launcher.enclosure.as_ref()).map_err(not_built)?;
        let store = given
            .env
            .get("NBOS_ENVIRONMENT")
            .ok_or_else(|| not_built("this host has no place for it"))?;
        let command = [
            &python.interpreter,
            Path::new("-I"),
            &python.shim_path.join(BUILDER),
            Path::new(store),
        ]
        .map(|word| word.to_string_lossy().into_owned());
        let built = async {
            let task = self.fetched.await;
            let mut program = launcher.program("", &[], &given.env, None);
            program.argv = command.iter().map(OsString::from).collect();
            program.argv.extend([self.root.into(), dir.path(OUTCOME).into()]);
            program.argv.extend((task == Task::Resolve).then(|| "--resolve".into()));
            let mut process = Process::start(program, &dir, launcher.enclosure.as_ref()).await?;
            launcher.guard.watch_process(&process).await;
            let status = process.wait().await;
            launcher.guard.end(process).await;
            let outcome = Outcome::read(&dir).ok_or_else(|| not_built(dir.above_log(status)))?;
            if task == Task::Resolve && outcome.error.is_none() {
                self.shared.await;
            }
            Ok::<_, String>(outcome)
        };
        let built = tokio::time::timeout(BUILD_WITHIN, reporting(built, &dir, driver));
        let outcome = driver
            .unless_killed(built)
            .await?
            .map_err(|_| not_built("it took more than two hours"))??;
        let told = json!({"command": command, "interpreter": outcome.python.as_ref().map(|it| &it.interpreter)});
        match outcome.python {
            Some(python) => {
                (launcher.python.interpreter, launcher.python.shim_path) = (python.interpreter, python.shim);
                given.env.extend(python.variables);
            }
            None if self.is_empty => {}
            None => return Err(outcome.error.unwrap_or_default()),
        }
        given.env.insert("NBOS_BUILDER".to_owned(), told.to_string());
        launcher.zygote = None;
        boot(&launcher, &given, &driver.killed).await
    }
}

impl Outcome {
    /// A link or a pipe in the file's place gives nothing.
    fn read(dir: &ProcessDir) -> Option<Self> {
        let (path, mut text) = (dir.existing(OUTCOME).ok()?, Vec::new());
        let file = File::options()
            .read(true)
            .custom_flags(nix::libc::O_NONBLOCK)
            .open(&path)
            .ok()?;
        file.take(MAX_OUTCOME).read_to_end(&mut text).ok()?;
        serde_json::from_slice(&text).ok()
    }
}

/// Tells the replica that the work goes on, and what it prints.
async fn reporting<T>(work: impl Future<Output = T>, dir: &ProcessDir, driver: &Driver) -> T {
    let (mut work, mut at, mut piece) = (std::pin::pin!(work), 0, vec![0; REPORT_BYTES]);
    loop {
        let done = tokio::time::timeout(REPORT_EVERY, &mut work).await;
        let count = dir.log().and_then(|log| log.read_at(&mut piece, at)).unwrap_or(0);
        at += count as u64;
        let text = String::from_utf8_lossy(&piece[..count]).into_owned();
        driver.outlet.tell(ProcessEvent::Building { text });
        if let Ok(outcome) = done {
            return outcome;
        }
    }
}

fn not_built(why: impl std::fmt::Display) -> String {
    format!(
        "{}: the project's environment cannot be built: {why}",
        ErrorCode::ProjectNotBuilt
    )
}
