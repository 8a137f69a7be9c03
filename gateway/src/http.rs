//! The HTTP server as a supervised actor. It runs on threads of its own: actix's actors need actix's runtime. The tasks
//! that handlers start with `actix_web::rt::spawn` end with these threads.

use std::cell::Cell;
use std::net::{SocketAddr, TcpListener};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use actix_web::dev::ServerHandle;
use actix_web::middleware::from_fn;
use actix_web::{HttpServer, web};
use nbos_contents::{OutputSource, RenameListener};
use nbos_web::{BodyLimit, Error};
use parking_lot::Mutex;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;
use tokio_rustls::rustls::ServerConfig;

use crate::app::App;
use crate::rest;

/// Requests under way get this long when the server stops.
const SHUTDOWN_SECONDS: u64 = 2;

/// A client that was told to go may finish sending for this long, so that it reads the reason before the reset.
const LINGER: Duration = Duration::from_secs(5);

/// After a restart the old server closes its listener first; this is ample.
const REBIND_WITHIN: Duration = Duration::from_secs(5);
const REBIND_PAUSE: Duration = Duration::from_millis(20);

/// When the gateway ends, its last answers get this long, and then its threads, which may wait for a disk.
const LAST_ANSWERS_WITHIN: Duration = Duration::from_millis(200);
const THREADS_END_WITHIN: Duration = Duration::from_secs(2);

pub(crate) struct Http;

/// The threads of a gateway's servers, of which there are two for a moment after a restart. Each thread holds a receiver until it ends.
#[derive(Clone, Default)]
pub(crate) struct Threads(watch::Sender<()>);

impl Threads {
    /// Waits for the threads of stopped servers, and cuts the connections that hold them up.
    pub(crate) async fn end(&self) {
        if timeout(LAST_ANSWERS_WITHIN, self.0.closed()).await.is_err() {
            self.0.send_replace(());
            let _ = timeout(THREADS_END_WITHIN, self.0.closed()).await;
        }
    }

    fn add_this_one(&self) {
        thread_local!(static HELD: Cell<Option<watch::Receiver<()>>> = const { Cell::new(None) });
        HELD.set(Some(self.0.subscribe()));
    }
}

#[derive(Clone)]
pub(crate) struct HttpArguments {
    pub(crate) address: SocketAddr,
    /// Bound before the first start, so that a port in use is the caller's error; bound again at a restart.
    pub(crate) listener: Arc<Mutex<Option<TcpListener>>>,
    pub(crate) tls: Option<ServerConfig>,
    pub(crate) app: Arc<App>,
    pub(crate) threads: Threads,
}

pub(crate) enum Message {
    /// The server's thread has ended.
    Ended(String),
}

impl ractor::Message for Message {}

/// Stops the server when it goes.
pub(crate) struct State(ServerHandle);

impl Actor for Http {
    type Msg = Message;
    type State = State;
    type Arguments = HttpArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<Message>,
        arguments: HttpArguments,
    ) -> Result<State, ActorProcessingErr> {
        let bound = arguments.listener.lock().take();
        let listener = match bound {
            Some(listener) => listener,
            None => bind_again(arguments.address).await?,
        };
        let (started, handle) = oneshot::channel();
        thread::Builder::new().name("gateway-http".to_owned()).spawn(move || {
            arguments.threads.add_this_one();
            let run = AssertUnwindSafe(|| actix::System::new().block_on(serve(listener, arguments, started)));
            let ended = catch_unwind(run).unwrap_or_else(|_| Err(io::Error::other("its thread panicked")));
            let reason = ended.map_or_else(|error| error.to_string(), |()| "stopped".to_owned());
            // After a stop the receiver is gone.
            let _ = myself.cast(Message::Ended(reason));
        })?;
        let handle = handle.await.map_err(|_| Error::Server("it did not start".to_owned()))?;
        Ok(State(handle))
    }

    async fn handle(
        &self,
        _: ActorRef<Message>,
        Message::Ended(reason): Message,
        _: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        Err(Error::Server(reason).into())
    }
}

/// The server before this one may not have let go of the port yet.
async fn bind_again(address: SocketAddr) -> Result<TcpListener, Error> {
    let deadline = Instant::now() + REBIND_WITHIN;
    loop {
        match TcpListener::bind(address) {
            Ok(listener) => return Ok(listener),
            Err(_) if Instant::now() < deadline => tokio::time::sleep(REBIND_PAUSE).await,
            Err(source) => return Err(Error::Bind { addr: address, source }),
        }
    }
}

impl Drop for State {
    fn drop(&mut self) {
        // The command is sent at once; the future only waits for its completion.
        drop(self.0.stop(true));
    }
}

async fn serve(
    listener: TcpListener,
    HttpArguments { tls, app, threads, .. }: HttpArguments,
    started: oneshot::Sender<ServerHandle>,
) -> io::Result<()> {
    let (workers, mut cut) = (app.options.workers.max(1), threads.0.subscribe());
    let server = HttpServer::new(move || {
        threads.add_this_one();
        let outputs: Arc<dyn OutputSource> = app.output_saver.clone();
        let renames: Arc<dyn RenameListener> = app.renames.clone();
        let shells: Arc<dyn nbos_lab::internal::UserShells> = app.clone();
        actix_web::App::new()
            .app_data(web::Data::from(Arc::clone(&app)))
            .app_data(web::Data::from(Arc::clone(&app.homes)))
            .app_data(web::Data::from(Arc::clone(&app.lab)))
            .app_data(web::Data::from(outputs))
            .app_data(web::Data::from(shells))
            .app_data(web::Data::from(renames))
            .app_data(BodyLimit::new(app.options.max_body_bytes))
            .app_data(web::QueryConfig::default().error_handler(|error, _| rest::unreadable(error)))
            .app_data(web::FormConfig::default().error_handler(|error, _| rest::unreadable(error)))
            .app_data(web::PathConfig::default().error_handler(|error, _| rest::unreadable(error)))
            .configure(rest::configure)
            .wrap(from_fn(rest::authenticate))
            .wrap(from_fn(crate::socket::reorder))
            .wrap(from_fn(crate::base_url::apply))
    })
    .workers(workers)
    // Nagle's algorithm costs an ordinary WebSocket client 40 ms a cell.
    .tcp_nodelay(true)
    .client_disconnect_timeout(LINGER)
    .shutdown_timeout(SHUTDOWN_SECONDS)
    .disable_signals();
    let mut server = match tls {
        Some(tls) => server.listen_rustls_0_23(listener, tls)?.run(),
        None => server.listen(listener)?.run(),
    };
    started
        .send(server.handle())
        .map_err(|_| io::Error::other("its start was given up"))?;
    tokio::select! {
        ended = &mut server => return ended,
        Ok(()) = cut.changed() => actix::System::current().stop(),
    }
    server.await
}
