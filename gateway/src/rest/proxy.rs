//! The way to a web app that a cell has started.
//!
//! `/proxy/…` needs a login, and leads to `/proxied/TICKET/…`, which needs none. The app's pages are served there in a sandbox: browsers
//! treat them as another site, so they can neither send the login's cookie nor touch JupyterLab's page.

use std::time::Duration;

use actix_web::http::header::{ACCEPT, CACHE_CONTROL, HeaderValue, LOCATION, ORIGIN, REFERRER_POLICY};
use actix_web::{HttpRequest, HttpResponse, ResponseError, web};
use futures_util::future::join_all;
use nbos_control::KernelRecord;
use nbos_mesh::Duplex;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::time::now_us;
use nbos_protocol::{KernelId, Level};
use nbos_web::{Caller, Error, forward, is_upgrade, query_without_token};
use tokio::io::{DuplexStream, copy, sink, split};

use super::sandbox;
use crate::app::App;
use crate::audit;
use crate::auth::Ticket;

/// Begins the paths that have a ticket. They must stay out of all logs.
pub(crate) const PROXIED: &str = "/proxied/";

/// An app may compute for long before it answers, or take a large upload.
const ANSWER_WITHIN: Duration = Duration::from_secs(3_600);

/// An open connection ends so soon after its user has lost the right to it.
const RECHECK_EVERY: Duration = Duration::from_secs(1);

/// Bytes on their way between a tunnel and its request.
const BUFFER_BYTES: usize = 64 << 10;

/// `/proxy/{id}/{port}/…`
pub(super) async fn of_kernel(
    request: HttpRequest,
    app: web::Data<App>,
    caller: Caller,
    payload: web::Payload,
) -> Result<HttpResponse, Error> {
    let kernel = app.cluster.kernel(request.match_info().query("id")).await?;
    let port = port(&request)?;
    let tunnel = app.cluster.connect(&kernel, port).await?;
    let ticket = issue(&request, &app, &caller, kernel.id, port);
    enter(&request, payload, app, ticket, below(&request, 3), tunnel).await
}

/// `/proxy/{port}/…`, for the one kernel of the caller that listens there.
pub(super) async fn of_caller(
    request: HttpRequest,
    app: web::Data<App>,
    caller: Caller,
    payload: web::Payload,
) -> Result<HttpResponse, Error> {
    let (port, view) = (port(&request)?, app.cluster.current_view().await?);
    let own = view.kernels.values().filter(|it| it.spec.owner() == caller.name());
    let infos = app.cluster.infos(own).await;
    let awake = infos
        .iter()
        .filter(|(_, infos)| infos.iter().any(|it| it.pid.is_some()));
    let awake: Vec<&KernelRecord> = awake.filter_map(|(id, _)| view.kernels.get(id)).collect();
    let tunnels = join_all(awake.iter().map(|kernel| app.cluster.connect(kernel, port))).await;
    let found = awake.iter().zip(tunnels);
    let mut found: Vec<_> = found.filter_map(|(kernel, it)| Some((kernel.id, it.ok()?))).collect();
    if found.len() > 1 {
        let address = |kernel| format!("{}/proxy/{kernel}/{port}/", app.base_url.prefix());
        let addresses: Vec<String> = found.iter().map(|(kernel, _)| address(*kernel)).collect();
        let why = format!(
            "several of your kernels listen on port {port}; open {}",
            addresses.join(" or ")
        );
        return Err(Error::Refused(ErrorCode::SeveralApps.refusal(why)));
    }
    let none = || Error::Refused(ErrorCode::NoApp.refusal(format!("none of your kernels listens on port {port}")));
    let (kernel, tunnel) = found.pop().ok_or_else(none)?;
    audit::concerns(&request, kernel);
    let ticket = issue(&request, &app, &caller, kernel, port);
    enter(&request, payload, app, ticket, below(&request, 2), tunnel).await
}

/// `/proxied/{ticket}/…`
pub(super) async fn with_ticket(request: HttpRequest, app: web::Data<App>, payload: web::Payload) -> HttpResponse {
    let answer = async {
        let (text, path) = (request.match_info().query("ticket"), below(&request, 2));
        let ticket = Ticket::open(text, &app.authenticators.token, now()).ok_or_else(invalid)?;
        if path == sandbox::SCRIPT_PATH {
            return Ok(sandbox::script());
        }
        let view = app.cluster.current_view().await?;
        let kernel = ticket.kernel(&view).ok_or_else(invalid)?;
        let tunnel = app.cluster.connect(kernel, ticket.port).await?;
        pass(&request, payload, app, ticket, path, tunnel).await
    };
    answer.await.unwrap_or_else(|error: Error| {
        let mut response = error.error_response();
        sandbox::enclose(response.headers_mut());
        response
    })
}

fn issue(request: &HttpRequest, app: &App, caller: &Caller, kernel: KernelId, port: u16) -> Ticket {
    let mut ticket = Ticket::new(caller, kernel, port, now());
    if app.cluster.view().level() >= Level::GAPS {
        ticket.tie = Some(app.authenticators.tie(caller, request));
        app.authenticators.follow(caller, request);
    }
    ticket
}

