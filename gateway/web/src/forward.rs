//! Passes a request on to a server that runs a user's code, without the caller's login, and streams the answer back.

use std::io;

use actix_web::body::{BodyStream, SizedStream};
use actix_web::http::{Method, StatusCode, Version, header};
use actix_web::web::{Bytes, BytesMut, Payload};
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder};
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use http_body_util::{BodyExt, Either, Empty, StreamBody};
use hyper::body::Frame;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::oneshot;

/// Headers about one connection: RFC 9110, 7.6.1.
const HOP_BY_HOP: &str = "connection expect keep-alive proxy-connection te trailer transfer-encoding upgrade";

/// Beginnings of headers that may have the caller's login, also as a proxy in front of the gateway has written it.
const LOGIN: &str = "authorization cookie proxy-authorization referer x-forwarded- x-auth-request- x-amzn-oidc- \
    x-goog-iap- x-ms-token- x-pomerium- cf-access-";

/// Headers of an answer that would act on the gateway's whole origin, or on a proxy in front of it.
const OF_THE_ORIGIN: &str = "set-cookie clear-site-data strict-transport-security alt-svc nel report-to \
    service-worker-allowed www-authenticate x-accel-redirect";

/// The most bytes of a WebSocket that are read at once.
const READ_BYTES: usize = 16 << 10;

/// Whether a request opens a WebSocket.
pub fn is_upgrade(request: &HttpRequest) -> bool {
    let upgrade = request.headers().get(header::UPGRADE);
    upgrade.is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// The request's query with its `?`, without the caller's token. Empty if nothing is left.
pub fn query_without_token(request: &HttpRequest) -> String {
    let parts = request.query_string().split('&');
    let is_token = |part: &&str| form_urlencoded::parse(part.as_bytes()).any(|(name, _)| name == "token");
    match parts.filter(|part| !is_token(part)).collect::<Vec<_>>().join("&") {
        rest if rest.is_empty() => rest,
        rest => format!("?{rest}"),
    }
}

/// Sends a request over a new HTTP/1.1 connection, and returns when the head of the answer is there. The caller sets the deadline.
///
/// `path` has no query. The headers in `added` replace those of the caller, and an empty value removes one.
pub async fn forward(
    request: &HttpRequest,
    payload: Payload,
    path: &str,
    added: &[(&'static str, &str)],
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> io::Result<HttpResponse> {
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(io::Error::other)?;
    let (body, frames) = if is_upgrade(request) {
        (Either::Left(Empty::<Bytes>::new()), Some(payload))
    } else if has_body(request) {
        let parts = payload.map_ok(Frame::data);
        let parts = parts.map_err(|error| io::Error::other(error.to_string()));
        (Either::Right(StreamBody::new(parts)), None)
    } else {
        (Either::Left(Empty::new()), None)
    };
    let outgoing = head(request, path, added).body(body).map_err(io::Error::other)?;
    // The connection ends when the answer has been read or dropped.
    actix_web::rt::spawn(connection.with_upgrades());
    let answer = sender.send_request(outgoing).await.map_err(io::Error::other)?;
    let status = StatusCode::from_u16(answer.status().as_u16()).map_err(io::Error::other)?;
    let mut response = HttpResponseBuilder::new(status);
    let mut length = None;
    for (name, value) in answer.headers() {
        if name == "content-length" {
            length = value.to_str().ok().and_then(|text| text.parse::<u64>().ok());
        } else if !is_listed(HOP_BY_HOP, name.as_str()) && !is_listed(OF_THE_ORIGIN, name.as_str()) {
            response.append_header((name.as_str(), value.as_bytes()));
        }
    }
    Ok(match (status, frames, length) {
        (StatusCode::SWITCHING_PROTOCOLS, Some(frames), _) => {
            let server = hyper::upgrade::on(answer).await.map_err(io::Error::other)?;
            let frames = BodyStream::new(exchange(frames, server));
            response.upgrade("websocket").body(frames)
        }
        (StatusCode::SWITCHING_PROTOCOLS, None, _) => return Err(io::Error::other("it changed the protocol unasked")),
        (StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED, ..) => response.finish(),
        (_, _, Some(length)) => response.body(SizedStream::new(length, answer.into_body().into_data_stream())),
        (_, _, None) => response.body(BodyStream::new(answer.into_body().into_data_stream())),
    })
}

fn has_body(request: &HttpRequest) -> bool {
    let has = |name| request.headers().contains_key(name);
    // HTTP/2 needs neither header.
    let may_stream = request.version() == Version::HTTP_2 && request.method() != Method::GET;
    has(header::CONTENT_LENGTH) || has(header::TRANSFER_ENCODING) || may_stream && has(header::CONTENT_TYPE)
}

fn head(request: &HttpRequest, path: &str, added: &[(&'static str, &str)]) -> hyper::http::request::Builder {
    let target = format!("{path}{}", query_without_token(request));
    let mut head = hyper::Request::builder().method(request.method().as_str()).uri(target);
    for (name, value) in request.headers() {
        let name = name.as_str();
        let is_login = LOGIN.split(' ').any(|beginning| name.starts_with(beginning));
        if !is_login && !is_listed(HOP_BY_HOP, name) && added.iter().all(|(replaced, _)| *replaced != name) {
            head = head.header(name, value.as_bytes());
        }
    }
    for (name, value) in added.iter().filter(|(_, value)| !value.is_empty()) {
        head = head.header(*name, *value);
    }
    match is_upgrade(request) {
        true => head.header("connection", "Upgrade").header("upgrade", "websocket"),
        false => head,
    }
}

fn is_listed(list: &str, name: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}

/// Gives the bytes that the server sends, and meanwhile sends it those of the client. The end of either direction ends both.
fn exchange(mut from_client: Payload, server: Upgraded) -> impl Stream<Item = io::Result<Bytes>> {
    let (reader, mut writer) = tokio::io::split(TokioIo::new(server));
    let (mut sending, ended) = oneshot::channel::<()>();
    actix_web::rt::spawn(async move {
        let send = async {
            while let Some(Ok(bytes)) = from_client.next().await {
                if writer.write_all(&bytes).await.is_err() || writer.flush().await.is_err() {
                    // The server's last words are still to be read.
                    std::future::pending::<()>().await;
                }
            }
        };
        tokio::select! {
            () = send => {}
            () = sending.closed() => {}
        }
    });
    let received = stream::try_unfold(reader, |mut reader| async move {
        let mut bytes = BytesMut::with_capacity(READ_BYTES);
        let length = reader.read_buf(&mut bytes).await?;
        Ok::<_, io::Error>((length > 0).then(|| (bytes.freeze(), reader)))
    });
    received.take_until(ended)
}
