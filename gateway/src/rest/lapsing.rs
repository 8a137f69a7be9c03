//! Cuts WebSockets and streams of events when their login ends, whichever handler has opened them.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::dev::ServiceResponse;
use actix_web::http::StatusCode;
use actix_web::http::header::CONTENT_TYPE;
use actix_web::web::Bytes;
use actix_web::{HttpMessage, HttpRequest};
use futures_util::future::{Fuse, FutureExt, LocalBoxFuture};
use nbos_web::{Caller, Error, Proof};

/// The pause after a check that had no answer.
const PAUSE: Duration = Duration::from_secs(1);

struct Lapsing {
    body: BoxBody,
    lapsed: Fuse<LocalBoxFuture<'static, ()>>,
}

pub(super) fn guard(response: ServiceResponse) -> ServiceResponse {
    let (request, kind) = (response.request().clone(), response.headers().get(CONTENT_TYPE));
    let is_endless = response.status() == StatusCode::SWITCHING_PROTOCOLS
        || kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream"));
    // A kernel's WebSocket closes itself, and tells its client why.
    let is_guarded = is_endless && !request.path().starts_with("/api/kernels/");
    let caller = request
        .extensions()
        .get::<Caller>()
        .filter(|it| is_guarded && !it.has_cluster_token())
        .cloned();
    let Some(caller) = caller else { return response };
    let lapsed = until_lapsed(caller, request).boxed_local().fuse();
    response.map_body(|_, body| BoxBody::new(Lapsing { body, lapsed }))
}

async fn until_lapsed(caller: Caller, request: HttpRequest) {
    let app = super::app(&request);
    let mut states = app.cluster.watch();
    let removed = async {
        let (Proof::Named(hash) | Proof::Proxy(hash)) = caller.proof else {
            return false;
        };
        states
            .wait_for(|state| !state.people.tokens.contains_key(&hash))
            .await
            .is_ok()
    };
    let ended = async {
        // An admin watches the cluster's events most of all while the control nodes are away. A shell must not outlast its token so.
        while let Error::Refused(_) = app.authenticators.lapsed(&caller, &request).await
            && !request.path().starts_with("/terminals/")
        {
            tokio::time::sleep(PAUSE).await;
        }
    };
    tokio::select! {
        true = removed => {}
        () = ended => {}
    }
}

impl MessageBody for Lapsing {
    type Error = Box<dyn std::error::Error>;

    fn size(&self) -> BodySize {
        self.body.size()
    }

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Self::Error>>> {
        match self.lapsed.poll_unpin(context) {
            // Only an error ends both directions at once.
            Poll::Ready(()) => Poll::Ready(Some(Err("the login has ended".into()))),
            Poll::Pending => Pin::new(&mut self.body).poll_next(context),
        }
    }
}
