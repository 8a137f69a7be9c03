//! A jupyter_server for each user who exports a notebook or uses an extension with a server part.
//!
//! A server starts at the first request and ends when it is idle. It holds no kernel, so the next request can simply start another one.
//! `process` runs one server, `launcher.py` is its program, and `landlock.py` keeps it from the node's secrets.
//! `shell` starts a user's terminal in the same way.

mod process;
mod shell;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix_web::http::header::{CONTENT_SECURITY_POLICY, HeaderValue};
use actix_web::{HttpRequest, HttpResponse, web};
use nbos_control::TokenHash;
use nbos_lab::ServerParts;
use nbos_protocol::internal::{ErrorCode, Specification};
use nbos_python::Guard;
use nbos_python::internal::SharedFolders;
use nbos_web::{Caller, ControlView, Error, Proof};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::io::InspectReader;

/// Each takes some 100 MB, and more with a language server.
const MAX_SERVERS: usize = 64;

/// Cloning a large repository takes long, and shows no progress.
const ANSWER_WITHIN: Duration = Duration::from_secs(3_600);

/// A user's cells can change what their server answers, so its pages get an origin of their own, without the login.
const CONFINED: &str = "frame-ancestors 'self'; sandbox allow-scripts";

/// Gives the directory with jupyter_server and nbconvert, or none if the interpreter has them. It may block for minutes.
pub type FetchPackages = Arc<dyn Fn() -> Result<Option<PathBuf>, String> + Send + Sync>;

/// How a gateway starts the users' own Jupyter servers.
#[derive(Clone)]
#[non_exhaustive]
pub struct UserServerOptions {
    interpreter: PathBuf,
    packages: FetchPackages,
    kernels: nbos_python::Options,
    sockets: PathBuf,
    guard: Guard,
    /// The paths that a server without isolation must not reach. None if it may reach all that the node may.
    closed: Option<Vec<PathBuf>>,
    /// The directory of the shim, if users may open terminals.
    shim: Option<PathBuf>,
    pub(crate) folders: SharedFolders,
}

impl UserServerOptions {
    /// The servers are isolated as `kernels` says, and have their sockets below `sockets`.
    pub fn new(
        interpreter: PathBuf,
        packages: FetchPackages,
        kernels: nbos_python::Options,
        sockets: PathBuf,
        guard: Guard,
    ) -> Self {
        Self {
            interpreter,
            packages,
            kernels,
            sockets,
            guard,
            closed: None,
            shim: None,
            folders: SharedFolders::default(),
        }
    }

    /// Lets users open terminals, which need the shim in this directory.
    #[doc(hidden)]
    #[must_use]
    pub fn with_terminals(self, shim: Option<PathBuf>) -> Self {
        Self { shim, ..self }
    }

    /// Lets servers without isolation use only their user's home and the installed programs, and never these paths.
    #[must_use]
    pub fn confined(mut self, closed: Vec<PathBuf>) -> Self {
        self.closed = Some(closed);
        self
    }
}

pub(crate) struct UserServers {
    pub(crate) parts: ServerParts,
    options: Option<UserServerOptions>,
    control: ControlView,
    by_user: Mutex<BTreeMap<String, Arc<Server>>>,
}

struct Server {
    /// The path of its socket once it listens, or the reason why it never will. The channel closes when the server has ended.
    socket: watch::Receiver<Option<Result<PathBuf, String>>>,
    /// Each request under way and each open connection holds a clone.
    last_used: Arc<Mutex<Instant>>,
    /// The named tokens that have used it. Their connections must end when they are removed.
    tokens: Mutex<BTreeSet<TokenHash>>,
    stop: Notify,
    /// The server's own token. Without isolation, other users' servers can connect to its socket.
    secret: String,
}

impl UserServers {
    pub(crate) fn new(options: Option<UserServerOptions>, parts: ServerParts, control: ControlView) -> Self {
        Self {
            parts,
            options,
            control,
            by_user: Mutex::default(),
        }
    }

    /// Passes a request on to the caller's server. `owner` says whose it is, as for a kernel, and `home` is its root.
    pub(crate) async fn forward(
        &self,
        request: &HttpRequest,
        payload: web::Payload,
        caller: &Caller,
        owner: &Specification,
        home: PathBuf,
    ) -> Result<HttpResponse, Error> {
        let options = self
            .options
            .as_ref()
            .ok_or_else(|| unusable("this gateway has no Python"))?;
        let server = self.server_of(options, owner, home)?;
        let last_used = Arc::clone(&server.last_used);
        if let Proof::Named(hash) | Proof::Proxy(hash) = caller.proof {
            server.tokens.lock().insert(hash);
        }
        let mut socket = server.socket.clone();
        let started = socket
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|started| (*started).clone());
        let socket = started.ok_or_else(|| unusable("it was stopped"))?.map_err(unusable)?;
        let stream = process::connect(options, &socket).await.map_err(unusable)?;
        let stream = InspectReader::new(stream, move |_: &[u8]| *last_used.lock() = Instant::now());
        let authorization = format!("token {}", server.secret);
        // The gateway has checked the origin, and the server does not know the gateway's address.
        let added = [("origin", ""), ("authorization", authorization.as_str())];
        let answer = nbos_web::forward(request, payload, request.path(), &added, stream);
        let answer = tokio::time::timeout(ANSWER_WITHIN, answer).await;
        let mut answer = answer.map_err(|_| unusable("it does not answer"))?.map_err(unusable)?;
        answer
            .headers_mut()
            .insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(CONFINED));
        Ok(answer)
    }

    fn server_of(
        &self,
        options: &UserServerOptions,
        owner: &Specification,
        home: PathBuf,
    ) -> Result<Arc<Server>, Error> {
        let mut all = self.by_user.lock();
        all.retain(|_, server| server.socket.has_changed().is_ok());
        if let Some(server) = all.get(owner.owner()) {
            return Ok(Arc::clone(server));
        }
        if all.len() >= MAX_SERVERS {
            let idle = all
                .iter()
                .filter_map(|(user, server)| Some((server.idle_for()?, user.clone())));
            let longest = idle.max().and_then(|(_, user)| all.remove(&user));
            let longest =
                longest.ok_or_else(|| unusable(format!("{MAX_SERVERS} other users have one at this gateway")))?;
            longest.stop.notify_one();
        }
        let (started, socket) = watch::channel(None);
        let server = Arc::new(Server {
            socket,
            last_used: Arc::new(Mutex::new(Instant::now())),
            tokens: Mutex::default(),
            stop: Notify::new(),
            secret: crate::auth::new_token()?.0,
        });
        all.insert(owner.owner().to_owned(), Arc::clone(&server));
        let life = process::Life {
            options: options.clone(),
            modules: self.parts.modules().to_vec(),
            owner: owner.clone(),
            home,
            control: self.control.clone(),
            server: Arc::clone(&server),
        };
        // The task ends with the HTTP server, and the process with the task.
        actix_web::rt::spawn(life.run(started));
        Ok(server)
    }
}

impl Server {
    /// None while it has a request or a connection.
    fn idle_for(&self) -> Option<Duration> {
        (Arc::strong_count(&self.last_used) == 1).then(|| self.last_used.lock().elapsed())
    }
}

fn unusable(why: impl std::fmt::Display) -> Error {
    let why = format!("your Jupyter server for exports and extensions cannot be used: {why}");
    Error::Refused(ErrorCode::UserServerUnusable.refusal(why))
}
