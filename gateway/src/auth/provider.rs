//! `[login]`: the authorization code flow of OAuth 2, with a provider of OpenID Connect or with JupyterHub.

use std::net::IpAddr;
use std::path::PathBuf;

use actix_web::http::Uri;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use nbos_client::web::Request;
use nbos_control::internal::Subject;
use nbos_protocol::internal::{CodedError, ErrorCode};
use nbos_protocol::time::now_us;
use serde::Deserialize;
use serde_json::Value;

use super::Attempt;

/// The `[login]` table of `cluster.toml`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct LoginOptions {
    /// The issuer of a provider of OpenID Connect. Give this key or `hub`.
    pub issuer: Option<String>,
    /// The address of JupyterHub's API, ending in `/hub/api`. Browsers and gateways must both reach it.
    pub hub: Option<String>,
    /// The name by which the provider knows nbos. With JupyterHub it is `service-` and the service's name. Required.
    pub client_id: Option<String>,
    /// A file with the secret of that client, on every gateway. It is read at each login.
    pub client_secret_file: Option<PathBuf>,
    /// The scopes that are asked of an OpenID provider. Default: `["openid", "profile", "email"]`.
    pub scopes: Vec<String>,
    /// The claim with the user's name. Users must not be able to choose its value. Default: `"preferred_username"`.
    pub user_claim: String,
    /// The claim with the user's groups. Default: `"groups"`.
    pub groups_claim: String,
    /// The groups whose members may log in, besides `admin_groups`.
    pub allowed_groups: Vec<String>,
    /// The groups whose members are admins.
    pub admin_groups: Vec<String>,
    /// The hours for which a login lasts. Default: `24`.
    pub hours: u32,
    /// The users who may log in, whatever their groups are.
    pub(crate) allowed_users: Vec<String>,
    /// Whether all whom the provider knows may log in. Default: they may if `allowed_groups` and `allowed_users` are
    /// empty, and with `issuer` the gateway then warns.
    pub(crate) allow_all: Option<bool>,
    /// Whether a name belongs to the account of an OpenID provider that has first logged in with it. Turn it off only if
    /// the claim `sub` of your provider changes. Default: `true`.
    pub(crate) bind_names: bool,
    /// Whether *Log Out* leads to the provider's page for logging out. Default: `true`.
    pub(crate) end_session: bool,
}

/// A provider's answer to a login.
pub(super) struct Granted {
    pub(super) access_token: String,
    /// The claims of an OpenID provider.
    pub(super) claims: Value,
}

impl Default for LoginOptions {
    fn default() -> Self {
        Self {
            issuer: None,
            hub: None,
            client_id: None,
            client_secret_file: None,
            scopes: ["openid", "profile", "email"].map(str::to_owned).to_vec(),
            user_claim: "preferred_username".to_owned(),
            groups_claim: "groups".to_owned(),
            allowed_groups: Vec::new(),
            admin_groups: Vec::new(),
            hours: 24,
            allowed_users: Vec::new(),
            allow_all: None,
            bind_names: true,
            end_session: true,
        }
    }
}

impl LoginOptions {
    /// # Errors
    /// The first mistake, in words.
    pub fn check(&self) -> Result<(), String> {
        match (&self.issuer, &self.hub) {
            _ if self.client_id.is_none() => Err("`client_id` is missing".to_owned()),
            _ if self.hours == 0 => Err("`hours` must be at least 1".to_owned()),
            (Some(issuer), None) => require_tls(issuer),
            (None, Some(hub)) => nbos_client::Client::at(hub, "")
                .map(drop)
                .map_err(|error| error.to_string()),
            _ => Err("give either `issuer` or `hub`".to_owned()),
        }
    }

    /// The warning for a Hub on another machine that is asked without TLS. A private network may protect it, so it is no mistake.
    #[doc(hidden)]
    pub fn warning(&self) -> Option<CodedError> {
        let why =
            "`[login] hub` has no https://, so the client's secret and users' tokens cross the network unencrypted";
        require_tls(self.hub.as_deref()?)
            .is_err()
            .then(|| ErrorCode::PlainHttp.error(why))
    }

    pub(super) fn allows_all(&self) -> bool {
        let has_no_list = self.allowed_groups.is_empty() && self.allowed_users.is_empty();
        self.allow_all.unwrap_or(has_no_list)
    }

    /// The account with this claim `sub`. None where names are not bound to accounts.
    pub(crate) fn subject(&self, subject: &str) -> Result<Option<Subject>, String> {
        let Some(issuer) = self.issuer.as_ref().filter(|_| self.bind_names) else {
            return Ok(None);
        };
        if !(1..=255).contains(&subject.len()) || subject.contains(char::is_control) {
            return Err("the claim `sub` must be a text of 1 to 255 bytes".to_owned());
        }
        Ok(Some(Subject {
            issuer: issuer.trim_end_matches('/').to_owned(),
            subject: subject.to_owned(),
        }))
    }

