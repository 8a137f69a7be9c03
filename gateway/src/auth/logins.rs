//! The logins of people whom a provider has recognised. A login is a signed token in the browser's cookie, so every gateway takes it and
//! none stores it.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use nbos_control::ControlState;
use nbos_control::internal::{Standing, Subject};
use nbos_protocol::internal::{ErrorCode, is_group_name};
use nbos_protocol::time::now_us;
use nbos_protocol::users::Users;
use nbos_web::Error;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::hub::{Audience, Hub};
use super::provider::{Granted, LoginOptions};
use super::{Authentication, Authenticator, Credentials, Identity, Token, new_token};

/// Begins every login's token.
const PREFIX: &str = "nbos-login.";

/// Browsers drop a cookie above 4096 bytes, and a login is in base64 twice.
const MAX_GROUP_BYTES: usize = 1_500;

pub(crate) struct Logins {
    pub(crate) options: LoginOptions,
    /// The key of the signatures comes from it, so a new token of the cluster ends all logins.
    token: Token,
    pub(super) hub: Option<Arc<Hub>>,
}

/// One browser's way to the provider and back. Only that browser has the verifier, in a cookie.
pub(crate) struct Attempt {
    pub(crate) verifier: String,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Login {
    pub(super) name: String,
    groups: Vec<String>,
    /// Unix seconds.
    until: u64,
    /// The token by which the Hub is asked whether the login still counts.
    pub(super) hub_token: Option<String>,
    /// See [`Standing::generation`].
    #[serde(default)]
    generation: String,
    /// Unix microseconds. They tell apart the logins of one second, of which one may end.
    #[serde(default)]
    began_us: u64,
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
    pub(super) fn new(options: LoginOptions, token: Token) -> Result<Self, Error> {
        options.check().map_err(Error::BadRequest)?;
        if options.issuer.is_some() && options.allow_all.is_none() && options.allows_all() {
            tracing::warn!(code = %ErrorCode::LoginOpen, "every account of the provider may run code; set [login] allowed_groups, allowed_users or allow_all");
        }
        let service = options.client_id().trim_start_matches("service-").to_owned();
        Ok(Self {
            hub: options
                .hub
                .clone()
                .map(|api| Arc::new(Hub::new(api, Audience::Service(service)))),
            options,
            token,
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

    /// The token of the login for which a provider has given this code, and the account that must own its name.
    pub(crate) async fn finish(
        &self,
        code: &str,
        attempt: &Attempt,
        redirect: &str,
        state: &ControlState,
        users: &Users,
    ) -> Result<(String, Option<Subject>), String> {
        let Granted { access_token, claims } = self.options.redeem(code, attempt, redirect).await?;
        let (name, groups) = match &self.hub {
            Some(hub) => {
                let user = hub.identity(&access_token).await.map_err(|error| error.to_string())?;
                let user = user.ok_or("JupyterHub does not let this user use the service")?;
                (user.name, user.groups)
            }
            None => self.person(&claims)?,
        };
        let subject = self.options.subject(claims["sub"].as_str().unwrap_or_default())?;
        // A person whom the provider has renamed keeps their name here, and with it their files.
        let known = subject
            .as_ref()
            .and_then(|subject| Standing::all(state).find(|it| it.subjects().contains(subject)));
        let name = known.map_or(name, |known| known.user.to_owned());
        // Entra ID sends one of these claims in place of more than 200 groups.
        if groups.is_empty()
            && (claims["_claim_names"].get(&self.options.groups_claim).is_some() || claims["hasgroups"] == true)
        {
            let (code, why) = (
                ErrorCode::GroupsMissing,
                "the provider has sent no groups, because the user has too many",
            );
            tracing::warn!(%code, user = name, "{why}");
            if !self.allows(&name, &groups) {
                return Err(format!("{code}: {why}"));
            }
        }
        let login = Login {
            generation: Standing::of(state, &name).generation().to_owned(),
            began_us: now_us(),
            groups: self.fitting(&name, groups, users),
            name,
            until: now_us() / 1_000_000 + u64::from(self.options.hours) * 3_600,
            hub_token: self.hub.is_some().then_some(access_token),
        };
        let text = URL_SAFE_NO_PAD.encode(serde_json::json!(login).to_string());
        Ok((format!("{PREFIX}{text}.{}", self.signature(&text)), subject))
    }

    fn person(&self, claims: &Value) -> Result<(String, Vec<String>), String> {
        let claim = &self.options.user_claim;
        let name = claims[claim]
            .as_str()
            .ok_or_else(|| format!("the provider has not sent the claim `{claim}`"))?;
        // Some providers send this claim as a text, and Entra ID does not send it.
        let verified = &claims["email_verified"];
        let is_true = *verified == true || verified.as_str().is_some_and(|text| text.eq_ignore_ascii_case("true"));
        if claim == "email" && !is_true && !verified.is_null() {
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
    fn fitting(&self, user: &str, mut groups: Vec<String>, users: &Users) -> Vec<String> {
        let is_named = |group: &String| {
            let listed = self.options.allowed_groups.iter().chain(&self.options.admin_groups);
            let limited = users.limits.iter().filter_map(|table| table.group.as_ref());
            listed
                .chain(limited)
                .any(|named| named.trim_start_matches('/') == group)
        };
        let sent = groups.len();
        groups.retain(|group| is_named(group) || is_group_name(group));
        groups.sort_by_key(|group| !is_named(group));
        let mut bytes = 0;
        groups.retain(|group| {
            bytes += group.len() + 3;
            bytes <= MAX_GROUP_BYTES
        });
        if groups.len() < sent {
            tracing::warn!(code = %ErrorCode::GroupsMissing, user, sent, kept = groups.len(), "a login does not keep all groups");
        }
        groups
    }

    fn allows(&self, name: &str, groups: &[String]) -> bool {
        let options = &self.options;
        let is_listed = options.allowed_users.iter().any(|user| user == name);
        options.allows_all()
            || is_listed
            || is_in(&options.allowed_groups, groups)
            || is_in(&options.admin_groups, groups)
    }

    fn signature(&self, text: &str) -> blake3::Hash {
        let key = blake3::derive_key("nbos 2026 signature of a login", self.token.secret().as_bytes());
        blake3::keyed_hash(&key, text.as_bytes())
    }

    pub(super) fn open(&self, token: &str) -> Option<Login> {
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
        let mut is_confirmed = true;
        if let Some((hub, token)) = self.hub.as_ref().zip(login.hub_token) {
            match hub.last_answer(&token).await {
                Ok(user) => login.groups = user.ok_or(Error::Unauthorized)?.groups,
                // People go on working while the Hub is away, but a cookie's old groups make nobody an admin.
                Err(_) => is_confirmed = false,
            }
        }
        let is_admin = is_confirmed && is_in(&self.options.admin_groups, &login.groups);
        if !self.allows(&login.name, &login.groups) {
            return Err(Error::Forbidden(format!(
                "{} is in none of the groups that may use this cluster",
                login.name
            )));
        }
        let mut identity = Identity::new(login.name);
        (identity.groups, identity.is_admin) = (login.groups, is_admin);
        identity.generation = Some(login.generation);
        Ok(identity)
    }
}

fn is_in(listed: &[String], groups: &[String]) -> bool {
    listed
        .iter()
        .any(|it| groups.iter().any(|group| it.trim_start_matches('/') == group))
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
        let logins = Logins::new(options, Token::new("one")).unwrap();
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
        let kept = logins.fitting("ada", many.chain(["Lab Staff".to_owned()]).collect(), &Users::default());
        assert!(kept[0] == "Lab Staff" && kept.len() < 200, "{kept:?}");
    }
}
