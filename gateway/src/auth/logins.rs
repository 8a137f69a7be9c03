//! The logins of people whom a provider has recognised. A login is a signed token in the browser's cookie, so every gateway takes it and
//! none stores it.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use nbos_protocol::time::now_us;
use nbos_protocol::users::{Users, is_user_name};
use nbos_web::Error;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};
use tokio::sync::watch;

use super::hub::{Audience, Hub};
use super::provider::{Granted, LoginOptions};
use super::{Authentication, Authenticator, Credentials, Identity, Token, new_token};

/// Begins every login's token.
const PREFIX: &str = "nbos-login.";

/// Browsers drop a cookie above 4096 bytes, and a login is in base64 twice.
const MAX_GROUP_BYTES: usize = 1_500;

pub(crate) struct Logins {
    options: LoginOptions,
    /// The key of the signatures comes from it, so a new token of the cluster ends all logins.
    token: Token,
    users: watch::Receiver<Arc<Users>>,
    hub: Option<Hub>,
}

/// One browser's way to the provider and back. Only that browser has the verifier, in a cookie.
pub(crate) struct Attempt {
    pub(crate) verifier: String,
}

#[derive(Serialize, Deserialize)]
struct Login {
    name: String,
    groups: Vec<String>,
    /// Unix seconds.
    until: u64,
    /// The token by which the Hub is asked whether the login still counts.
    hub_token: Option<String>,
}

impl Attempt {
    pub(crate) fn new() -> Result<Self, Error> {
        new_token().map(|(verifier, _)| Self { verifier })
    }

    pub(crate) fn state(&self) -> String {
        URL_SAFE_NO_PAD.encode(blake3::derive_key(
            "nbos 2026 state of a login",
            self.verifier.as_bytes(),
        ))
    }

    pub(super) fn nonce(&self) -> String {
        URL_SAFE_NO_PAD.encode(blake3::derive_key(
            "nbos 2026 nonce of a login",
            self.verifier.as_bytes(),
        ))
    }

    /// RFC 7636.
    pub(super) fn challenge(&self) -> String {
        URL_SAFE_NO_PAD.encode(Sha256::digest(&self.verifier))
    }
}

impl Logins {
    pub(super) fn new(options: LoginOptions, token: Token, users: watch::Receiver<Arc<Users>>) -> Result<Self, Error> {
        options.check().map_err(Error::BadRequest)?;
        let service = options.client_id().trim_start_matches("service-").to_owned();
        Ok(Self {
            hub: options.hub.clone().map(|api| Hub::new(api, Audience::Service(service))),
            options,
            token,
            users,
        })
    }

