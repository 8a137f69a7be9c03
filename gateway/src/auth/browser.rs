//! Browsers: their user shows the token once, and a cookie says so afterwards. Pure.
//!
//! A browser sends the cookie along with requests that pages of other sites cause, too. So a request that has only the cookie must come from a
//! page of the gateway itself. Pages of other ports of the same host count as the same site to `SameSite`, but not here.

use actix_web::http::header::{ACCEPT, COOKIE, HOST, HeaderMap, ORIGIN, REFERER, UPGRADE};
use actix_web::http::{Method, Uri};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use nbos_protocol::internal::ErrorCode;
use nbos_web::Error;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use subtle::ConstantTimeEq;

use super::{Token, query_token};

pub(crate) const LOGIN: &str = "/login";

/// Begins the names of login cookies. The port follows: browsers send cookies to all ports of a host, where several clusters may be.
const COOKIE_PREFIX: &str = "nbos-";

/// Browsers let no other host of the domain set a cookie whose name begins so. Such a cookie needs HTTPS and the path `/`.
pub(crate) const HOST_ONLY: &str = "__Host-";

/// How long a browser keeps the cookie, in seconds.
const KEPT_FOR: u32 = 30 * 24 * 3600;

/// How a browser comes in that asks for a page.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Entrance {
    /// As every other request.
    Usual,
    /// The address has the token: it leads to the same page without it, after a question if the login would be a new one.
    Token { token: String, then: String },
    /// The login page, and afterwards the page that was asked for.
    LogIn { at: String },
    /// The user followed a link on another site, and browsers then leave the cookie out. They send it when the page asks for itself.
    Again,
}

/// The place from which a browser says that it comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// An address that was typed in, or a program.
    Direct,
    /// A page of this site, which may show another person's notebook.
    ThisSite,
    /// A page of another site. The browser has left its cookie out.
    OtherSite,
    /// Browsers do not say it to another machine without TLS, so this one may have left its cookie out.
    Unknown,
}

impl Source {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let referrer = text(headers, REFERER.as_str()).split('/').nth(2);
        match text(headers, "sec-fetch-site") {
            "cross-site" => Self::OtherSite,
            "" if referrer == Some(text(headers, HOST.as_str())) => Self::ThisSite,
            // Every browser sends this header when it opens a page.
            "" if referrer.is_some() || headers.contains_key("upgrade-insecure-requests") => Self::Unknown,
            "" | "none" => Self::Direct,
            _ => Self::ThisSite,
        }
    }
}

impl Entrance {
    /// `proven` is what the authenticators have said of the request.
    pub(crate) fn of<T>(proven: &Result<T, Error>, method: &Method, uri: &Uri, headers: &HeaderMap) -> Self {
        // The router reads escaped letters as letters.
        let path = percent_decode_str(uri.path()).decode_utf8_lossy();
        if method != Method::GET || !is_page(&path) || !text(headers, ACCEPT.as_str()).contains("text/html") {
            return Entrance::Usual;
        }
        if let Some(token) = query_token(uri) {
            let then = without_token(uri);
            return match proven {
                Ok(_) if Source::of(headers) == Source::OtherSite => Entrance::Again,
                Ok(_) => Entrance::Token { token, then },
                Err(_) => Entrance::LogIn { at: login(&then) },
            };
        }
        let at = uri.path_and_query().map_or("/", |at| at.as_str());
        match proven {
            Ok(_) | Err(Error::Forbidden(_) | Error::PlainHttp(_)) => Entrance::Usual,
            Err(_) if Source::of(headers) == Source::OtherSite => Entrance::Again,
            Err(_) => Entrance::LogIn { at: login(at) },
        }
    }
}

impl Token {
    /// `Set-Cookie`, without its path, for a browser whose user has shown a valid token. A user's cookie holds the token, and so ends with it.
    pub(crate) fn cookie(&self, shown: &str, headers: &HeaderMap) -> String {
        let value = match self.matches(shown) {
            true => self.cookie_value(),
            false => self.cookie_mark() + &URL_SAFE_NO_PAD.encode(shown),
        };
        format!(
            "{COOKIE_PREFIX}{}={value}; HttpOnly; SameSite=Strict; Max-Age={KEPT_FOR}",
            port(headers)
        )
    }

    /// Each `Set-Cookie` that ends a login. The cookie of another gateway on this host would take the place of this one's.
    pub(crate) fn no_cookies(&self, headers: &HeaderMap) -> Vec<String> {
        let own = format!("{COOKIE_PREFIX}{}", port(headers));
        let others = self.logins(headers).map(|(name, _)| name).filter(|name| *name != own);
        let names = std::iter::once(own.as_str()).chain(others);
        names
            .map(|name| format!("{name}=; HttpOnly; SameSite=Strict; Max-Age=0"))
            .collect()
    }

    /// Says nothing about the token, and is worth nothing with another one.
    fn cookie_value(&self) -> String {
        let key = blake3::derive_key("nbos 2026 login cookie of browsers", self.secret().as_bytes());
        blake3::Hash::from_bytes(key).to_string()
    }

    /// Tells this cluster's cookies from those of another one on the host. It is too short to test guesses of the token against.
    fn cookie_mark(&self) -> String {
        let key = blake3::derive_key("nbos 2026 mark of users' cookies", self.secret().as_bytes());
        format!("{:02x}{:02x}.", key[0], key[1])
    }

    /// The token that a browser's user has shown. All gateways of a cluster take the cookies of each other, their own first.
    pub(crate) fn of_browser(&self, headers: &HeaderMap) -> Option<String> {
        let own = format!("{COOKIE_PREFIX}{}", port(headers));
        let best = self
            .logins(headers)
            .min_by_key(|(name, _)| (!name.starts_with(HOST_ONLY), !name.ends_with(&own)));
        best.map(|(_, token)| token)
    }

