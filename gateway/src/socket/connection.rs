//! A WebSocket connection: an actix actor that reads frames for the bridge and writes the client's queue.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use actix::{Actor, ActorContext, AsyncContext, Context, StreamHandler, WrapFuture, fut::ActorFutureExt};
use actix_web::error::PayloadError;
use actix_web::http::header::{SEC_WEBSOCKET_PROTOCOL, UPGRADE, USER_AGENT};
use actix_web::{FromRequest, HttpRequest, HttpResponse, dev, web};
use actix_ws::{AggregatedMessage, CloseCode, CloseReason, ProtocolError, Session};
use nbos_protocol::KernelId;
use nbos_protocol::internal::{Coded, CodedError, ErrorCode};
use nbos_protocol::users::Access;
use nbos_web::{Caller, Error};
use serde::Deserialize;
use tokio::sync::Semaphore;

use super::frame_limit::Limited;
use super::guest;
use super::reader::Reader;
use crate::app::App;
use crate::bridge::{Attached, BridgeRef, ClientId, ClientQueue, End, Next, SocketId};
use crate::framing::{Framing, Inbound, Payload, V1_PROTOCOL};

/// Bytes of one connection's messages on their way into its bridge; above it the socket is not read. In KiB.
const INTAKE_KIB: u32 = 64 * 1024;

/// A close frame that cannot be written in this time is not waited for.
const CLOSE_WITHIN: Duration = Duration::from_secs(5);

#[derive(Deserialize)]
pub(crate) struct ChannelsQuery {
    /// The client's id. A client that reconnects with the same id gets the output that it missed.
    #[serde(default)]
    session_id: String,
}

/// `GET /api/kernels/{id}/channels`
pub(crate) async fn channels(
    request: HttpRequest,
    path: web::Path<String>,
    query: web::Query<ChannelsQuery>,
    app: web::Data<App>,
    caller: Caller,
    payload: web::Payload,
) -> Result<HttpResponse, Error> {
    let record = app.cluster.kernel(&path).await?;
    let access = caller.require(Access::Read, &app.cluster.view(), &record)?;
    if !request.headers().contains_key(UPGRADE) {
        return Err(Error::NotWebSocket(request.path().to_owned()));
    }
    let limit = app.options.max_message_bytes;
    let limited = Limited::new(payload.into_inner(), limit);
    let mut limited: dev::Payload = dev::Payload::Stream {
        payload: Box::pin(limited),
    };
    let not_websocket = |error: actix_web::Error| Error::NotWebSocket(error.to_string());
    let body = web::Payload::from_request(&request, &mut limited)
        .await
        .map_err(not_websocket)?;
    let (response, session, stream) =
        actix_ws::handle_with_protocols(&request, body, &[V1_PROTOCOL]).map_err(not_websocket)?;
    let v1 = response.headers().contains_key(SEC_WEBSOCKET_PROTOCOL);
    let framing = if v1 { Framing::V1 } else { Framing::Legacy };
    let user_agent = request.headers().get(USER_AGENT).and_then(|name| name.to_str().ok());
    let reader = Reader::new(framing, user_agent.unwrap_or_default());
    let reads_binary = reader.binary();
    let Attached {
        client,
        socket,
        bridge,
        queue,
    } = app
        .bridges
        .attach(record.id, &guest::session(&caller, &record, &query.session_id))
        .await?;
    let withdrawn = guest::withdrawn(app.cluster.watch(), caller.clone(), record.id, access);
    let (shared, user) = (app.clone(), caller.clone());
    let withdrawn = async move {
        tokio::select! {
            error = withdrawn => reason(CloseCode::Policy, &error),
            error = shared.authenticators.lapsed(&user, &request) => match error {
                Error::Refused(_) => reason(CloseCode::Again, &error),
                _ => reason(CloseCode::Policy, &error),
            },
        }
    };
    let stream = stream
        .max_frame_size(limit)
        .aggregate_continuations()
        .max_continuation_size(limit);
    let intake = Arc::new(Semaphore::new(INTAKE_KIB as usize));
    let writer = write(session.clone(), reader, Arc::clone(&queue), socket);
    let connection = Connection {
        kernel: record.id,
        _counted: app.bridges.count_socket(record.id),
        caller,
        access,
        app,
        session,
        framing,
        reads_binary,
        client,
        socket,
        bridge,
        queue,
        intake,
        heard: Instant::now(),
    };
    Connection::create(|context| {
        context.add_stream(stream);
        context.spawn(writer.into_actor(&connection).map(|(), _, context| context.stop()));
        context.spawn(withdrawn.into_actor(&connection).map(|reason, connection, context| {
            connection.close(Some(reason), context);
        }));
        connection
    });
    Ok(response)
}