    /// The words on the button of the login page.
    pub(crate) fn label(&self) -> &'static str {
        match self.hub {
            Some(_) => "Log in with JupyterHub",
            None => "Log in with your account",
        }
    }

    pub(crate) async fn begin(&self, attempt: &Attempt, redirect: &str) -> Result<String, String> {
        self.options.authorization_url(attempt, redirect).await
    }

    /// The token of the login for which a provider has given this code.
    pub(crate) async fn finish(&self, code: &str, attempt: &Attempt, redirect: &str) -> Result<String, String> {
        let Granted { access_token, claims } = self.options.redeem(code, attempt, redirect).await?;
        let (name, groups) = match &self.hub {
            Some(hub) => {
                let user = hub.identity(&access_token).await.map_err(|error| error.to_string())?;
                let user = user.ok_or("JupyterHub does not let this user use the service")?;
                (user.name, user.groups)
            }
            None => self.person(&claims)?,
        };
        let login = Login {
            name,
            groups: self.fitting(groups),
            until: now_us() / 1_000_000 + u64::from(self.options.hours) * 3_600,
            hub_token: self.hub.is_some().then_some(access_token),
        };
        let text = URL_SAFE_NO_PAD.encode(serde_json::json!(login).to_string());
        Ok(format!("{PREFIX}{text}.{}", self.signature(&text)))
    }

    fn person(&self, claims: &Value) -> Result<(String, Vec<String>), String> {
        let claim = &self.options.user_claim;
        let name = claims[claim]
            .as_str()
            .ok_or_else(|| format!("the provider has not sent the claim `{claim}`"))?;
        if claim == "email" && claims["email_verified"] == false {
            return Err("the provider has not verified this mail address".to_owned());
        }
        let groups = match &claims[&self.options.groups_claim] {
            Value::Array(groups) => groups.iter().collect(),
            one => vec![one],
        };
        // Keycloak writes groups as paths.
        let groups = groups
            .into_iter()
            .filter_map(|group| Some(group.as_str()?.trim_start_matches('/').to_owned()));
        Ok((name.to_owned(), groups.collect()))
    }

    /// The groups that fit into a cookie. People of large organisations have hundreds, so those that the configuration names come first.
    fn fitting(&self, mut groups: Vec<String>) -> Vec<String> {
        let users = self.users.borrow();
        let is_named = |group: &String| {
            let listed = self.options.allowed_groups.iter().chain(&self.options.admin_groups);
            let limited = users.limits.iter().filter_map(|table| table.group.as_ref());
            listed
                .chain(limited)
                .any(|named| named.trim_start_matches('/') == group)
        };
        groups.retain(|group| is_named(group) || is_user_name(group));
        groups.sort_by_key(|group| !is_named(group));
        let mut bytes = 0;
        groups.retain(|group| {
            bytes += group.len() + 3;
            bytes <= MAX_GROUP_BYTES
        });
        groups
    }

    fn signature(&self, text: &str) -> blake3::Hash {
        let key = blake3::derive_key("nbos 2026 signature of a login", self.token.secret().as_bytes());
        blake3::keyed_hash(&key, text.as_bytes())
    }

    fn open(&self, token: &str) -> Option<Login> {
        let (text, signature) = token.strip_prefix(PREFIX)?.split_once('.')?;
        // Hashes are compared in constant time.
        blake3::Hash::from_hex(signature)
            .ok()
            .filter(|shown| *shown == self.signature(text))?;
        let login: Login = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()?;
        (login.until > now_us() / 1_000_000).then_some(login)
    }

    async fn identity(&self, token: &str) -> Result<Identity, Error> {
        let mut login = self.open(token).ok_or(Error::Unauthorized)?;
        if let Some((hub, token)) = self.hub.as_ref().zip(login.hub_token) {
            match hub.identity(&token).await {
                Ok(user) => login.groups = user.ok_or(Error::Unauthorized)?.groups,
                // People go on working while the Hub is away.
                Err(error) => tracing::debug!(%error, "a login is not checked"),
            }
        }
        let is_in = |listed: &[String]| {
            listed
                .iter()
                .any(|it| login.groups.iter().any(|group| it.trim_start_matches('/') == group))
        };
        let (allowed, is_admin) = (&self.options.allowed_groups, is_in(&self.options.admin_groups));
        if !(allowed.is_empty() || is_in(allowed) || is_admin) {
            return Err(Error::Forbidden(format!(
                "{} is in none of the groups that may use this cluster",
                login.name
            )));
        }
        let mut identity = Identity::new(login.name);
        (identity.groups, identity.is_admin) = (login.groups, is_admin);
        Ok(identity)
    }
}

impl Authenticator for Logins {
    fn authenticate<'a>(&'a self, request: Credentials<'a>) -> Authentication<'a> {
        Box::pin(async move {
            match request.token().filter(|token| token.starts_with(PREFIX)) {
                Some(token) => self.identity(token).await.map(Some),
                None => Ok(None),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_opens_only_unchanged_in_time_and_under_its_cluster_s_token() {
        let options = LoginOptions {
            issuer: Some("https://i".to_owned()),
            client_id: Some("nbos".to_owned()),
            admin_groups: vec!["/Lab Staff".to_owned()],
            ..LoginOptions::default()
        };
        let logins = Logins::new(options, Token::new("one"), watch::channel(Arc::default()).1).unwrap();
        let text = |name: &str, until: u64| {
            URL_SAFE_NO_PAD.encode(serde_json::json!({"name": name, "groups": [], "until": until}).to_string())
        };
        let token = |shown: &str, signed: &str| format!("{PREFIX}{shown}.{}", logins.signature(signed));
        let (ada, bob, old) = (text("ada", u64::MAX), text("bob", u64::MAX), text("ada", 1));
        let good = token(&ada, &ada);
        assert_eq!(logins.open(&good).unwrap().name, "ada");
        assert!(logins.open(&token(&bob, &ada)).is_none() && logins.open(&token(&old, &old)).is_none());
        logins.token.replace("two");
        assert!(logins.open(&good).is_none());

        let many = (0..900).map(|number| format!("group-{number}"));
        let kept = logins.fitting(many.chain(["Lab Staff".to_owned()]).collect());
        assert!(kept[0] == "Lab Staff" && kept.len() < 200, "{kept:?}");
    }
}
