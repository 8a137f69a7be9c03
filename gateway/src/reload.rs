//! The parts of a gateway that change while it runs: its certificate, the cluster's token, and the lists of admins and proxies.

use std::sync::Arc;

use nbos_protocol::users::Users;
use nbos_web::Error;
use tokio::sync::watch;

use crate::auth::Token;
use crate::tls::Certificate;

/// Changes a running gateway. Cheap to clone.
#[derive(Clone)]
pub struct Reloader {
    pub(crate) token: Token,
    pub(crate) users: watch::Sender<Arc<Users>>,
    pub(crate) certificate: Option<Arc<Certificate>>,
}

impl Reloader {
    /// Reads the certificate's files again, and takes this token and the `admins` and `proxies` of `users`. Connections to kernels that
    /// were opened with another token of the cluster are closed.
    ///
    /// # Errors
    /// [`Error::Tls`]. Nothing has changed then.
    pub fn reload(&self, token: &str, users: Users) -> Result<(), Error> {
        if let Some(certificate) = &self.certificate {
            certificate.reload()?;
        }
        self.token.replace(token);
        self.users.send_replace(Arc::new(users));
        Ok(())
    }
}
