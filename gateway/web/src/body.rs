//! Request bodies: small JSON objects, or nothing.

use std::future::{Ready, ready};

use actix_web::web::{self, Bytes};
use actix_web::{FromRequest, HttpRequest, dev};
use serde::de::DeserializeOwned;

use crate::Error;

/// Among a server's app data: the most bytes of a body for which the handler names no limit.
pub struct BodyLimit(usize);

impl BodyLimit {
    pub fn new(bytes: usize) -> Self {
        Self(bytes)
    }
}

/// A request's body before it is read. Handlers take it as an argument.
pub struct Body {
    payload: web::Payload,
    limit: usize,
}

impl Body {
    /// Reads the body as JSON; an empty one is an empty object, as Jupyter's clients send it.
    pub async fn json<T: DeserializeOwned>(self) -> Result<T, Error> {
        let limit = self.limit;
        let body = self.bytes(limit).await?;
        let text: &[u8] = if body.trim_ascii().is_empty() { b"{}" } else { &body };
        serde_json::from_slice(text).map_err(|error| Error::BadRequest(format!("request body is not usable: {error}")))
    }

    pub async fn text(self, limit: usize) -> Result<String, Error> {
        let body = self.bytes(limit).await?;
        String::from_utf8(body.into()).map_err(|_| Error::BadRequest("request body is no text".to_owned()))
    }

    pub async fn bytes(self, limit: usize) -> Result<Bytes, Error> {
        let body = self.payload.to_bytes_limited(limit).await;
        let body = body.map_err(|_| Error::BodyTooLarge { limit })?;
        body.map_err(|error| Error::BadRequest(format!("request body cannot be read: {error}")))
    }

    /// Reads a body that has no meaning, so that the connection can be used again.
    pub async fn ignore(self) -> Result<(), Error> {
        let body = self.payload.to_bytes_limited(self.limit).await;
        body.map(drop).map_err(|_| Error::BodyTooLarge { limit: self.limit })
    }
}

impl FromRequest for Body {
    type Error = actix_web::Error;
    type Future = Ready<actix_web::Result<Self>>;

    fn from_request(request: &HttpRequest, payload: &mut dev::Payload) -> Self::Future {
        let &BodyLimit(limit) = request.app_data().expect("invariant: the server is built with a limit");
        let payload = web::Payload::from_request(request, payload).into_inner();
        ready(payload.map(|payload| Self { payload, limit }))
    }
}
