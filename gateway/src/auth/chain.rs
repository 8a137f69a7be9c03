//! Asks a gateway's authenticators in turn, and applies the rules that hold for all their answers.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix_web::HttpRequest;
use actix_web::http::header::ORIGIN;
use nbos_protocol::internal::{ADMIN, ErrorCode, is_group_name};
use nbos_protocol::users::{NAME_RULE, Person, Users, is_user_name};
use nbos_web::{Caller, Error, Proof};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::hub::{Audience, Hub};
use super::logins::Logins;
use super::named_tokens::NamedTokens;
use super::{Authenticator, Credentials, Identity, LoginOptions, Token, browser};
use crate::cluster::Cluster;
use crate::options::Options;

/// Our own authenticators give up earlier, with reasons of their own.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

pub(crate) struct Authenticators {
    pub(crate) token: Token,
    pub(crate) logins: Option<Arc<Logins>>,
    chain: Vec<Arc<dyn Authenticator>>,
    pub(crate) users: watch::Sender<Arc<Users>>,
    pub(super) cluster: Arc<Cluster>,
    /// The Hub of `[users] hub`.
    pub(super) hub: Option<Arc<Hub>>,
    /// The ids of the logins about which the Hub is asked for their tickets' sake, each with the time of its last ticket.
    pub(super) followed: Arc<Mutex<BTreeMap<String, Instant>>>,
    /// There is TLS, or the operator has said that none is needed.
    is_protected: bool,
}

impl Authenticators {
    pub(crate) fn new(
        token: &str,
        plugins: Vec<Arc<dyn Authenticator>>,
        login: Option<LoginOptions>,
        options: &Options,
        users: Arc<Users>,
        cluster: Arc<Cluster>,
    ) -> Result<Self, Error> {
        let (token, hub, users) = (Token::new(token), users.hub.clone(), watch::Sender::new(users));
        let named = NamedTokens {
            users: users.subscribe(),
            cluster: Arc::clone(&cluster),
        };
        let mut chain: Vec<Arc<dyn Authenticator>> = vec![Arc::new(token.clone()), Arc::new(named)];
        let logins = login.map(|login| Logins::new(login, token.clone()).map(Arc::new));
        let logins = logins.transpose()?;
        chain.extend(logins.clone().map(|logins| logins as Arc<dyn Authenticator>));
        chain.extend(plugins);
        // The Hub is last, so that it does not get the tokens of the others.
        let hub = hub.map(|api| Arc::new(Hub::new(api, Audience::Server)));
        chain.extend(hub.clone().map(|hub| hub as Arc<dyn Authenticator>));
        Ok(Self {
            hub,
            followed: Arc::default(),
            token,
            logins,
            chain,
            users,
            cluster,
            is_protected: options.is_protected(),
        })
    }

    /// The user who sends a request.
    pub(crate) async fn caller(&self, request: &HttpRequest) -> Result<Caller, Error> {
        let token = self.token.shown(request.method(), request.uri(), request.headers());
        let caller = self.holder(token.as_deref().ok(), request).await?;
        caller.ok_or_else(|| token.err().unwrap_or(Error::Unauthorized))
    }

    /// The user who sends a request with this token, if an authenticator knows them.
    pub(crate) async fn holder(&self, token: Option<&str>, request: &HttpRequest) -> Result<Option<Caller>, Error> {
        let peer = request.peer_addr().map(|peer| peer.ip().to_canonical());
        let is_exposed = !self.is_protected && !peer.is_some_and(|peer| peer.is_loopback());
        let credentials = Credentials {
            headers: request.headers(),
            token,
            peer,
            exposed_at: is_exposed.then(|| request.app_config().local_addr()),
        };
        for authenticator in &self.chain {
            let answer = tokio::time::timeout(ANSWER_WITHIN, authenticator.authenticate(credentials)).await;
            if let (Ok(Err(Error::Unauthorized)), Some(token)) = (&answer, token) {
                // Other gateways must know the Hub's refusal too when the Hub is away.
                Box::pin(self.end_login(token)).await;
            }
            if let Some(mut identity) = answer.map_err(|_| silent())?? {
                let generation = identity.generation.take();
                let caller = self.admit(identity, credentials, request)?;
                self.check_standing(&caller, generation.zip(token)).await?;
                return Ok(Some(caller));
            }
        }
        Ok(None)
    }

    fn admit(&self, identity: Identity, credentials: Credentials<'_>, request: &HttpRequest) -> Result<Caller, Error> {
        let Identity {
            name,
            mut groups,
            mut is_admin,
            ..
        } = identity;
        let (proof, headers) = (
            identity.proof.unwrap_or(Proof::Plugin(identity.recheck_after)),
            request.headers(),
        );
        if matches!(proof, Proof::Plugin(_)) {
            credentials.require_protection()?;
        }
        if !identity.any_origin && (headers.contains_key(ORIGIN) || headers.contains_key("sec-fetch-site")) {
            browser::from_own_page(request.method(), headers)?;
        }
        // The names and roles of the cluster's own tokens were checked when these were made.
        if !matches!(proof, Proof::Cluster | Proof::Named(_)) {
            is_admin |= self.users.borrow().admins.contains(&name);
            groups.retain(|group| is_group_name(group));
            if !is_user_name(&name) {
                return Err(Error::Forbidden(format!(
                    "{name:?} cannot be a user's name here: {NAME_RULE}"
                )));
            }
            if name == ADMIN && !is_admin {
                return Err(Error::Forbidden(
                    "a user called admin must be listed in [users] admins".to_owned(),
                ));
            }
        }
        let is_proxy = credentials
            .peer
            .is_some_and(|peer| self.users.borrow().proxies.contains(&peer));
        let forwarded = (is_proxy || matches!(proof, Proof::Proxy(_))).then(|| forwarded_for(credentials));
        let address = forwarded.flatten().or(credentials.peer);
        Ok(Caller::new(Person { name, groups }, is_admin, proof, address).with_token_role(identity.token_role))
    }
}

/// The proxy has appended the last address; a client may have written those before it.
fn forwarded_for(request: Credentials<'_>) -> Option<IpAddr> {
    let chain = request.headers.get_all("x-forwarded-for").last()?.to_str().ok()?;
    chain.rsplit(',').next()?.trim().parse().ok()
}

pub(super) fn silent() -> Error {
    Error::Refused(ErrorCode::AuthenticatorSilent.refusal("an authenticator did not say who you are; try again"))
}
