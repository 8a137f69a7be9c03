//! Connections to gateways, and which of them are used again.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::Full;
use hyper::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::runtime;

use super::endpoint::Endpoint;
use super::tls::{self, Stream};

/// Less than the five seconds after which a gateway closes an idle connection.
const IDLE_FOR: Duration = Duration::from_secs(2);
/// Idle connections to one gateway.
const MAX_IDLE: usize = 8;

type HttpClient = hyper_util::client::legacy::Client<Connector, Full<Bytes>>;

/// Whether a request may travel on a connection that an earlier one has left open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reuse {
    Allowed,
    Never,
}

#[derive(Debug, Default)]
pub(super) struct Pool {
    /// A certificate in DER that counts whatever names it has.
    pub(super) certificate: Option<Arc<[u8]>>,
    /// A connection works only while the runtime that opened it runs, so another runtime begins a new pool.
    open: Mutex<Option<(runtime::Id, HttpClient)>>,
}

impl Pool {
    pub(super) fn trusting(certificate: &[u8]) -> Self {
        Self {
            certificate: Some(certificate.into()),
            ..Self::default()
        }
    }

    pub(super) fn client(&self, reuse: Reuse) -> HttpClient {
        let build = |idle| {
            let certificate = self.certificate.clone();
            hyper_util::client::legacy::Client::builder(TokioExecutor::new())
                .pool_max_idle_per_host(idle)
                .pool_idle_timeout(IDLE_FOR)
                .pool_timer(TokioTimer::new())
                .build(Connector { certificate, reuse })
        };
        if reuse == Reuse::Never {
            return build(0);
        }
        let current = runtime::Handle::current().id();
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.take_if(|(runtime, _)| *runtime != current);
        open.get_or_insert_with(|| (current, build(MAX_IDLE))).1.clone()
    }
}

#[derive(Clone, Debug)]
pub(super) struct Connector {
    certificate: Option<Arc<[u8]>>,
    reuse: Reuse,
}

impl tower_service::Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, gateway: Uri) -> Self::Future {
        let Self { certificate, reuse } = self.clone();
        Box::pin(async move {
            let endpoint = Endpoint::parse(&gateway.to_string()).map_err(io::Error::other)?;
            // A machine that has vanished closes nothing. Its idle connection must fail as soon as a new one would.
            let acknowledge_within = (reuse == Reuse::Allowed).then_some(tls::CONNECT_WITHIN);
            tls::connect(&endpoint, certificate, acknowledge_within)
                .await
                .map(TokioIo::new)
        })
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}
