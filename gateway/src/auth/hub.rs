//! Asks JupyterHub whose a token is, and keeps the answer for a while.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use nbos_client::web::Request;
use nbos_control::TokenHash;
use nbos_web::{Error, Proof};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::named_tokens::{PREFIX, hash};
use super::{Authentication, Authenticator, Credentials, Identity};

/// A token that the Hub has withdrawn counts this much longer.
pub(super) const KEPT_FOR: Duration = Duration::from_secs(60);

const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Answers that are kept, and questions at once: a client that tries tokens fills neither this node nor the Hub.
pub(super) const MAX_KEPT: usize = 8_192;
const AT_ONCE: usize = 8;

pub(super) struct Hub {
    api: String,
    audience: Audience,
    /// Without an identity where the Hub has said no.
    answers: Mutex<HashMap<TokenHash, (Instant, Option<Identity>)>>,
    turns: Semaphore,
    /// The last question has failed.
    is_away: AtomicBool,
    /// Lets one question at a time find out whether the Hub is back.
    probe: Arc<Semaphore>,
}

/// The use for which a token must have been given. One that a user gave to another service must not run code in their name.
pub(super) enum Audience {
    /// The user's own server, which is a client of the gateway.
    Server,
    /// The Hub's service of this name, which is the gateway itself.
    Service(String),
}

impl Authenticator for Hub {
    fn authenticate<'a>(&'a self, request: Credentials<'a>) -> Authentication<'a> {
        Box::pin(self.identity(request.token().unwrap_or_default()))
    }
}

impl Hub {
    pub(super) fn new(api: String, audience: Audience) -> Self {
        Self {
            api,
            audience,
            answers: Mutex::default(),
            turns: Semaphore::new(AT_ONCE),
            is_away: AtomicBool::new(false),
            probe: Arc::new(Semaphore::new(1)),
        }
    }

    /// As [`Self::identity`], but gives the last answer while the Hub is away, and does not wait for the Hub then.
    pub(super) async fn last_answer(self: &Arc<Self>, token: &str) -> Result<Option<Identity>, Error> {
        if !self.is_away.load(Ordering::Relaxed) {
            if let Ok(answer) = self.identity(token).await {
                return Ok(answer);
            }
        } else if let Ok(turn) = Arc::clone(&self.probe).try_acquire_owned() {
            let (hub, token) = (Arc::clone(self), token.to_owned());
            actix_web::rt::spawn(async move {
                if hub.identity(&token).await.is_err() {
                    tokio::time::sleep(ANSWER_WITHIN).await;
                }
                drop(turn);
            });
        }
        let kept = self.answers.lock().get(&hash(token)).cloned();
        kept.map(|(_, identity)| identity).ok_or(Error::HubSilent)
    }

    pub(super) async fn identity(&self, token: &str) -> Result<Option<Identity>, Error> {
        if token.is_empty() || token.starts_with(PREFIX) || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Ok(None);
        }
        let hash = hash(token);
        let kept = self.answers.lock().get(&hash).cloned();
        if let Some((_, identity)) = kept.filter(|(at, _)| at.elapsed() < KEPT_FOR) {
            return Ok(identity);
        }
        let asked = tokio::time::timeout(ANSWER_WITHIN, self.ask(token)).await;
        self.is_away.store(!matches!(asked, Ok(Ok(_))), Ordering::Relaxed);
        let identity = asked.unwrap_or_else(|late| Err(late.to_string())).map_err(|why| {
            tracing::warn!(why, "the hub does not say whose a token is");
            Error::HubSilent
        })?;
        let mut answers = self.answers.lock();
        if answers.len() >= MAX_KEPT {
            answers.retain(|_, (at, identity)| at.elapsed() < KEPT_FOR && identity.is_some());
        }
        if answers.len() < MAX_KEPT {
            answers.insert(hash, (Instant::now(), identity.clone()));
        }
        Ok(identity)
    }

    async fn ask(&self, token: &str) -> Result<Option<Identity>, String> {
        let _turn = self.turns.acquire().await;
        let url = format!("{}/user", self.api.trim().trim_end_matches('/'));
        let mut request = Request::new("GET", &url).on_site();
        request.authorization = Some(format!("token {token}"));
        let user = match request.send().await? {
            (200..300, user) if !user.is_null() => user,
            (401 | 403, _) => return Ok(None),
            (status, answer) => return Err(format!("{url} answers {status} {}", answer["message"])),
        };
        let texts = |key: &str| {
            user[key]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|text| text.as_str())
        };
        // The Hub's services have tokens and names too.
        let Some(name) = user["name"].as_str().filter(|_| user["kind"] == "user") else {
            return Ok(None);
        };
        let (access, own) = match &self.audience {
            Audience::Server => ("access:servers", format!("!user={name}")),
            Audience::Service(service) => ("access:services", format!("!service={service}")),
        };
        let is_own =
            |filter: &str| filter.is_empty() || filter == own || filter.starts_with(&format!("!server={name}/"));
        let mut filters = texts("scopes").filter_map(|scope| scope.strip_prefix(access));
        Ok(filters.any(is_own).then(|| Identity {
            groups: texts("groups").map(str::to_owned).collect(),
            ..Identity::by_token(name, Proof::Hub)
        }))
    }
}
