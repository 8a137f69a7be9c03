//! TLS without an authority, for clusters whose admin has made no certificates.
//!
//! Each process makes a certificate of its own, and no peer checks it. The proofs of the handshake cover the TLS session, so a node that
//! knows the secret shows that it is at the other end of this very session. An attacker in between would have two sessions, and no proof
//! that fits either.

use std::io;
use std::sync::{Arc, LazyLock};

use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{ClientConfig, DigitallySignedStruct, Error, ServerConfig, SignatureScheme};

use crate::tls::{Context, provider};

/// The first byte of a TLS connection.
pub(crate) const TLS_MARK: u8 = 0x16;

const NAME: &str = "nbos";

/// Made at the first use, because most clusters on one machine never need it. The library then gathers entropy, which must not hold up
/// the heartbeats of a busy node.
pub(crate) async fn context() -> io::Result<Context> {
    static CONTEXT: LazyLock<Context> =
        LazyLock::new(|| make().expect("invariant: the provider can make a key, and supports it in TLS 1.3"));
    Ok(tokio::task::spawn_blocking(|| CONTEXT.clone()).await?)
}

fn make() -> Result<Context, Box<dyn std::error::Error>> {
    let own = rcgen::generate_simple_self_signed([NAME.to_owned()])?;
    let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
    let server = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], key.into())?;
    let client = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertificate(provider().signature_verification_algorithms)))
        .with_no_client_auth();
    Ok(Context {
        acceptor: Arc::new(server).into(),
        connector: Arc::new(client).into(),
        server_name: ServerName::try_from(NAME)?,
    })
}

#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