/// Leads to the address with the ticket. A WebSocket cannot be led elsewhere, and is passed on at once.
async fn enter(
    request: &HttpRequest,
    payload: web::Payload,
    app: web::Data<App>,
    ticket: Ticket,
    path: &str,
    tunnel: Box<dyn Duplex>,
) -> Result<HttpResponse, Error> {
    if is_upgrade(request) {
        return pass(request, payload, app, ticket, path, tunnel).await;
    }
    let (ticket, query) = (ticket.seal(&app.authenticators.token), query_without_token(request));
    Ok(HttpResponse::TemporaryRedirect()
        .insert_header((LOCATION, format!("{PROXIED}{ticket}{path}{query}")))
        .insert_header((CACHE_CONTROL, "no-store"))
        .insert_header((REFERRER_POLICY, "no-referrer"))
        .finish())
}

/// The app gets the request as from a browser on its own machine, because many apps refuse other hosts and origins.
async fn pass(
    request: &HttpRequest,
    payload: web::Payload,
    app: web::Data<App>,
    ticket: Ticket,
    path: &str,
    tunnel: Box<dyn Duplex>,
) -> Result<HttpResponse, Error> {
    let (port, text) = (ticket.port, ticket.seal(&app.authenticators.token));
    let root = format!("{PROXIED}{text}");
    let prefix = format!("{}{root}", app.base_url.prefix());
    let address = {
        let outside = request.connection_info();
        format!("{}://{}{prefix}", outside.scheme(), outside.host())
    };
    let (host, origin) = (format!("localhost:{port}"), format!("http://localhost:{port}"));
    let mut added = vec![
        ("host", host.as_str()),
        ("x-forwarded-prefix", prefix.as_str()),
        // Gradio makes its addresses from this header.
        ("x-gradio-server", address.as_str()),
        ("sec-fetch-site", ""),
    ];
    if request.headers().contains_key(ORIGIN) {
        added.push(("origin", origin.as_str()));
    }
    let accepted = request.headers().get(ACCEPT).and_then(|it| it.to_str().ok());
    let wants_page = accepted.is_some_and(|it| it.contains("text/html"));
    if wants_page {
        added.push(("accept-encoding", "identity"));
    }
    let answer = forward(request, payload, path, &added, guarded(tunnel, app, text));
    let answer = tokio::time::timeout(ANSWER_WITHIN, answer).await;
    let mut response = answer.unwrap_or_else(|late| Err(late.into())).map_err(|error| {
        Error::Refused(ErrorCode::AppSilent.refusal(format!("port {port} has not answered with HTTP: {error}")))
    })?;
    if let Some(location) = response.headers_mut().get_mut(LOCATION)
        && let Some(path) = location.to_str().ok().and_then(|it| path_in_app(it, port, &prefix))
        && let Ok(moved) = HeaderValue::from_str(&format!("{root}{path}"))
    {
        *location = moved;
    }
    sandbox::enclose(response.headers_mut());
    Ok(match wants_page {
        true => sandbox::furnish(response, &prefix),
        false => response,
    })
}

/// The tunnel, for as long as the ticket counts.
fn guarded(tunnel: Box<dyn Duplex>, app: web::Data<App>, ticket: String) -> DuplexStream {
    let (near, far) = tokio::io::duplex(BUFFER_BYTES);
    actix_web::rt::spawn(async move {
        let ((mut from_app, mut to_app), (mut from_client, mut to_client)) = (split(tunnel), split(far));
        let requests = async {
            // The rest of the answer is still to be read.
            if copy(&mut from_client, &mut to_app).await.is_err() {
                let _ = copy(&mut from_client, &mut sink()).await;
            }
        };
        let lapsed = async {
            let open = || Ticket::open(&ticket, &app.authenticators.token, now());
            while open().is_some_and(|ticket| ticket.kernel(&app.cluster.view()).is_some()) {
                tokio::time::sleep(RECHECK_EVERY).await;
            }
        };
        tokio::select! {
            _ = copy(&mut from_app, &mut to_client) => {}
            () = requests => {}
            () = lapsed => {}
        }
    });
    near
}

/// The path to which an app redirects, counted from its root. None for a relative address and for another site.
fn path_in_app<'a>(location: &'a str, port: u16, prefix: &str) -> Option<&'a str> {
    let local = |host| location.strip_prefix(&format!("http://{host}:{port}"));
    let path = ["localhost", "127.0.0.1"]
        .into_iter()
        .find_map(local)
        .unwrap_or(location);
    let path = path.strip_prefix(prefix).unwrap_or(path);
    (path.starts_with('/') && !path.starts_with("//")).then_some(path)
}

/// The request's path after so many names, with its escapes as the client wrote them.
fn below(request: &HttpRequest, names: usize) -> &str {
    let path = request.path();
    path.match_indices('/').nth(names).map_or("/", |(at, _)| &path[at..])
}

fn port(request: &HttpRequest) -> Result<u16, Error> {
    let text = request.match_info().query("port");
    text.parse()
        .map_err(|_| Error::BadRequest(format!("{text} is not a port")))
}

fn invalid() -> Error {
    let why = "this address of a web app is not valid any more; open the app again from its notebook";
    Error::Refused(ErrorCode::TicketInvalid.refusal(why))
}

fn now() -> u64 {
    now_us() / 1_000_000
}
