//! Ends a user's access at all gateways: their logins, their tickets and their open connections.

use std::sync::Arc;
use std::time::{Duration, Instant};

use actix_web::HttpRequest;
use nbos_control::ControlState;
use nbos_control::internal::Standing;
use nbos_protocol::internal::ErrorCode;
use nbos_web::{Caller, Error, Proof};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::chain::{Authenticators, silent};
use super::{hub, ticket};

/// The shortest pause between two questions about one open connection.
const RECHECK_PAUSE: Duration = Duration::from_secs(1);

/// A browser that logs out waits so long for the control nodes. Its cookie is deleted without them too.
const RECORD_WITHIN: Duration = Duration::from_secs(3);

/// Ties a login, a ticket or a connection to its user's standing.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tie {
    generation: String,
    /// The id of the login at a provider, or of the Hub's token.
    login: Option<String>,
}

impl Tie {
    /// Pure.
    pub(super) fn holds(&self, state: &ControlState, user: &str) -> bool {
        let standing = Standing::of(state, user);
        let has_ended = self.login.as_ref().is_some_and(|login| standing.has_ended(login));
        !standing.is_blocked() && standing.generation() == self.generation && !has_ended
    }
}

impl Authenticators {
    /// `login` is the generation and the token of a login at a provider.
    pub(super) async fn check_standing(&self, caller: &Caller, login: Option<(String, &str)>) -> Result<(), Error> {
        let state = match caller.proof {
            Proof::Cluster => return Ok(()),
            Proof::Named(_) | Proof::Proxy(_) => self.cluster.view(),
            // A node that has just started does not know yet who is blocked.
            _ => self.cluster.current_view().await?,
        };
        if Standing::of(&state, caller.name()).is_blocked() {
            return Err(Error::Forbidden(format!(
                "{}: an admin has blocked {}",
                ErrorCode::UserBlocked,
                caller.name()
            )));
        }
        let tie = login.map(|(generation, token)| Tie {
            generation,
            login: Some(login_id(token)),
        });
        tie.is_none_or(|tie| tie.holds(&state, caller.name()))
            .then_some(())
            .ok_or(Error::Unauthorized)
    }

    /// Makes a login at a provider worthless everywhere. Other tokens stay as they are.
    pub(crate) async fn end_login(&self, token: &str) {
        let Some(login) = self.logins.as_ref().and_then(|logins| logins.open(token)) else {
            return;
        };
        let (id, registrar) = (login_id(token), self.cluster.registrar(&login.name));
        if !Standing::of(&self.cluster.view(), &login.name).has_ended(&id)
            && !matches!(timeout(RECORD_WITHIN, registrar.end_login(&id)).await, Ok(Ok(())))
        {
            tracing::warn!(user = login.name, "the end of a login is not recorded");
        }
    }

    /// The tie for a ticket or a connection that this request opens.
    pub(crate) fn tie(&self, caller: &Caller, request: &HttpRequest) -> Tie {
        Tie {
            generation: Standing::of(&self.cluster.view(), caller.name())
                .generation()
                .to_owned(),
            login: self.login_of(caller, request).as_deref().map(login_id),
        }
    }

    /// Goes on asking the Hub about a caller who gets a ticket, because requests with the ticket have no token to ask with.
    pub(crate) fn follow(&self, caller: &Caller, request: &HttpRequest) {
        let Some(shown) = self.login_of(caller, request) else {
            return;
        };
        let (id, user) = (login_id(&shown), caller.name().to_owned());
        let asked = match caller.proof {
            Proof::Hub => self.hub.clone().zip(Some(shown)),
            _ => self
                .logins
                .as_ref()
                .and_then(|logins| logins.hub.clone().zip(logins.open(&shown)?.hub_token)),
        };
        let mut all = self.followed.lock();
        let Some((hub, token)) =
            asked.filter(|_| all.len() < hub::MAX_KEPT && all.insert(id.clone(), Instant::now()).is_none())
        else {
            return;
        };
        let (cluster, followed) = (Arc::clone(&self.cluster), Arc::clone(&self.followed));
        actix_web::rt::spawn(async move {
            let has_ticket = || {
                followed
                    .lock()
                    .get(&id)
                    .is_some_and(|last| last.elapsed() < ticket::LONGEST)
            };
            while has_ticket() {
                if matches!(hub.identity(&token).await, Ok(None))
                    && cluster.registrar(&user).end_login(&id).await.is_ok()
                {
                    break;
                }
                sleep(hub::KEPT_FOR / 4).await;
            }
            followed.lock().remove(&id);
        });
    }

    /// Returns when the login with which a connection was opened has ended or cannot be checked any more. The removal of a named token
    /// shows in the control state instead.
    pub(crate) async fn lapsed(&self, caller: &Caller, request: &HttpRequest) -> Error {
        let (tie, mut states) = (self.tie(caller, request), self.cluster.watch());
        let untied = async { states.wait_for(|state| !tie.holds(state, caller.name())).await.is_ok() };
        tokio::select! {
            true = untied => ended(),
            error = self.disproved(caller, request) => error,
        }
    }

    async fn disproved(&self, caller: &Caller, request: &HttpRequest) -> Error {
        match caller.proof {
            Proof::Named(_) | Proof::Proxy(_) => self.cluster.cut_off().await,
            Proof::Cluster => {
                self.token.replaced().await;
                Error::Forbidden("the cluster's token has changed".to_owned())
            }
            Proof::Plugin(pause) => loop {
                sleep(pause.max(RECHECK_PAUSE)).await;
                match self.caller(request).await {
                    Ok(now) if now.name() == caller.name() && now.is_admin == caller.is_admin => {}
                    // A close frame has no room for an authenticator's own words.
                    Err(Error::Refused(_)) => break silent(),
                    Ok(_) | Err(_) => break ended(),
                }
            },
            // Sessions outlive a restart of the Hub, so only its "no" ends a connection.
            Proof::Hub => loop {
                sleep(hub::KEPT_FOR).await;
                if let Err(Error::Unauthorized | Error::ForeignOrigin(_)) = self.caller(request).await {
                    break Error::Forbidden("JupyterHub has withdrawn your token".to_owned());
                }
            },
            _ => std::future::pending().await,
        }
    }

    fn login_of(&self, caller: &Caller, request: &HttpRequest) -> Option<String> {
        let token = self
            .token
            .shown(request.method(), request.uri(), request.headers())
            .ok()?;
        let is_login = self.logins.as_ref().is_some_and(|logins| logins.open(&token).is_some());
        (is_login || matches!(caller.proof, Proof::Hub)).then_some(token)
    }
}

/// A login's signature can be written in either case, and is the same login then.
fn login_id(token: &str) -> String {
    blake3::hash(token.to_ascii_lowercase().as_bytes()).to_hex()[..16].to_owned()
}

fn ended() -> Error {
    Error::Forbidden("your login has ended".to_owned())
}