struct Connection {
    kernel: KernelId,
    _counted: Arc<()>,
    caller: Caller,
    access: Access,
    app: web::Data<App>,
    session: Session,
    framing: Framing,
    reads_binary: Arc<AtomicBool>,
    client: ClientId,
    socket: SocketId,
    bridge: BridgeRef,
    queue: Arc<ClientQueue>,
    intake: Arc<Semaphore>,
    /// When the client last sent anything.
    heard: Instant,
}

impl Actor for Connection {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        self.app.metrics.connections.rise();
        context.run_interval(self.app.options.ping_interval(), |connection, context| {
            if connection.heard.elapsed() >= connection.app.options.pong_timeout() {
                tracing::info!(kernel = %connection.kernel, client = connection.client.0, "websocket client is silent, closing");
                context.stop();
                return;
            }
            let mut session = connection.session.clone();
            let ping = async move { session.ping(b"").await };
            // A failed ping means that the writer fails too and stops the actor.
            context.spawn(ping.into_actor(connection).map(|_, _, _| ()));
        });
    }

    fn stopped(&mut self, _: &mut Context<Self>) {
        self.app.metrics.connections.fall();
        self.queue.detach(self.socket);
        self.bridge.detach(self.client, self.socket);
    }
}

impl StreamHandler<Result<AggregatedMessage, ProtocolError>> for Connection {
    fn handle(&mut self, item: Result<AggregatedMessage, ProtocolError>, context: &mut Context<Self>) {
        self.heard = Instant::now();
        match item {
            Ok(AggregatedMessage::Text(text)) => {
                let decoded = self.framing.decode_text(text.into_bytes());
                self.decoded(decoded.map_err(Error::from), context);
            }
            Ok(AggregatedMessage::Binary(frame)) => {
                self.reads_binary.store(true, Ordering::Relaxed);
                let decoded = self.framing.decode_binary(frame);
                self.decoded(decoded.map_err(Error::from), context);
            }
            Ok(AggregatedMessage::Ping(payload)) => {
                let mut session = self.session.clone();
                let pong = async move { session.pong(&payload).await };
                context.spawn(pong.into_actor(self).map(|_, _, _| ()));
            }
            Ok(AggregatedMessage::Pong(_)) => {}
            Ok(AggregatedMessage::Close(reason)) => {
                self.bridge.farewell(self.client, self.socket);
                self.close(reason, context);
            }
            Err(error) => match reason_for(&error, self.app.options.max_message_bytes) {
                Some(reason) => self.close(Some(reason), context),
                None => context.stop(),
            },
        }
    }
}

impl Connection {
    fn decoded(&mut self, decoded: Result<Option<Inbound>, Error>, context: &mut Context<Self>) {
        match decoded {
            Ok(Some(inbound)) => self.forward(inbound, context),
            Ok(None) => {
                tracing::debug!(kernel = %self.kernel, client = self.client.0, "message for an unknown channel dropped")
            }
            Err(error) => self.close(Some(reason(CloseCode::Invalid, &error)), context),
        }
    }

