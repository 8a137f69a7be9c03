//! The tokens of the control state: those of users, and those of proxies, which name the user in a header.

use std::net::IpAddr;
use std::sync::Arc;

use nbos_control::TokenHash;
use nbos_control::internal::Standing;
use nbos_protocol::internal::TokenRole;
use nbos_protocol::time::now_us;
use nbos_protocol::users::Users;
use nbos_web::{Error, Proof};
use tokio::sync::watch;

use super::{Authentication, Authenticator, Credentials, Identity};
use crate::cluster::Cluster;

/// Begins every named token, so that a removed one is not sent to the Hub.
pub(super) const PREFIX: &str = "nbos_";

pub(super) struct NamedTokens {
    pub(super) users: watch::Receiver<Arc<Users>>,
    pub(super) cluster: Arc<Cluster>,
}

/// A secret for a user, and what the control state keeps of it.
pub(crate) fn new_token() -> Result<(String, TokenHash), Error> {
    let mut random = [0; 32];
    getrandom::fill(&mut random).map_err(|error| Error::Server(format!("no random bytes: {error}")))?;
    let token = format!("{PREFIX}{}", blake3::Hash::from_bytes(random));
    let hash = hash(&token);
    Ok((token, hash))
}

pub(super) fn hash(token: &str) -> TokenHash {
    blake3::hash(token.as_bytes()).into()
}

impl Authenticator for NamedTokens {
    fn authenticate<'a>(&'a self, request: Credentials<'a>) -> Authentication<'a> {
        Box::pin(async move {
            let Some(hash) = request.token().filter(|token| token.starts_with(PREFIX)).map(hash) else {
                return Ok(None);
            };
            request.require_protection()?;
            let record = self.cluster.token(&hash).await?;
            // One view must show both the token and its terms, which are removed together.
            let state = self.cluster.view();
            let terms = record
                .as_ref()
                .and_then(|it| Standing::of(&state, &it.user).terms(&hash));
            let is_valid = state.people.tokens.contains_key(&hash) && terms.is_none_or(|it| it.expires_us > now_us());
            let identity = record
                .as_ref()
                .filter(|_| is_valid)
                .map(|record| match record.holder().1 {
                    TokenRole::Proxy => self.forwarded_user(request, hash),
                    role @ (TokenRole::User | TokenRole::Admin | TokenRole::Metrics) => Ok(Identity {
                        is_admin: role == TokenRole::Admin,
                        token_role: Some(role),
                        groups: terms.map(|it| it.groups.clone()).unwrap_or_default(),
                        ..Identity::by_token(&record.user, Proof::Named(hash))
                    }),
                });
            identity.transpose()
        })
    }
}

impl NamedTokens {
    fn forwarded_user(&self, request: Credentials<'_>, hash: TokenHash) -> Result<Identity, Error> {
        let refused = |why: &str| Error::Forbidden(why.to_owned());
        let is_proxy = |from: IpAddr| from.is_loopback() || self.users.borrow().proxies.contains(&from);
        if !request.peer().is_some_and(is_proxy) {
            return Err(refused(
                "a proxy's token counts only from an address of [users] proxies",
            ));
        }
        let name = request.header("x-forwarded-user");
        let name = name.ok_or_else(|| refused("the proxy has to name one user in X-Forwarded-User"))?;
        Ok(Identity {
            // The proxy adds its token to what pages of other sites make a browser send, too.
            any_origin: false,
            ..Identity::by_token(name, Proof::Proxy(hash))
        })
    }
}
