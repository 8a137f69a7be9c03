//! TLS for clients, from the PEM files of `[gateway] tls`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use nbos_web::Error;
use parking_lot::RwLock;
use serde::Deserialize;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::{ClientHello, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tls {
    /// A PEM file with the certificate chain, the gateway's own certificate first.
    pub cert: PathBuf,
    /// A PEM file with the private key, without a passphrase.
    pub key: PathBuf,
}

/// The certificate that new connections get.
#[derive(Debug)]
pub(crate) struct Certificate {
    files: Tls,
    current: RwLock<Arc<CertifiedKey>>,
}

impl Tls {
    /// The gateway's own certificate in DER, once both files are known to be usable.
    ///
    /// # Errors
    /// [`Error::Tls`]
    pub fn certificate(&self) -> Result<Vec<u8>, Error> {
        self.certified()?;
        Ok(self.chain()?[0].to_vec())
    }

    fn certified(&self) -> Result<CertifiedKey, Error> {
        let chain = self.chain()?;
        // The parser's own words may quote a line of the key.
        let key = PrivateKeyDer::from_pem_slice(&read(&self.key)?)
            .map_err(|_| bad(&self.key, &"it holds no key in PEM without a passphrase"))?;
        CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider()).map_err(|error| bad(&self.key, &error))
    }

    /// Not empty.
    fn chain(&self) -> Result<Vec<CertificateDer<'static>>, Error> {
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(&self.cert)?).collect();
        chain
            .ok()
            .filter(|chain| !chain.is_empty())
            .ok_or_else(|| bad(&self.cert, &"it holds no certificate in PEM"))
    }
}

impl Certificate {
    pub(crate) fn read(files: &Tls) -> Result<Arc<Self>, Error> {
        let (files, current) = (files.clone(), RwLock::new(Arc::new(files.certified()?)));
        Ok(Arc::new(Self { files, current }))
    }

    pub(crate) fn reload(&self) -> Result<(), Error> {
        let certified = self.files.certified()?;
        *self.current.write() = Arc::new(certified);
        Ok(())
    }

    pub(crate) fn server(self: Arc<Self>) -> ServerConfig {
        ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("invariant: the provider supports the default protocol versions")
            .with_no_client_auth()
            .with_cert_resolver(self)
    }
}

impl ResolvesServerCert for Certificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.current.read()))
    }
}

/// Editors on Windows put a byte-order mark in front.
fn read(path: &Path) -> Result<Vec<u8>, Error> {
    let bytes = std::fs::read(path).map_err(|error| bad(path, &error))?;
    Ok(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&bytes).to_vec())
}

fn bad(path: &Path, why: &dyn ToString) -> Error {
    Error::Tls {
        path: path.display().to_string(),
        why: why.to_string(),
    }
}
