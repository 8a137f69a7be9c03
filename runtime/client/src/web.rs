//! One request to a server that is no gateway, such as a provider of logins or the API of Kubernetes.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::Uri;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::endpoint::Endpoint;
use crate::tls::{self, Stream};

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
}

impl Request {
    pub fn new(method: &'static str, url: impl Into<String>) -> Self {
        Self {
            method,
            url: url.into(),
            ..Self::default()
        }
    }

    /// Gives the status and the JSON of the answer, which is null if it has none.
    ///
    /// # Errors
    /// No answer came within eight seconds. The text names the address and the reason.
    pub async fn send(self) -> Result<(u16, Value), String> {
        let answer = tokio::time::timeout(ANSWER_WITHIN, Box::pin(self.exchange())).await;
        let answer = answer.unwrap_or_else(|_| Err("no answer in time".into()));
        answer.map_err(|why| format!("{}: {why}", self.url))
    }

    async fn exchange(&self) -> Result<(u16, Value), Failure> {
        let uri: Uri = self.url.parse()?;
        let mut request = hyper::Request::builder()
            .method(self.method)
            .uri(uri.path_and_query().map_or("/", |target| target.as_str()))
            .header(HOST, uri.authority().map_or("", |host| host.as_str()))
            .header(ACCEPT, "application/json");
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        if let Some((kind, _)) = &self.body {
            request = request.header(CONTENT_TYPE, *kind);
        }
        let body = self.body.as_ref().map(|(_, body)| Bytes::from(body.clone()));
        let request = request.body(Full::new(body.unwrap_or_default()))?;
        let stream = TokioIo::new(self.connect().await?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
        let answer = async move {
            let answer = sender.send_request(request).await?;
            let status = answer.status().as_u16();
            let body = Limited::new(answer.into_body(), MAX_ANSWER).collect().await?;
            Ok((status, serde_json::from_slice(&body.to_bytes()).unwrap_or_default()))
        };
        // The connection ends when the sender is dropped.
        tokio::join!(answer, connection).0
    }

    async fn connect(&self) -> Result<Stream, Failure> {
        let endpoint = Endpoint::parse(&self.url)?;
        let (Some(pem), Some(name)) = (&self.authorities, endpoint.tls_name.clone()) else {
            return Ok(tls::connect(&endpoint, None, None).await?);
        };
        let mut anchors = RootCertStore::empty();
        anchors.add_parsable_certificates(CertificateDer::pem_slice_iter(pem).flatten());
        let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(anchors)
            .with_no_client_auth();
        let stream = TcpStream::connect(&endpoint.authority).await?;
        Ok(Box::new(
            TlsConnector::from(Arc::new(config)).connect(name, stream).await?,
        ))
    }
}