    /// Hands a message to the bridge; while too many are on their way the socket is not read.
    fn forward(&mut self, inbound: Inbound, context: &mut Context<Self>) {
        self.app.metrics.messages_in.count();
        if let Some(why) = guest::objection(self.access, &inbound) {
            return guest::refuse(&inbound, why, self.kernel, &self.queue);
        }
        if inbound.fields.msg_type == "execute_request" {
            self.app.audit.cell(&self.caller, self.kernel, &inbound.message);
        }
        let kib = u32::try_from(inbound.message.size() / 1024 + 1)
            .unwrap_or(INTAKE_KIB)
            .min(INTAKE_KIB);
        let intake = Arc::clone(&self.intake);
        if let Ok(permit) = Arc::clone(&intake).try_acquire_many_owned(kib) {
            self.bridge.client_sent(self.client, inbound, permit);
            return;
        }
        let permit = intake.acquire_many_owned(kib).into_actor(self);
        context.wait(permit.map(|permit, connection, _| {
            if let Ok(permit) = permit {
                connection.bridge.client_sent(connection.client, inbound, permit);
            }
        }));
    }

    fn close(&mut self, reason: Option<CloseReason>, context: &mut Context<Self>) {
        if let Some(reason) = &reason {
            tracing::info!(kernel = %self.kernel, client = self.client.0, ?reason, "closing websocket");
        }
        let close = close(self.session.clone(), reason);
        context.wait(close.into_actor(self).map(|(), _, context| context.stop()));
    }
}

/// Writes what waits for the client until there is an end.
async fn write(mut session: Session, mut reader: Reader, queue: Arc<ClientQueue>, socket: SocketId) {
    let reason = loop {
        match queue.next(socket).await {
            Next::Message(channel, message) => {
                for frame in reader.write(channel, &message) {
                    let written = match frame {
                        Payload::Text(text) => session.text(text).await,
                        Payload::Binary(frame) => session.binary(frame).await,
                    };
                    if written.is_err() {
                        return;
                    }
                }
            }
            Next::Replaced => break named(CloseCode::Normal, "replaced by a newer connection of the same session"),
            Next::End(End::Deleted) => break named(CloseCode::Normal, "kernel deleted"),
            // JupyterLab reconnects on anything but 1000 and 1001.
            Next::End(End::Restarting) => break named(CloseCode::Restart, "the gateway restarts, connect again"),
            Next::End(End::Overflow) => break reason(CloseCode::Again, &Error::SlowClient),
        }
    };
    close(session, Some(reason)).await;
}

async fn close(session: Session, reason: Option<CloseReason>) {
    // Neither a client that is gone nor one that does not read keeps the connection.
    let _ = tokio::time::timeout(CLOSE_WITHIN, session.close(reason)).await;
}

/// What to tell the client about a frame that could not be read; `None` when the connection just broke.
fn reason_for(error: &ProtocolError, limit: usize) -> Option<CloseReason> {
    let too_large = || Some(reason(CloseCode::Size, &Error::MessageTooLarge { limit }));
    let malformed =
        |why: &dyn std::fmt::Display| format!("{} malformed message: {why}", ErrorCode::WebSocketMessageMalformed);
    match error {
        ProtocolError::Overflow => too_large(),
        ProtocolError::Io(error) => match error.get_ref().and_then(|inner| inner.downcast_ref::<PayloadError>()) {
            Some(PayloadError::Overflow) => too_large(),
            Some(_) => None,
            None if error.kind() == io::ErrorKind::InvalidData => {
                Some(named(CloseCode::Invalid, &malformed(&"the frame is not valid")))
            }
            // The only other kind: too many continuation frames.
            None => too_large(),
        },
        other => Some(named(CloseCode::Protocol, &malformed(&other))),
    }
}

fn reason(code: CloseCode, error: &Error) -> CloseReason {
    let error = error.coded();
    let shown = CodedError::from_special(&error.message).unwrap_or(error);
    named(code, &format!("{} {}", shown.code, shown.message))
}

fn named(code: CloseCode, description: &str) -> CloseReason {
    CloseReason {
        code,
        description: Some(description.to_owned()),
    }
}