    /// The provider's page that ends its own session. Without that, the next person at the computer is let in without a password.
    pub(crate) async fn logout_url(&self) -> Option<String> {
        if !self.end_session {
            return None;
        }
        if let Some(api) = &self.hub {
            return Some(format!("{}/logout", api.trim_end_matches('/').strip_suffix("/api")?));
        }
        let endpoint = text(&self.discover().await.ok()?, "end_session_endpoint").ok()?;
        let mark = if endpoint.contains('?') { '&' } else { '?' };
        let client = String::from_iter(form_urlencoded::byte_serialize(self.client_id().as_bytes()));
        Some(format!("{endpoint}{mark}client_id={client}"))
    }

    /// The provider's page to which a browser goes first.
    pub(super) async fn authorization_url(&self, attempt: &Attempt, redirect: &str) -> Result<String, String> {
        let endpoint = text(&self.discover().await?, "authorization_endpoint")?;
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_pairs([
            ("response_type", "code"),
            ("client_id", self.client_id()),
            ("redirect_uri", redirect),
            ("state", &attempt.state()),
            ("code_challenge", &attempt.challenge()),
            ("code_challenge_method", "S256"),
        ]);
        if self.issuer.is_some() {
            query.extend_pairs([("scope", self.scopes.join(" ")), ("nonce", attempt.nonce())]);
        }
        let mark = if endpoint.contains('?') { '&' } else { '?' };
        Ok(format!("{endpoint}{mark}{}", query.finish()))
    }

    /// Exchanges the code with which a browser has come back.
    pub(super) async fn redeem(&self, code: &str, attempt: &Attempt, redirect: &str) -> Result<Granted, String> {
        let known = self.discover().await?;
        let mut request = Request::new("POST", text(&known, "token_endpoint")?);
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect),
            ("code_verifier", &attempt.verifier),
        ];
        let secret = self.client_secret().await?;
        let methods = known["token_endpoint_auth_methods_supported"].as_array();
        // OpenID's default is HTTP's basic authentication. JupyterHub reads the form.
        let is_basic = self.issuer.is_some() && methods.is_none_or(|all| all.contains(&"client_secret_basic".into()));
        match &secret {
            Some(secret) if is_basic => {
                let [id, secret] = [self.client_id(), secret]
                    .map(|it| String::from_iter(form_urlencoded::byte_serialize(it.as_bytes())));
                request.authorization = Some(format!("Basic {}", STANDARD.encode(format!("{id}:{secret}"))));
            }
            Some(secret) => fields.extend([("client_id", self.client_id()), ("client_secret", secret)]),
            None => fields.push(("client_id", self.client_id())),
        }
        let form = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(fields)
            .finish();
        request.body = Some(("application/x-www-form-urlencoded", form));
        let tokens = ask(if self.hub.is_some() { request.on_site() } else { request }).await?;
        let mut granted = Granted {
            access_token: text(&tokens, "access_token")?,
            claims: Value::Null,
        };
        if self.issuer.is_some() {
            let id_token = text(&tokens, "id_token")?;
            granted.claims = self.claims(
                &id_token,
                &text(&known, "issuer")?,
                &attempt.nonce(),
                now_us() / 1_000_000,
            )?;
            self.complete(&mut granted, &known).await?;
        }
        Ok(granted)
    }

    pub(super) fn client_id(&self) -> &str {
        self.client_id.as_deref().unwrap_or_default()
    }

    /// The provider's description of itself.
    async fn discover(&self) -> Result<Value, String> {
        let Some(issuer) = self.issuer.as_deref().map(|issuer| issuer.trim_end_matches('/')) else {
            let api = self.hub.as_deref().unwrap_or_default().trim_end_matches('/');
            return Ok(serde_json::json!({
                "authorization_endpoint": format!("{api}/oauth2/authorize"),
                "token_endpoint": format!("{api}/oauth2/token"),
            }));
        };
        let known = ask(Request::new(
            "GET",
            format!("{issuer}/.well-known/openid-configuration"),
        ))
        .await?;
        if text(&known, "issuer")?.trim_end_matches('/') != issuer {
            return Err(format!("the provider calls itself {}, not {issuer}", known["issuer"]));
        }
        require_tls(&text(&known, "token_endpoint")?)?;
        Ok(known)
    }

    async fn client_secret(&self) -> Result<Option<String>, String> {
        let Some(file) = &self.client_secret_file else {
            return Ok(None);
        };
        let secret = tokio::fs::read_to_string(file).await;
        let secret = secret.map_err(|error| format!("`client_secret_file` cannot be read: {error}"))?;
        Ok(Some(secret.trim_start_matches('\u{feff}').trim().to_owned()))
    }

    /// The checked claims of an ID token. It has come from the provider itself over TLS, which stands for its signature (OpenID Connect
    /// Core, 3.1.3.7). Pure.
    fn claims(&self, id_token: &str, issuer: &str, nonce: &str, now: u64) -> Result<Value, String> {
        let payload = id_token
            .split('.')
            .nth(1)
            .and_then(|part| URL_SAFE_NO_PAD.decode(part).ok());
        let claims: Value = serde_json::from_slice(&payload.unwrap_or_default()).unwrap_or_default();
        let ours = Value::from(self.client_id());
        let checks = [
            ("iss", claims["iss"] == issuer),
            (
                "aud",
                claims["aud"] == ours || claims["aud"].as_array().is_some_and(|all| all.contains(&ours)),
            ),
            ("azp", claims["azp"].is_null() || claims["azp"] == ours),
            ("nonce", claims["nonce"] == nonce),
            ("exp", claims["exp"].as_f64().is_some_and(|end| end > now as f64)),
        ];
        match checks.into_iter().find(|(_, holds)| !holds) {
            Some((claim, _)) => Err(format!("the ID token has a wrong `{claim}`")),
            None => Ok(claims),
        }
    }

    /// Some providers tell names and groups only at their UserInfo endpoint.
    async fn complete(&self, granted: &mut Granted, known: &Value) -> Result<(), String> {
        let is_whole = [&self.user_claim, &self.groups_claim]
            .iter()
            .all(|name| granted.claims.get(name).is_some());
        let Some(endpoint) = known["userinfo_endpoint"].as_str().filter(|_| !is_whole) else {
            return Ok(());
        };
        require_tls(endpoint)?;
        let mut request = Request::new("GET", endpoint);
        request.authorization = Some(format!("Bearer {}", granted.access_token));
        if let Value::Object(more) = ask(request).await?
            && more.get("sub") == granted.claims.get("sub")
        {
            for (name, value) in more {
                if granted.claims[&name].is_null() {
                    granted.claims[name] = value;
                }
            }
        }
        Ok(())
    }
}

