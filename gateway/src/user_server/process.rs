//! The life of one user's server, from its start to its end.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nbos_control::internal::Standing;
use nbos_protocol::internal::{ErrorCode, Specification};
use nbos_python::internal::Right;
use nbos_python::{Enclosure, Owner, Process, ProcessDir, Program};
use nbos_web::ControlView;
use serde_json::json;
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{Server, UserServerOptions};

const LAUNCHER: &str = include_str!("launcher.py");
const LANDLOCK: &str = include_str!("landlock.py");
pub(super) const SOCKET: &str = "server";
const PULL: &str = include_str!("pull.py");

/// A server's imports take seconds, and much longer from a cold file server.
const START_WITHIN: Duration = Duration::from_secs(180);
const CONNECT_PAUSE: Duration = Duration::from_millis(50);

/// Extensions ask every few seconds. After a failed start they get its reason for so long, and cause no new start.
const FAILURE_KEPT: Duration = Duration::from_secs(10);

const IDLE_AFTER: Duration = Duration::from_secs(30 * 60);
const LOOK_EVERY: Duration = Duration::from_secs(5);

pub(super) struct Life {
    pub(super) options: UserServerOptions,
    pub(super) modules: Vec<String>,
    pub(super) owner: Specification,
    pub(super) home: PathBuf,
    pub(super) control: ControlView,
    pub(super) server: Arc<Server>,
}

impl Life {
    pub(super) async fn run(self, started: watch::Sender<Option<Result<PathBuf, String>>>) {
        let user = self.owner.owner();
        let (_enclosure, dir, mut process) = match Box::pin(self.start()).await {
            Ok(running) => running,
            Err(why) => {
                tracing::warn!(code = %ErrorCode::UserServerUnusable, user, why, "a user's jupyter server did not start");
                started.send_replace(Some(Err(why)));
                return sleep(FAILURE_KEPT).await;
            }
        };
        let pid = process.id();
        tracing::info!(user, pid, "a user's jupyter server started");
        started.send_replace(Some(Ok(dir.path(SOCKET))));
        let why = tokio::select! {
            status = process.wait() => dir.above_log(status),
            () = self.server.stop.notified() => "another user needs its place".to_owned(),
            why = self.until_unwanted(&dir) => why.to_owned(),
        };
        drop(started);
        tracing::info!(user, pid, why, "a user's jupyter server ended");
        process.end().await;
        self.options.guard.forget(pid).await;
    }

    /// The enclosure is given too, because it must be dropped after the directory in it.
    async fn start(&self) -> Result<(Option<Arc<Enclosure>>, ProcessDir, Process), String> {
        let (fetch, options) = (Arc::clone(&self.options.packages), &self.options);
        let packages = tokio::task::spawn_blocking(move || fetch()).await;
        let packages = packages.map_err(|error| error.to_string())??;
        let home = self.home.canonicalize().map_err(|error| error.to_string())?;
        let enclosure = options
            .kernels
            .is_isolated()
            .then(|| self.enclosure(&home, packages.as_deref()));
        let enclosure = enclosure.transpose()?;
        let dir = ProcessDir::create(&options.sockets, enclosure.as_ref()).map_err(|error| error.to_string())?;
        let socket = dir.path(SOCKET);
        let text = |path: &Path| path.to_string_lossy().into_owned();
        let texts = |paths: &[PathBuf]| -> Vec<String> {
            paths
                .iter()
                .filter_map(|it| Some(text(&std::path::absolute(it).ok()?)))
                .collect()
        };
        let closed = options.closed.as_deref().filter(|_| enclosure.is_none()).map(texts);
        let grants = options.folders.grants(&self.owner.person());
        let shared = |right| Vec::from_iter(grants.iter().filter(|it| it.right == right).map(|it| text(&it.path)));
        let settings = json!({
            "landlock": LANDLOCK, "closed": closed, "visible": texts(&options.kernels.visible), "is_admin": self.owner.home().is_none(),
            "readable": shared(Right::Read), "writable": shared(Right::Write), "hidden": shared(Right::None), "pull": PULL,
            "socket": text(&socket), "root": text(&home), "extensions": self.modules, "packages": packages.as_deref().map(text),
        });
        let arguments = ["-c".to_owned(), LAUNCHER.to_owned(), settings.to_string()].map(OsString::from);
        let variables = options.kernels.env.iter();
        let token = (OsString::from("JUPYTER_TOKEN"), OsString::from(&self.server.secret));
        let program = Program {
            argv: std::iter::once(OsString::from(&options.interpreter))
                .chain(arguments)
                .collect(),
            env: variables
                .map(|(name, value)| (name.into(), value.into()))
                .chain([token])
                .collect(),
            // Python, Jupyter and nbconvert take modules, settings and templates from the working directory.
            cwd: socket.parent().map(Path::to_owned),
            store_has_credentials: options.kernels.store_has_credentials,
        };
        let (process, _) = listening(options, program, &dir, enclosure.as_ref()).await?;
        Ok((enclosure, dir, process))
    }

    fn enclosure(&self, home: &Path, packages: Option<&Path>) -> Result<Arc<Enclosure>, String> {
        let owner = Owner::of(&(&self.owner).into(), Some(home)).with_folders(&self.options.folders, &self.owner);
        let mut enclosure = Enclosure::new(&self.options.kernels, &owner, &self.options.sockets)?;
        enclosure.show_program(&self.options.interpreter);
        if let Some(packages) = packages {
            enclosure.show(packages);
        }
        Ok(Arc::new(enclosure))
    }

    async fn until_unwanted(&self, dir: &ProcessDir) -> &'static str {
        loop {
            sleep(LOOK_EVERY).await;
            dir.trim_log();
            if self.server.idle_for().is_some_and(|idle| idle > IDLE_AFTER) {
                return "it is idle";
            }
            let (state, used) = (self.control.view(), self.server.tokens.lock());
            if Standing::of(&state, self.owner.owner()).is_blocked() {
                return "its user is blocked";
            }
            if used.iter().any(|hash| !state.people.tokens.contains_key(hash)) {
                return "a token that used it was removed";
            }
        }
    }
}

/// Starts a program, and gives the first connection to its socket.
pub(super) async fn listening(
    options: &UserServerOptions,
    program: Program,
    dir: &ProcessDir,
    enclosure: Option<&Arc<Enclosure>>,
) -> Result<(Process, UnixStream), String> {
    let mut process = Process::start(program, dir, enclosure).await?;
    options.guard.watch_process(&process).await;
    let connected = async {
        loop {
            match connect(options, &dir.path(SOCKET)).await {
                Ok(stream) => return stream,
                Err(_) => sleep(CONNECT_PAUSE).await,
            }
        }
    };
    let why = tokio::select! {
        status = process.wait() => status,
        stream = timeout(START_WITHIN, connected) => match stream {
            Ok(stream) => return Ok((process, stream)),
            Err(_) => format!("it did not start within {} s", START_WITHIN.as_secs()),
        },
    };
    let pid = process.id();
    process.end().await;
    options.guard.forget(pid).await;
    Err(dir.above_log(why))
}

/// An isolated server can put a link in the place of its socket, which must lead nowhere.
pub(super) async fn connect(options: &UserServerOptions, socket: &Path) -> io::Result<UnixStream> {
    let anchored = options.kernels.links().existing(socket)?;
    UnixStream::connect(&*anchored).await
}
