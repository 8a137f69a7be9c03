//! One request to a server that is no gateway, such as a provider of logins or the API of Kubernetes.

use std::error::Error;
use std::net::IpAddr;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::Uri;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use reqwest::{Body, Proxy, RequestBuilder, redirect};
use serde_json::Value;

use crate::tls;

const ANSWER_WITHIN: Duration = Duration::from_secs(8);
const MAX_ANSWER: usize = 4 << 20;

type Failure = Box<dyn Error + Send + Sync>;

#[derive(Default)]
#[non_exhaustive]
pub struct Request {
    pub method: &'static str,
    pub url: String,
    pub authorization: Option<String>,
    /// The content's type, and the content.
    pub body: Option<(&'static str, String)>,
    /// Certificates in PEM that count in place of the system's authorities.
    pub authorities: Option<Vec<u8>>,
    is_on_site: bool,
}

impl Request {
    pub fn new(method: &'static str, url: impl Into<String>) -> Self {
        Self {
            method,
            url: url.into(),
            ..Self::default()
        }
    }

    /// Marks a server that usually stands beside the cluster, where the site's proxy may not reach it. It is tried directly first.
    #[doc(hidden)]
    #[must_use]
    pub fn on_site(mut self) -> Self {
        self.is_on_site = true;
        self
    }

    /// Gives the status and the JSON of the answer, which is null if it has none. `https_proxy`, `http_proxy` and `no_proxy` apply.
    ///
    /// # Errors
    /// No answer came within eight seconds. The text names the address and the reason.
    pub async fn send(self) -> Result<(u16, Value), String> {
        let answer = tokio::time::timeout(ANSWER_WITHIN, Box::pin(self.exchange(&Matcher::from_env()))).await;
        let answer = answer.unwrap_or_else(|_| Err("no answer in time".into()));
        answer.map_err(|why| format!("{}: {}", self.url, root_cause(&*why)))
    }

    async fn exchange(&self, proxies: &Matcher) -> Result<(u16, Value), Failure> {
        let mut failures = Vec::new();
        for proxy in self.routes(&self.url.parse()?, proxies) {
            match self.build(proxy.as_ref())?.send().await {
                // The server has seen nothing, so even a POST may take the next route.
                Err(error) if error.is_connect() => failures.push(match proxy {
                    Some(proxy) => format!("through the proxy {}: {}", proxy.uri(), root_cause(&error)),
                    None => root_cause(&error),
                }),
                answer => {
                    let (head, body) = hyper::Response::<Body>::from(answer?).into_parts();
                    let body = Limited::new(body, MAX_ANSWER).collect().await?.to_bytes();
                    return Ok((head.status.as_u16(), serde_json::from_slice(&body).unwrap_or_default()));
                }
            }
        }
        Err(failures.join("; ").into())
    }

    /// The routes in the order in which they are tried: through a proxy, or direct. Pure.
    fn routes(&self, uri: &Uri, proxies: &Matcher) -> Vec<Option<Intercept>> {
        match proxies.intercept(uri).filter(|_| !is_loopback(uri)) {
            proxy @ Some(_) if !self.is_on_site => vec![proxy, None],
            // Without TLS the proxy would read the tokens, and its refusal would pass for the server's.
            proxy @ Some(_) if uri.scheme_str() == Some("https") => vec![None, proxy],
            Some(_) | None => vec![None],
        }
    }

    fn build(&self, proxy: Option<&Intercept>) -> Result<RequestBuilder, Failure> {
        // A redirect is not followed, because a form with a client's secret would go along.
        let client = reqwest::Client::builder().redirect(redirect::Policy::none()).no_proxy();
        let mut client = match &self.authorities {
            Some(pem) => client.tls_backend_preconfigured(tls::trusting_only(pem)?),
            None => client
                .tls_backend_preconfigured(tls::trusting_system(None)?)
                .connect_timeout(tls::CONNECT_WITHIN),
        };
        if let Some(proxy) = proxy {
            let (address, password) = (Proxy::all(proxy.uri().to_string())?, proxy.basic_auth().cloned());
            client = client.proxy(password.into_iter().fold(address, Proxy::custom_http_auth));
        }
        let mut request = client.build()?.request(self.method.parse()?, &self.url);
        if let Some(authorization) = &self.authorization {
            request = request.headers([(AUTHORIZATION, authorization.parse()?)].into_iter().collect());
        }
        if let Some((kind, body)) = &self.body {
            request = request.header(CONTENT_TYPE, *kind).body(body.clone());
        }
        Ok(request.header(ACCEPT, "application/json"))
    }
}

fn is_loopback(uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// The outer errors of reqwest name only the step that failed.
fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

#[cfg(test)]
#[path = "web_tests.rs"]
mod tests;
