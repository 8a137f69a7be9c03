//! A gateway's address.

use hyper::Uri;
use tokio_rustls::rustls::pki_types::ServerName;

use super::error::Error;

/// `http://HOST:PORT/BASE`, taken apart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Endpoint {
    /// Host and port, as a `Host` header wants them.
    pub(super) authority: String,
    /// Path in front of every route, without a slash at its end; mostly empty.
    pub(super) base: String,
    /// With `https`: the name that the certificate has to have.
    pub(super) tls_name: Option<ServerName<'static>>,
}

impl Endpoint {
    pub(super) fn parse(url: &str) -> Result<Self, Error> {
        let refuse = |why| Error::BadUrl {
            url: url.to_owned(),
            why,
        };
        let uri: Uri = url.trim().parse().map_err(|_| refuse("expected http://HOST:PORT"))?;
        let authority = uri.authority().ok_or_else(|| refuse("expected http://HOST:PORT"))?;
        let name = ServerName::try_from(authority.host().trim_matches(['[', ']']).to_owned());
        let (tls_name, port) = match uri.scheme_str() {
            Some("http") => (None, 80),
            Some("https") => (
                Some(name.map_err(|_| refuse("no certificate can have this host's name"))?),
                443,
            ),
            _ => return Err(refuse("expected http://HOST:PORT or https://HOST:PORT")),
        };
        let port = authority.port_u16().unwrap_or(port);
        Ok(Self {
            tls_name,
            authority: format!("{}:{port}", authority.host()),
            base: uri.path().trim_end_matches('/').to_owned(),
        })
    }

    pub(super) fn url(&self) -> String {
        let scheme = if self.tls_name.is_some() { "https" } else { "http" };
        format!("{scheme}://{}{}", self.authority, self.base)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts() {
        let plain = Endpoint::parse("http://127.0.0.1:8888/").unwrap();
        assert_eq!((plain.authority.as_str(), plain.base.as_str()), ("127.0.0.1:8888", ""));
        let deep = Endpoint::parse("http://gate/hub/x/?token=1").unwrap();
        assert_eq!(deep.url(), "http://gate:80/hub/x");
        assert_eq!(Endpoint::parse("http://[::1]:1").unwrap().authority, "[::1]:1");
        assert_eq!(Endpoint::parse("https://[::1]").unwrap().url(), "https://[::1]:443");
        for bad in ["", "127.0.0.1:8888", "ftp://a:1", "http://"] {
            assert_eq!(Endpoint::parse(bad).unwrap_err().code(), "NB0131", "{bad}");
        }
    }
}
