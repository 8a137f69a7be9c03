//! jupyter_server's API for terminals, and terminado's messages on their WebSockets.

use actix_web::{HttpRequest, HttpResponse, web};
use actix_ws::{AggregatedMessage, AggregatedMessageStream, Session};
use nbos_contents::internal::Exchange;
use nbos_contents::{ApiPath, Disk, RenameListener};
use nbos_protocol::time::iso8601;
use nbos_web::{Body, Caller, Error};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::shell::{Input, Shell, Terminal};
use crate::user_shell::UserShells;
use crate::{Lab, Options};

/// Of one message, such as a pasted text.
const MOST_BYTES: usize = 1 << 20;

#[derive(Deserialize)]
struct CreateBody {
    /// The terminal's name: up to 64 letters and digits.
    name: Option<String>,
    /// The directory in which the shell starts.
    cwd: Option<String>,
}

fn model(terminal: &Terminal) -> Value {
    json!({"name": terminal.name, "last_activity": iso8601(terminal.active_us())})
}

/// `GET /api/terminals`
pub(crate) async fn list(lab: web::Data<Lab>, caller: Caller) -> HttpResponse {
    let all = lab.terminals_for(&caller).map(|own| own.all()).unwrap_or_default();
    HttpResponse::Ok().json(all.iter().map(|terminal| model(terminal)).collect::<Value>())
}

/// `POST /api/terminals`
pub(crate) async fn create(
    lab: web::Data<Lab>,
    renames: web::Data<dyn RenameListener>,
    request: HttpRequest,
    caller: Caller,
    disk: Disk,
    body: Body,
) -> Result<HttpResponse, Error> {
    let terminals = lab.terminals_for(&caller)?;
    let CreateBody { name, cwd } = body.json().await?;
    let is_word =
        |name: &String| (1..=64).contains(&name.len()) && name.chars().all(|it| it.is_alphanumeric() || it == '_');
    if !name.as_ref().is_none_or(is_word) {
        return Err(Error::BadRequest(
            "a terminal's name is a word of up to 64 letters and digits".to_owned(),
        ));
    }
    let cwd = ApiPath::parse(&cwd.unwrap_or_default())?;
    // The first work in a home makes it.
    let dir = disk.run(move |contents| Ok(contents.working_directory(&cwd))).await?;
    let dir = dir.as_deref().unwrap_or_else(|| disk.root());
    let project = renames
        .project_of(caller.name(), dir)
        .await
        .or_else(|| dir.canonicalize().ok());
    let project = project.as_deref().unwrap_or(dir);
    let start = async {
        if caller.has_cluster_token() {
            let wrapper = lab.options.shell_wrapper.as_ref().map(|wrapper| wrapper(project));
            return Shell::of_node(dir, wrapper.unwrap_or_default());
        }
        // A program that serves these routes itself has no shells for users.
        let shells = request
            .app_data::<web::Data<dyn UserShells>>()
            .ok_or(Error::Unauthorized)?;
        let files = Exchange::begin(disk.clone()).await?.map(Box::new);
        Ok(Shell::OfUser(shells.start(&caller, dir, project).await?, files))
    };
    let terminal = terminals.open(name, &caller, &lab.control, start).await?;
    Ok(HttpResponse::Ok().json(model(&terminal)))
}

/// `GET /api/terminals/{name}`
pub(crate) async fn get(lab: web::Data<Lab>, caller: Caller, name: web::Path<String>) -> Result<HttpResponse, Error> {
    let terminal = lab.terminals_for(&caller)?.get(&name)?;
    Ok(HttpResponse::Ok().json(model(&terminal)))
}

/// `DELETE /api/terminals/{name}`
pub(crate) async fn delete(
    lab: web::Data<Lab>,
    caller: Caller,
    name: web::Path<String>,
) -> Result<HttpResponse, Error> {
    lab.terminals_for(&caller)?.get(&name)?.close().await;
    Ok(HttpResponse::NoContent().finish())
}

/// `GET /terminals/websocket/{name}`
pub(crate) async fn connect(
    lab: web::Data<Lab>,
    caller: Caller,
    name: web::Path<String>,
    request: HttpRequest,
    payload: web::Payload,
) -> Result<HttpResponse, Error> {
    let terminal = lab.terminals_for(&caller)?.get(&name)?;
    terminal.used_by(&caller);
    let (response, session, stream) =
        actix_ws::handle(&request, payload).map_err(|error| Error::NotWebSocket(error.to_string()))?;
    let stream = stream
        .max_frame_size(MOST_BYTES)
        .aggregate_continuations()
        .max_continuation_size(MOST_BYTES);
    actix_web::rt::spawn(async move {
        tokio::select! {
            _ = show(&terminal, session.clone(), &lab.options) => {}
            _ = listen(&terminal, session.clone(), stream, &lab.options) => {}
        }
        let _ = timeout(lab.options.ping_interval, session.close(None)).await;
    });
    Ok(response)
}

/// Ends with the shell, or when the page has taken nothing for long.
async fn show(terminal: &Terminal, page: Session, options: &Options) -> Option<()> {
    let patience = options.pong_timeout;
    let send = async |message: Value| {
        timeout(patience, page.clone().text(message.to_string()))
            .await
            .ok()?
            .ok()
    };
    let (before, mut output) = terminal.watch();
    send(json!(["setup", {}])).await?;
    send(json!(["stdout", before])).await?;
    let mut pings = tokio::time::interval(options.ping_interval);
    loop {
        tokio::select! {
            biased;
            _ = pings.tick() => timeout(patience, page.clone().ping(b"")).await.ok()?.ok()?,
            text = output.recv() => {
                let text = text.as_deref().unwrap_or("\r\n[NB0515] output lost: this page reads too slowly\r\n");
                send(json!(["stdout", text])).await?;
            }
            () = terminal.input.closed() => return send(json!(["disconnect", 1])).await,
        }
    }
}

/// Ends when the page is gone or has answered no ping for long.
async fn listen(
    terminal: &Terminal,
    mut page: Session,
    mut stream: AggregatedMessageStream,
    options: &Options,
) -> Option<()> {
    let patience = options.pong_timeout;
    loop {
        match timeout(patience, stream.recv()).await.ok()??.ok()? {
            AggregatedMessage::Text(text) => {
                if let Some(input) = input(&text) {
                    // `show` tells the page of a shell that has ended.
                    let _ = timeout(patience, terminal.input.send(input)).await.ok()?;
                }
            }
            AggregatedMessage::Ping(sent) => timeout(patience, page.pong(&sent)).await.ok()?.ok()?,
            AggregatedMessage::Close(_) => return None,
            _ => {}
        }
    }
}

fn input(text: &str) -> Option<Input> {
    let message: Value = serde_json::from_str(text).ok()?;
    let number = |at: usize| u16::try_from(message[at].as_u64()?).ok();
    match message[0].as_str()? {
        "stdin" => Some(Input::Text(message[1].as_str()?.to_owned())),
        "set_size" => Some(Input::Size {
            rows: number(1)?,
            columns: number(2)?,
        }),
        _ => None,
    }
}