    /// Whether a browser has a login, but only in cookies that another host of the domain could have set.
    pub(crate) fn may_be_planted(&self, headers: &HeaderMap) -> bool {
        self.logins(headers).map(|(name, _)| name.starts_with(HOST_ONLY)).max() == Some(false)
    }

    /// The names of this cluster's cookies, with their tokens.
    fn logins<'a>(&'a self, headers: &'a HeaderMap) -> impl Iterator<Item = (&'a str, String)> {
        let (admin, mark) = (self.cookie_value(), self.cookie_mark());
        let ours = cookies(headers).filter(|(name, _)| name.trim_start_matches(HOST_ONLY).starts_with(COOKIE_PREFIX));
        ours.filter_map(move |(name, value)| {
            let token = match value.strip_prefix(&mark) {
                Some(token) => String::from_utf8(URL_SAFE_NO_PAD.decode(token).ok()?).ok(),
                None => bool::from(value.as_bytes().ct_eq(admin.as_bytes())).then(|| self.secret().to_string()),
            };
            Some((name, token.filter(|token| !token.is_empty())?))
        })
    }
}

/// The names and values of a request's cookies. Other sites of the domain set some, with any bytes.
pub(crate) fn cookies(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    let cookies = headers
        .get_all(COOKIE)
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let cookies = cookies.filter_map(|cookie| std::str::from_utf8(cookie).ok());
    cookies.filter_map(|cookie| cookie.trim_ascii().split_once('='))
}

fn port(headers: &HeaderMap) -> &str {
    let host = text(headers, HOST.as_str());
    let port = host.rsplit_once(':').map_or("", |(_, port)| port);
    if port.bytes().all(|digit| digit.is_ascii_digit()) {
        port
    } else {
        ""
    }
}

/// Refuses a request of a page that was loaded for another user. Its notebook would be saved among this user's files.
pub(crate) fn check_page(user: &str, uri: &Uri, headers: &HeaderMap) -> Result<(), Error> {
    // A page cannot give a header to a WebSocket.
    let mut query = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    let of_socket = query.find_map(|(name, value)| (name == "nbos_user").then_some(value));
    let owner = of_socket.unwrap_or_else(|| text(headers, "x-nbos-user").into());
    if owner.is_empty() || owner == user {
        return Ok(());
    }
    Err(Error::Forbidden(format!(
        "{}: this page was opened as {owner}, but the browser is now logged in as {user}; log in as {owner} in another tab, and try again",
        ErrorCode::LoginChanged
    )))
}

/// Whether a form comes from a page of the gateway, or from a program.
pub(crate) fn from_own_form(headers: &HeaderMap) -> bool {
    let is_browser = headers.contains_key(ORIGIN) || headers.contains_key("sec-fetch-site");
    !is_browser || from_own_page(&Method::POST, headers).is_ok()
}

/// Whether a request that has only the cookie may do what it asks for.
pub(super) fn from_own_page(method: &Method, headers: &HeaderMap) -> Result<(), Error> {
    if let Some(origin) = foreign_origin(headers) {
        return Err(Error::ForeignOrigin(origin));
    }
    let only_reads = (method == Method::GET || method == Method::HEAD) && !headers.contains_key(UPGRADE);
    let allowed = match text(headers, "sec-fetch-site") {
        // No page can choose what its browser says here.
        _ if headers.contains_key(ORIGIN) => true,
        "same-origin" => true,
        // A bookmark or an address that was typed in. Browsers leave the header out where the gateway is another machine without TLS.
        "none" | "" => only_reads,
        // A link to a page.
        _ => only_reads && text(headers, "sec-fetch-dest") == "document",
    };
    if allowed {
        Ok(())
    } else {
        Err(Error::ForeignOrigin("unknown".to_owned()))
    }
}

/// The page's origin when it is not the gateway itself.
pub(super) fn foreign_origin(headers: &HeaderMap) -> Option<String> {
    let origin = headers.get(ORIGIN)?.to_str().unwrap_or("unreadable");
    let host = text(headers, HOST.as_str());
    let own = origin
        .split_once("://")
        .is_some_and(|(_, authority)| authority.eq_ignore_ascii_case(host));
    (!own).then(|| origin.to_owned())
}

/// An address on this gateway, whatever the browser was told; else the first page.
pub(crate) fn local(address: &str) -> &str {
    let is_path = address.starts_with('/') && !address.starts_with("//");
    let is_plain = address.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_path && is_plain { address } else { "/" }
}

fn is_page(path: &str) -> bool {
    let below = |root: &str| {
        path.strip_prefix(root)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let pages = [
        "/cluster",
        "/doc",
        "/git-pull",
        "/hub/user-redirect/git-pull",
        "/tree",
        "/notebooks",
        "/edit",
        "/consoles",
        "/terminals",
        "/tokens",
        "/proxy",
    ];
    path == "/" || pages.into_iter().any(below) || below("/lab") && !below("/lab/api") && !below("/lab/extensions")
}

fn login(next: &str) -> String {
    format!("{LOGIN}?next={}", utf8_percent_encode(next, NON_ALPHANUMERIC))
}

fn without_token(uri: &Uri) -> String {
    let query = uri.query().unwrap_or_default().split('&');
    let rest: Vec<&str> = query
        .filter(|part| form_urlencoded::parse(part.as_bytes()).any(|(name, _)| name != "token"))
        .collect();
    let question = if rest.is_empty() { "" } else { "?" };
    local(&format!("{}{question}{}", uri.path(), rest.join("&"))).to_owned()
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}

#[cfg(test)]
#[path = "browser_tests.rs"]
mod tests;
