//! The trait by which a gateway learns who sends a request.

use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::time::Duration;

use actix_web::http::header::HeaderMap;
use nbos_protocol::internal::TokenRole;
use nbos_web::{Error, Proof};

/// A way to log in.
///
/// A gateway asks its authenticators in turn for every request: the cluster's token, named tokens, `[login]`, those of the embedder, JupyterHub.
/// An answer must come within ten seconds, and the thread must not be blocked, because it serves other clients too.
///
/// ```
/// use nbos_gateway::{Authentication, Authenticator, Credentials, Error, Identity};
///
/// struct Badges;
///
/// impl Authenticator for Badges {
///     fn authenticate<'a>(&'a self, request: Credentials<'a>) -> Authentication<'a> {
///         Box::pin(async move {
///             match request.header("x-badge") {
///                 Some("7f3a") => Ok(Some(Identity::new("ada"))),
///                 Some(_) => Err(Error::Forbidden("this badge is not valid".to_owned())),
///                 None => Ok(None),
///             }
///         })
///     }
/// }
/// ```
pub trait Authenticator: Send + Sync + 'static {
    /// Says who sends a request.
    fn authenticate<'a>(&'a self, request: Credentials<'a>) -> Authentication<'a>;
}

/// The answer of an [`Authenticator`]: a user, or `None` to let the next one try, or an error that the client gets.
///
/// [`Error::Unauthorized`] has the status 401 and sends a browser to the login page. [`Error::Forbidden`] has 403 and your reason.
pub type Authentication<'a> = Pin<Box<dyn Future<Output = Result<Option<Identity>, Error>> + Send + 'a>>;

/// The parts of a request that can prove who sends it.
#[derive(Clone, Copy)]
pub struct Credentials<'a> {
    pub(super) headers: &'a HeaderMap,
    pub(super) token: Option<&'a str>,
    pub(super) peer: Option<IpAddr>,
    /// The gateway's address, if the request has come from another machine without protection.
    pub(super) exposed_at: Option<SocketAddr>,
}

impl<'a> Credentials<'a> {
    /// The token of `?token=`, of the header `Authorization`, of the login page, or of the cookie that this page has set.
    pub fn token(&self) -> Option<&'a str> {
        self.token
    }

    /// The text of a header that the request has exactly once. Of two, a client may have written one and a proxy the other.
    pub fn header(&self, name: &str) -> Option<&'a str> {
        let mut values = self.headers.get_all(name);
        values.next().filter(|_| values.next().is_none())?.to_str().ok()
    }

    /// The value of the first cookie of this name.
    pub fn cookie(&self, name: &str) -> Option<&'a str> {
        super::browser::cookies(self.headers).find_map(|(found, value)| (found == name).then_some(value))
    }

    /// The address at the other end of the connection. Check it before you believe a header that only your proxy may set.
    pub fn peer(&self) -> Option<IpAddr> {
        self.peer
    }

    pub(super) fn require_protection(&self) -> Result<(), Error> {
        self.exposed_at.map(Error::PlainHttp).map_or(Ok(()), Err)
    }
}

/// A user whom an [`Authenticator`] has recognised.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Identity {
    /// The user's name. The request is refused if `nbos token add` would not take it.
    pub name: String,
    /// The user's groups beside those of the configuration, for limits and usage.
    pub groups: Vec<String>,
    /// Whether the user is an admin. Those of `[users] admins` are in any case.
    pub is_admin: bool,
    /// Whether pages of other sites may send such requests; by default they may not. Set it only if the proof is a secret that the page
    /// had to know. Browsers and proxies add cookies and headers to the requests of any page.
    pub any_origin: bool,
    /// A kernel's WebSocket has the request that opened it authenticated again after this time, and closes if the answer is another.
    /// The default is a minute, and the least a second.
    pub recheck_after: Duration,
    /// `None` for an embedder's.
    pub(super) proof: Option<Proof>,
    /// The generation of the user's logins to which a login at a provider belongs.
    pub(super) generation: Option<String>,
    pub(super) token_role: Option<TokenRole>,
}

impl Identity {
    /// A user without groups who is not an admin.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            groups: Vec::new(),
            is_admin: false,
            any_origin: false,
            recheck_after: Duration::from_secs(60),
            proof: None,
            generation: None,
            token_role: None,
        }
    }

    pub(super) fn by_token(name: &str, proof: Proof) -> Self {
        Self {
            any_origin: true,
            proof: Some(proof),
            ..Self::new(name)
        }
    }
}
