//! Whose a token is: the admin's, a named one of the control state, a proxy's, or one of JupyterHub.

use std::net::IpAddr;
use std::sync::Arc;

use actix_web::HttpRequest;
use actix_web::http::header::ORIGIN;
use nbos_protocol::KernelSpec;
use nbos_protocol::users::{NAME_RULE, Person, UserRole, Users, is_user_name};
use nbos_scheduler::TokenHash;

use super::caller::{Caller, Proof};
use super::hub::Hub;
use super::{Token, browser};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::options::Options;

/// Begins every named token, so that a removed one is not sent to the Hub.
const PREFIX: &str = "nbos_";

pub(crate) struct Door {
    pub(crate) token: Token,
    users: Arc<Users>,
    cluster: Arc<Cluster>,
    hub: Option<Hub>,
    /// There is TLS, or the operator has said that none is needed.
    is_protected: bool,
}

/// A secret for a user, and what the control state keeps of it.
pub(crate) fn new_token() -> Result<(String, TokenHash), Error> {
    let mut random = [0; 32];
    getrandom::fill(&mut random).map_err(|error| Error::Server(format!("no random bytes: {error}")))?;
    let token = format!("{PREFIX}{}", blake3::Hash::from_bytes(random));
    let hash = hash(&token);
    Ok((token, hash))
}

/// What admins call a token by.
pub(crate) fn token_id(hash: &TokenHash) -> String {
    blake3::Hash::from_bytes(*hash).to_hex()[..12].to_owned()
}

pub(super) fn hash(token: &str) -> TokenHash {
    blake3::hash(token.as_bytes()).into()
}

impl Door {
    pub(crate) fn new(token: &str, options: &Options, users: Arc<Users>, cluster: Arc<Cluster>) -> Self {
        Self {
            token: Token::new(token),
            hub: users.hub.clone().map(Hub::new),
            users,
            cluster,
            is_protected: options.is_protected(),
        }
    }

    /// Who sends a request.
    pub(crate) async fn caller(&self, request: &HttpRequest) -> Result<Caller, Error> {
        let token = self.token.shown(request.method(), request.uri(), request.headers())?;
        self.holder(&token, request).await
    }

    /// Whose the token is that came with a request.
    pub(crate) async fn holder(&self, token: &str, request: &HttpRequest) -> Result<Caller, Error> {
        let address = request.peer_addr().map(|peer| peer.ip().to_canonical());
        let caller = |name: &str, is_admin, proof| {
            let person = Person {
                name: name.to_owned(),
                groups: Vec::new(),
            };
            Caller {
                person,
                is_admin,
                proof,
                address,
            }
        };
        if self.token.matches(token) {
            return Ok(caller(KernelSpec::ADMIN, true, Proof::Cluster));
        }
        if !token.starts_with(PREFIX) {
            let person = self.hub.as_ref().ok_or(Error::Unauthorized)?.person(token).await?;
            return self.vouched_for(Caller {
                person,
                is_admin: false,
                proof: Proof::Hub,
                address,
            });
        }
        if !self.is_protected && !address.is_some_and(|address| address.is_loopback()) {
            return Err(Error::PlainHttp(request.app_config().local_addr()));
        }
        let hash = hash(token);
        let record = self.cluster.token(&hash).await?.ok_or(Error::Unauthorized)?;
        match record.role {
            UserRole::User => Ok(caller(&record.user, false, Proof::Named(hash))),
            UserRole::Admin => Ok(caller(&record.user, true, Proof::Named(hash))),
            UserRole::Proxy => {
                let user = caller(self.forwarded_user(request, address)?, false, Proof::Named(hash));
                self.vouched_for(Caller {
                    address: forwarded_for(request).or(address),
                    ..user
                })
            }
        }
    }

    fn forwarded_user<'a>(&self, request: &'a HttpRequest, from: Option<IpAddr>) -> Result<&'a str, Error> {
        if !from.is_some_and(|from| from.is_loopback() || self.users.proxies.contains(&from)) {
            return Err(Error::Forbidden(
                "a proxy's token counts only from an address of [users] proxies".to_owned(),
            ));
        }
        let headers = request.headers();
        // The proxy adds its token to what pages of other sites make a browser send, too.
        if headers.contains_key(ORIGIN) || headers.contains_key("sec-fetch-site") {
            browser::from_own_page(request.method(), headers)?;
        }
        let mut names = headers.get_all("x-forwarded-user");
        match (names.next(), names.next()) {
            (Some(name), None) => Ok(name.to_str().unwrap_or_default()),
            // Of two names, the client has written one.
            _ => Err(Error::Forbidden(
                "the proxy has to name one user in X-Forwarded-User".to_owned(),
            )),
        }
    }

    /// The Hub and proxies choose names; this cluster's configuration alone gives the role.
    fn vouched_for(&self, caller: Caller) -> Result<Caller, Error> {
        let name = &caller.person.name;
        let is_admin = self.users.admins.contains(name);
        if !is_user_name(name) {
            return Err(Error::Forbidden(format!(
                "{name:?} cannot be a user's name here: {NAME_RULE}"
            )));
        }
        if name == KernelSpec::ADMIN && !is_admin {
            return Err(Error::Forbidden(
                "a user called admin must be listed in [users] admins".to_owned(),
            ));
        }
        Ok(Caller { is_admin, ..caller })
    }
}

/// The proxy has appended the last address; a client may have written those before it.
fn forwarded_for(request: &HttpRequest) -> Option<IpAddr> {
    let chain = request.headers().get_all("x-forwarded-for").last()?.to_str().ok()?;
    chain.rsplit(',').next()?.trim().parse().ok()
}
