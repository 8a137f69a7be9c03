//! TLS to a gateway: which certificates are believed.

use std::fmt::Debug;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::crypto::{self, WebPkiSupportedAlgorithms, aws_lc_rs};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{self, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

use super::endpoint::Endpoint;

/// A gateway on a reachable machine accepts within a round trip; one that does not is passed over for the next.
pub(super) const CONNECT_WITHIN: Duration = Duration::from_secs(3);

/// A connection with or without TLS.
pub(super) type Stream = Box<dyn Io>;

pub(super) trait Io: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin> Io for T {}

/// `known` is a certificate in DER that counts whatever names it has. The connection breaks if the peer's machine takes longer than
/// `acknowledge_within` to acknowledge what is sent.
pub(super) async fn connect(
    endpoint: &Endpoint,
    known: Option<Arc<[u8]>>,
    acknowledge_within: Option<Duration>,
) -> io::Result<Stream> {
    let opened = tokio::time::timeout(CONNECT_WITHIN, Box::pin(open(endpoint, known, acknowledge_within))).await;
    opened.map_err(|_| io::Error::other(format!("no connection within {} s", CONNECT_WITHIN.as_secs())))?
}

async fn open(
    endpoint: &Endpoint,
    known: Option<Arc<[u8]>>,
    acknowledge_within: Option<Duration>,
) -> io::Result<Stream> {
    let stream = TcpStream::connect(&endpoint.authority).await?;
    // Requests are small and waited for.
    let _ = stream.set_nodelay(true);
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(&stream).set_tcp_user_timeout(acknowledge_within);
    let Some(name) = endpoint.tls_name.clone() else {
        return Ok(Box::new(stream));
    };
    let config = trusting_system(known).map_err(io::Error::other)?;
    let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
    Ok(Box::new(stream))
}

pub(super) fn trusting_system(known: Option<Arc<[u8]>>) -> Result<ClientConfig, rustls::Error> {
    let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
    let (mut config, verifier) = (trusting_only(&[])?, Verifier { known, algorithms });
    config.dangerous().set_certificate_verifier(Arc::new(verifier));
    Ok(config)
}

/// `pem` has the certificates of the authorities.
pub(super) fn trusting_only(pem: &[u8]) -> Result<ClientConfig, rustls::Error> {
    let mut anchors = RootCertStore::empty();
    anchors.add_parsable_certificates(CertificateDer::pem_slice_iter(pem).flatten());
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let config = config.with_safe_default_protocol_versions()?;
    Ok(config.with_root_certificates(anchors).with_no_client_auth())
}

/// The system's authorities, or those of `SSL_CERT_FILE`, as they are and as anchors.
fn authorities() -> &'static (Vec<CertificateDer<'static>>, RootCertStore) {
    static LOADED: OnceLock<(Vec<CertificateDer<'static>>, RootCertStore)> = OnceLock::new();
    LOADED.get_or_init(|| {
        let (certificates, mut anchors) = (rustls_native_certs::load_native_certs().certs, RootCertStore::empty());
        anchors.add_parsable_certificates(certificates.iter().cloned());
        (certificates, anchors)
    })
}

#[derive(Debug)]
struct Verifier {
    known: Option<Arc<[u8]>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.known.as_deref() != Some(shown) {
            let (parsed, (certificates, anchors)) = (ParsedCertificate::try_from(shown)?, authorities());
            // `openssl req -x509` marks a self-signed certificate as an authority, and rustls takes none of those for a server's.
            if !certificates.iter().any(|trusted| trusted == shown) {
                rustls::client::verify_server_cert_signed_by_trust_anchor(
                    &parsed,
                    anchors,
                    between,
                    now,
                    self.algorithms.all,
                )?;
            }
            rustls::client::verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, shown, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, shown, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
