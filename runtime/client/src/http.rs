//! Requests to the first gateway that answers.

use std::error::Error as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::{Method, Request, Response};
use hyper_util::client::legacy::connect::capture_connection;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::endpoint::Endpoint;
use super::error::Error;
use super::pool::{Pool, Reuse};
use super::tls::{self, Stream};

/// Listings take milliseconds; a cluster that is electing a leader answers within seconds.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// Starting and restarting a kernel: what Jupyter's own GatewayClient waits by default.
pub(super) const START_WITHIN: Duration = Duration::from_secs(42);
/// Moving a replica: above what the cluster gives it.
pub(super) const MOVE_WITHIN: Duration = Duration::from_secs(690);
/// No answer of the REST API comes near this.
const MAX_BODY: usize = 64 * 1024 * 1024;

/// The gateways of one cluster and its token. Cheap to clone; a request goes to the gateway that answered last.
#[derive(Clone, Debug)]
pub struct Client {
    endpoints: Arc<[Endpoint]>,
    token: Arc<str>,
    pool: Arc<Pool>,
    preferred: Arc<AtomicUsize>,
}

/// What a route answered.
#[derive(Debug)]
pub(super) struct Answer {
    url: String,
    what: String,
    pub(super) body: Bytes,
}

/// An answer whose body has yet to be read.
pub(super) struct Opened {
    pub(super) url: String,
    pub(super) response: Response<Incoming>,
    /// Ends with the error to give when the request's time is over.
    deadline: BoxFuture<'static, Error>,
}

/// The client of a node that knows no gateway's address. Each of its requests fails, and says that.
pub fn client_without_gateways() -> Client {
    Client {
        endpoints: Arc::new([]),
        token: "".into(),
        pool: Arc::default(),
        preferred: Arc::default(),
    }
}

