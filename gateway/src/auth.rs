//! Who is asking. This file and `browser` find the token of a request, and `chain` asks one authenticator after the other whose it is.

mod authenticator;
mod browser;
mod chain;
mod hub;
mod logins;
mod named_tokens;
mod provider;
mod revocation;
mod ticket;

use std::fmt;
use std::future::ready;
use std::sync::Arc;

use actix_web::http::header::{AUTHORIZATION, HeaderMap};
use actix_web::http::{Method, Uri};
use actix_web::web;
use nbos_protocol::internal::ADMIN;
use nbos_web::{Error, Proof};
use serde::Deserialize;
use subtle::ConstantTimeEq;
use tokio::sync::watch;

pub use self::authenticator::{Authentication, Authenticator, Credentials, Identity};
pub(crate) use self::browser::{Entrance, HOST_ONLY, LOGIN, Source, check_page, cookies, from_own_form, local};
pub(crate) use self::chain::Authenticators;
pub(crate) use self::logins::Attempt;
pub(crate) use self::named_tokens::new_token;
pub use self::provider::LoginOptions;
pub(crate) use self::ticket::Ticket;

/// The cluster's own token, which is the admin's. Never printed. All clones see its replacement.
#[derive(Clone)]
pub(crate) struct Token(watch::Sender<Arc<str>>);

#[derive(Deserialize)]
struct TokenQuery {
    token: Option<String>,
}

impl Token {
    pub(crate) fn new(secret: &str) -> Self {
        Self(watch::Sender::new(Arc::from(secret)))
    }

    pub(crate) fn replace(&self, secret: &str) {
        if !self.matches(secret) {
            self.0.send_replace(Arc::from(secret));
        }
    }

    /// Returns when the token is replaced by another one.
    async fn replaced(&self) {
        // The channel stays open, because this is a sender.
        let _ = self.0.subscribe().changed().await;
    }

    fn secret(&self) -> Arc<str> {
        Arc::clone(&self.0.borrow())
    }

    /// The token that a request shows: `?token=` (browsers cannot set headers on a WebSocket; it wins as in kernel_gateway),
    /// `Authorization: token T` or `Authorization: Bearer T`. Without one, the login cookie counts for the gateway's own pages.
    fn shown(&self, method: &Method, uri: &Uri, headers: &HeaderMap) -> Result<String, Error> {
        if let Some(offered) = query_token(uri).or_else(|| header_token(headers)) {
            return Ok(offered);
        }
        match self.of_browser(headers) {
            Some(kept) => browser::from_own_page(method, headers).map(|()| kept),
            None => Err(browser::foreign_origin(headers).map_or(Error::Unauthorized, Error::ForeignOrigin)),
        }
    }

    /// The check of a cluster that has no other token.
    #[cfg(test)]
    fn check(&self, method: &Method, uri: &Uri, headers: &HeaderMap) -> Result<(), Error> {
        self.matches(&self.shown(method, uri, headers)?)
            .then_some(())
            .ok_or(Error::Unauthorized)
    }

    /// Takes the same time for every wrong token of the right length. An empty secret lets no request in.
    pub(crate) fn matches(&self, offered: &str) -> bool {
        let secret = self.secret();
        !secret.is_empty() && bool::from(secret.as_bytes().ct_eq(offered.as_bytes()))
    }
}

impl Authenticator for Token {
    fn authenticate<'a>(&'a self, request: Credentials<'a>) -> Authentication<'a> {
        let is_shown = request.token().is_some_and(|token| self.matches(token));
        Box::pin(ready(Ok(is_shown.then(|| Identity {
            is_admin: true,
            ..Identity::by_token(ADMIN, Proof::Cluster)
        }))))
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

fn query_token(uri: &Uri) -> Option<String> {
    let query = web::Query::<TokenQuery>::from_query(uri.query().unwrap_or_default()).ok();
    query.and_then(|query| query.into_inner().token)
}

fn header_token(headers: &HeaderMap) -> Option<String> {
    let value = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.trim().split_once(' ')?;
    let known = scheme.eq_ignore_ascii_case("token") || scheme.eq_ignore_ascii_case("bearer");
    known.then(|| token.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;

    use super::*;

    fn check(uri: &str, headers: &[(&'static str, &str)]) -> Result<(), Error> {
        let mut request = TestRequest::with_uri(uri);
        for (name, value) in headers {
            request = request.insert_header((*name, *value));
        }
        let request = request.to_http_request();
        Token::new("s3cret+/=").check(request.method(), request.uri(), request.headers())
    }

    #[test]
    fn the_three_ways_to_show_a_token_work() {
        assert!(check("/api?token=s3cret%2B%2F%3D", &[]).is_ok());
        assert!(check("/api", &[("authorization", "token s3cret+/=")]).is_ok());
        assert!(check("/api", &[("authorization", "Bearer s3cret+/=")]).is_ok());
        assert!(check("/api", &[("authorization", "TOKEN  s3cret+/=")]).is_ok());
    }

    #[test]
    fn anything_else_is_refused() {
        assert!(matches!(check("/api", &[]), Err(Error::Unauthorized)));
        assert!(matches!(check("/api?token=", &[]), Err(Error::Unauthorized)));
        assert!(matches!(
            check("/api", &[("authorization", "Basic s3cret+/=")]),
            Err(Error::Unauthorized)
        ));
        assert!(matches!(
            check("/api", &[("authorization", "token s3cret")]),
            Err(Error::Unauthorized)
        ));
        let both = check("/api?token=wrong", &[("authorization", "token s3cret+/=")]);
        assert!(matches!(both, Err(Error::Unauthorized)), "the query wins");
        let request = TestRequest::with_uri("/api?token=").to_http_request();
        let empty = Token::new("").check(&Method::GET, request.uri(), request.headers());
        assert!(empty.is_err());
    }

    #[test]
    fn a_foreign_page_without_token_is_named() {
        let foreign = check("/api", &[("origin", "https://evil.example"), ("host", "gw:8888")]);
        assert!(matches!(foreign, Err(Error::ForeignOrigin(_))));
        let own = check("/api", &[("origin", "http://gw:8888"), ("host", "gw:8888")]);
        assert!(matches!(own, Err(Error::Unauthorized)));
        let with_token = check(
            "/api",
            &[("origin", "https://lab.example"), ("authorization", "token s3cret+/=")],
        );
        assert!(with_token.is_ok());
    }
}
