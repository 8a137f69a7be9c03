//! The address of a node: an IP address or a host name, and a port.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The longest host name that DNS allows.
const MAX_NAME: usize = 253;

/// `10.0.0.1:7601`, `[fd00::1]:7601` or `h1.example.org:7601`. A name is looked up at each connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[non_exhaustive]
pub struct Address {
    host: Arc<str>,
    port: u16,
}

impl Address {
    /// The host's name, or its IP address without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// The address as numbers. None for a host name.
    pub fn numeric(&self) -> Option<SocketAddr> {
        self.to_string().parse().ok()
    }

    /// Another port of the same host.
    pub(crate) fn with_port(self, port: u16) -> Self {
        Self { port, ..self }
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        // The text of an IPv6 address has its scope, which `ip()` lacks.
        let text = address.to_string();
        let host = text.rsplit_once(':').unwrap_or_default().0;
        Self {
            host: host.trim_matches(['[', ']']).into(),
            port: address.port(),
        }
    }
}

impl FromStr for Address {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(numeric) = text.parse::<SocketAddr>() {
            return Ok(numeric.into());
        }
        let is_label = |label: &str| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
            !label.is_empty() && label.bytes().all(is_allowed)
        };
        let named = text.rsplit_once(':').and_then(|(host, port)| {
            let labels = || host.strip_suffix('.').unwrap_or(host).split('.');
            // A last label of digits is a mistyped IP address.
            let is_number = labels().next_back()?.bytes().all(|byte| byte.is_ascii_digit());
            let port = port.parse().ok().filter(|port| *port > 0)?;
            (host.len() <= MAX_NAME && labels().all(is_label) && !is_number).then(|| Self {
                host: host.into(),
                port,
            })
        });
        named.ok_or("expected an IP address or a host name, and a port")
    }
}

impl TryFrom<String> for Address {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Address> for String {
    fn from(address: Address) -> Self {
        address.to_string()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_numbers_are_addresses() {
        for (text, is_numeric) in [
            ("10.0.0.1:7601", true),
            ("[fe80::1%3]:7601", true),
            ("h1:7601", false),
            ("nbos-0.nbos.svc.:1", false),
        ] {
            let address: Address = text.parse().unwrap();
            assert_eq!(address.to_string(), text);
            assert_eq!(address.numeric().is_some(), is_numeric);
        }
        for text in [
            "",
            "h1",
            ":1",
            "h1:0",
            "h1:70000",
            "10.0.0.256:1",
            "a b:1",
            "a..b:1",
            "http://h1:1",
        ] {
            assert!(text.parse::<Address>().is_err(), "{text}");
        }
    }
}