impl Client {
    /// A client of several gateways (`http://HOST:PORT`), of which the first is tried first.
    pub fn new<'a>(urls: impl IntoIterator<Item = &'a str>, token: &str) -> Result<Self, Error> {
        let endpoints = urls.into_iter().map(Endpoint::parse).collect::<Result<Arc<[_]>, _>>()?;
        if endpoints.is_empty() {
            return Err(Error::BadUrl {
                url: String::new(),
                why: "the cluster has no gateway",
            });
        }
        Ok(Self {
            endpoints,
            token: token.into(),
            pool: Arc::default(),
            preferred: Arc::default(),
        })
    }

    /// A client of one gateway.
    pub fn at(url: &str, token: &str) -> Result<Self, Error> {
        Self::new([url], token)
    }

    /// Believes a gateway that shows this very certificate, given in DER, whatever names it has. Others need an authority of the system.
    #[must_use]
    pub fn trusting(self, certificate: &[u8]) -> Self {
        Self {
            pool: Arc::new(Pool::trusting(certificate)),
            ..self
        }
    }

    /// `GET`s JSON. Like every call here it fails rather than wait longer than `within` for an answer.
    pub async fn get(&self, path: &str, within: Duration) -> Result<Value, Error> {
        self.request(Method::GET, path, None, within).await?.json()
    }

    /// `POST`s JSON, and gives the JSON answer: null when it is empty.
    pub async fn post(&self, path: &str, body: &Value, within: Duration) -> Result<Value, Error> {
        let answer = self.request(Method::POST, path, Some(body), within).await?;
        if answer.body.is_empty() {
            Ok(Value::Null)
        } else {
            answer.json()
        }
    }

    /// `GET`s a listing as a type.
    pub(super) async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        self.request(Method::GET, path, None, ANSWER_WITHIN).await?.json()
    }

    /// `PUT`s JSON.
    pub(super) async fn put(&self, path: &str, body: &Value, within: Duration) -> Result<(), Error> {
        self.request(Method::PUT, path, Some(body), within).await.map(drop)
    }

    pub(super) async fn delete(&self, path: &str, within: Duration) -> Result<(), Error> {
        self.request(Method::DELETE, path, None, within).await.map(drop)
    }

    /// Opens a connection to the preferred gateway, or to the next gateway that accepts.
    pub(super) async fn dial(&self) -> Result<(Stream, Endpoint), Error> {
        let connect = |endpoint: Endpoint| async move {
            match tls::connect(&endpoint, self.pool.certificate.clone(), None).await {
                Ok(stream) => Ok((stream, endpoint)),
                Err(error) => Err(unreachable(endpoint.url(), &error)),
            }
        };
        self.at_first_reachable(connect).await
    }

    async fn at_first_reachable<T, F>(&self, attempt: impl Fn(Endpoint) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let count = self.endpoints.len();
        let first = self.preferred.load(Ordering::Relaxed);
        let mut failure = None;
        for index in (first..first + count).map(|index| index % count) {
            match Box::pin(attempt(self.endpoints[index].clone())).await {
                Err(error @ Error::Unreachable { .. }) => failure = failure.or(Some(error)),
                outcome => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return outcome;
                }
            }
        }
        Err(failure.unwrap_or_else(|| Error::BadUrl {
            url: String::new(),
            why: "this node's configuration names no gateway",
        }))
    }

    /// Makes the next request go to another gateway, because this one accepts connections but does not answer.
    pub(super) fn avoid_current(&self) {
        self.preferred.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn token(&self) -> &str {
        &self.token
    }

    pub(super) async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        within: Duration,
    ) -> Result<Answer, Error> {
        let opened = self.open(&method, path, body, within).await?;
        self.read_answer(opened, format!("{method} {path}")).await
    }

    /// Sends a request, and gives the beginning of an answer that is no refusal.
    pub(super) async fn open(
        &self,
        method: &Method,
        path: &str,
        body: Option<&Value>,
        within: Duration,
    ) -> Result<Opened, Error> {
        let body = body.map(|body| Bytes::from(body.to_string())).unwrap_or_default();
        self.open_with(method, path, &body, within).await
    }

    /// As [`Self::open`], with any bytes as the body.
    pub(super) async fn open_with(
        &self,
        method: &Method,
        path: &str,
        body: &Bytes,
        within: Duration,
    ) -> Result<Opened, Error> {
        let send = |reuse| self.at_first_reachable(move |at| self.send(at, reuse, method, path, body.clone(), within));
        // When an old connection breaks, it is unknown whether its gateway died before or after it acted. Only a GET can be sent
        // again then: a PUT may append to a file, and a second DELETE is refused. All others take a new connection.
        let first = if method == Method::GET {
            Reuse::Allowed
        } else {
            Reuse::Never
        };
        let mut sent = send(first).await;
        if first == Reuse::Allowed && matches!(sent, Err(Error::Broken { .. })) {
            sent = send(Reuse::Never).await;
        }
        if let Err(Error::Broken { .. } | Error::Timeout { .. }) = sent {
            self.avoid_current();
        }
        self.unless_refused(sent?, &format!("{method} {path}")).await
    }

    pub(super) async fn unless_refused(&self, opened: Opened, what: &str) -> Result<Opened, Error> {
        let status = opened.response.status();
        if status.is_success() {
            return Ok(opened);
        }
        let Answer { url, what, body } = self.read_answer(opened, what.to_owned()).await?;
        Err(Error::Refused {
            url,
            what,
            status: status.as_u16(),
            message: message_of(&body),
        })
    }

    async fn send(
        &self,
        endpoint: Endpoint,
        reuse: Reuse,
        method: &Method,
        path: &str,
        body: Bytes,
        within: Duration,
    ) -> Result<Opened, Error> {
        let url = endpoint.url();
        let request = Request::builder()
            .method(method)
            .uri(format!("{url}{path}"))
            .header(HOST, &endpoint.authority)
            .header(AUTHORIZATION, format!("token {}", self.token))
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(body));
        let mut request = request.map_err(|error| broken(&url, &error))?;
        let (mut connection, silent) = (capture_connection(&mut request), url.clone());
        // Connecting has a limit of its own, so that the next gateway gets the whole time.
        let mut deadline: BoxFuture<'static, Error> = Box::pin(async move {
            drop(connection.wait_for_connection_metadata().await);
            tokio::time::sleep(within).await;
            Error::Timeout { url: silent, within }
        });
        let response = tokio::select! {
            biased;
            response = self.pool.client(reuse).request(request) => response,
            late = &mut deadline => return Err(late),
        };
        match response {
            Ok(response) => Ok(Opened {
                url,
                response,
                deadline,
            }),
            // The pool's own message names only the step that failed.
            Err(error) if error.is_connect() => Err(unreachable(url, error.source().unwrap_or(&error))),
            Err(error) => Err(broken(&url, error.source().unwrap_or(&error))),
        }
    }

    pub(super) async fn read_answer(
        &self,
        Opened {
            url,
            response,
            deadline,
        }: Opened,
        what: String,
    ) -> Result<Answer, Error> {
        let body = tokio::select! {
            biased;
            body = Limited::new(response.into_body(), MAX_BODY).collect() => body.map_err(|error| broken(&url, &*error)),
            late = deadline => Err(late),
        };
        let body = body.inspect_err(|_| self.avoid_current())?.to_bytes();
        Ok(Answer { url, what, body })
    }
}

impl Opened {
    /// The caller ends the wait itself.
    pub(super) fn without_deadline(url: String, response: Response<Incoming>) -> Self {
        let deadline = Box::pin(std::future::pending());
        Self {
            url,
            response,
            deadline,
        }
    }
}

impl Answer {
    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.body).map_err(|error| Error::Unexpected {
            url: self.url.clone(),
            what: self.what.clone(),
            why: error.to_string(),
        })
    }
}

fn unreachable(url: String, why: &dyn std::error::Error) -> Error {
    let why = why.to_string();
    Error::Unreachable { url, why }
}

pub(super) fn broken(url: &str, why: &dyn std::error::Error) -> Error {
    let (url, why) = (url.to_owned(), why.to_string());
    Error::Broken { url, why }
}

/// Jupyter's errors are `{"message": …, "reason": …}`, and ours have a `code` too; anything else is shown as it is, shortened.
pub(super) fn message_of(body: &[u8]) -> String {
    let parsed: Option<Value> = serde_json::from_slice(body).ok();
    let message = parsed.as_ref().and_then(|value| value.get("message")?.as_str());
    let code = parsed.as_ref().and_then(|value| value.get("code")?.as_str());
    match message {
        Some(message) if !message.is_empty() => match code.filter(|code| !message.contains(code)) {
            Some(code) => format!("{message} [{code}]"),
            None => message.to_owned(),
        },
        _ => String::from_utf8_lossy(body).chars().take(200).collect(),
    }
}

#[cfg(test)]
#[path = "http_tests.rs"]
mod tests;