async fn ask(request: Request) -> Result<Value, String> {
    let url = request.url.clone();
    match request.send().await? {
        (200, answer) => Ok(answer),
        (status, answer) => Err(format!(
            "{url} answers {status} {}",
            answer["error"].as_str().unwrap_or_default()
        )),
    }
}

fn text(answer: &Value, key: &str) -> Result<String, String> {
    let text = answer[key].as_str().map(str::to_owned);
    text.ok_or_else(|| format!("the provider's answer has no `{key}`"))
}

fn require_tls(url: &str) -> Result<(), String> {
    let uri: Uri = url.parse().unwrap_or_default();
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_here = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    match uri.scheme_str() {
        Some("https") => Ok(()),
        Some("http") if is_here => Ok(()),
        _ => Err(format!("{url:?} must begin with https://")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_id_token_counts_only_for_this_client_and_this_attempt() {
        let options = LoginOptions {
            client_id: Some("nbos".to_owned()),
            ..LoginOptions::default()
        };
        let read = |claim: &str, value: Value| {
            let mut claims = json!({"iss": "https://i", "aud": "nbos", "nonce": "n", "exp": 101});
            claims[claim] = value;
            let token = format!("h.{}.s", URL_SAFE_NO_PAD.encode(claims.to_string()));
            options.claims(&token, "https://i", "n", 100).is_ok()
        };
        assert!(read("sub", json!("ada")) && read("aud", json!(["other", "nbos"])));
        for (claim, value) in [
            ("iss", json!("https://other")),
            ("aud", json!(["other"])),
            ("azp", json!("other")),
            ("nonce", json!(null)),
            ("exp", json!(100)),
        ] {
            assert!(!read(claim, value), "{claim}");
        }
        assert!(options.claims("no token", "https://i", "n", 100).is_err());
    }

    #[test]
    fn a_hub_elsewhere_without_tls_is_taken_with_a_warning() {
        for (hub, warns) in [("http://hub", true), ("https://hub", false), ("http://[::1]", false)] {
            let options = LoginOptions::deserialize(json!({"hub": hub, "client_id": "nbos"})).unwrap();
            assert_eq!((options.check(), options.warning().is_some()), (Ok(()), warns));
        }
    }

    #[test]
    fn a_provider_elsewhere_needs_tls() {
        assert!(
            ["https://a.example/x", "http://127.0.0.1:9", "http://[::1]:9"]
                .iter()
                .all(|it| require_tls(it).is_ok())
        );
        assert!(
            ["http://a.example", "http://localhost.example", "a.example", ""]
                .iter()
                .all(|it| require_tls(it).is_err())
        );
    }
}
