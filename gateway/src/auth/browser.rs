//! Browsers: their user shows the token once, and a cookie says so afterwards. Pure.
//!
//! A browser sends the cookie along with requests that pages of other sites cause, too. So a request that has only the cookie must come from a
//! page of the gateway itself. Pages of other ports of the same host count as the same site to `SameSite`, but not here.

use actix_web::http::header::{ACCEPT, COOKIE, HOST, HeaderMap, ORIGIN, UPGRADE};
use actix_web::http::{Method, Uri};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use nbos_web::Error;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use subtle::ConstantTimeEq;

use super::{Token, query_token};

pub(crate) const LOGIN: &str = "/login";

/// Begins the names of login cookies. The port follows: browsers send cookies to all ports of a host, where several clusters may be.
const COOKIE_PREFIX: &str = "nbos-";

/// How long a browser keeps the cookie, in seconds.
const KEPT_FOR: u32 = 30 * 24 * 3600;

/// How a browser comes in that asks for a page.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Entrance {
    /// As every other request.
    Usual,
    /// The address has the token: it gives a cookie, and leads to the same page without it.
    Token { token: String, then: String },
    /// The login page, and afterwards the page that was asked for.
    LogIn { at: String },
    /// The user followed a link on another site, and browsers then leave the cookie out. They send it when the page asks for itself.
    Again,
}

impl Entrance {
    /// `proven` is what the authenticators have said of the request.
    pub(crate) fn of<T>(proven: &Result<T, Error>, method: &Method, uri: &Uri, headers: &HeaderMap) -> Self {
        if method != Method::GET || !is_page(uri.path()) || !text(headers, ACCEPT.as_str()).contains("text/html") {
            return Entrance::Usual;
        }
        if let Some(token) = query_token(uri) {
            let then = without_token(uri);
            return if proven.is_ok() {
                Entrance::Token { token, then }
            } else {
                Entrance::LogIn { at: login(&then) }
            };
        }
        let at = uri.path_and_query().map_or("/", |at| at.as_str());
        match proven {
            Ok(_) | Err(Error::Forbidden(_) | Error::PlainHttp(_)) => Entrance::Usual,
            Err(_) if text(headers, "sec-fetch-site") == "cross-site" => Entrance::Again,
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
        cookie(headers, &value, KEPT_FOR)
    }

    /// `Set-Cookie` that ends a login.
    pub(crate) fn no_cookie(headers: &HeaderMap) -> String {
        cookie(headers, "", 0)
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
    pub(super) fn of_browser(&self, headers: &HeaderMap) -> Option<String> {
        let mut cookies: Vec<(&str, &str)> = cookies(headers)
            .filter_map(|(name, value)| Some((name.strip_prefix(COOKIE_PREFIX)?, value)))
            .collect();
        cookies.sort_by_key(|(of, _)| *of != port(headers));
        let (admin, mark) = (self.cookie_value(), self.cookie_mark());
        let token = cookies
            .into_iter()
            .find_map(|(_, value)| match value.strip_prefix(&mark) {
                Some(token) => String::from_utf8(URL_SAFE_NO_PAD.decode(token).ok()?).ok(),
                None => bool::from(value.as_bytes().ct_eq(admin.as_bytes())).then(|| self.secret().to_string()),
            });
        token.filter(|token| !token.is_empty())
    }
}

/// The names and values of a request's cookies.
pub(crate) fn cookies(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    let lines = headers.get_all(COOKIE).filter_map(|line| line.to_str().ok());
    let cookies = lines.flat_map(|line| line.split(';'));
    cookies.filter_map(|cookie| cookie.trim().split_once('='))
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

fn cookie(headers: &HeaderMap, value: &str, kept_for: u32) -> String {
    let port = port(headers);
    format!("{COOKIE_PREFIX}{port}={value}; HttpOnly; SameSite=Strict; Max-Age={kept_for}")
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
        "/tree",
        "/notebooks",
        "/edit",
        "/consoles",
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
        .filter(|part| !part.is_empty() && part.split('=').next() != Some("token"))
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
