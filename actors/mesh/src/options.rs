//! The `[mesh]` table of `cluster.toml`.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Timing and limits of the mesh. Every field has a default; unknown keys are errors.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The milliseconds between heartbeats on a link. At most a quarter of `suspect_after_ms` is used.
    pub heartbeat_ms: u64,
    /// The milliseconds of silence after which a peer is suspected to have failed. Values below 1200 count as 1200.
    ///
    /// [`Timing`](crate::Timing) derives the other times of a failover from it.
    pub suspect_after_ms: u64,
    /// The milliseconds of silence after which a peer counts as down and its link is closed.
    pub down_after_ms: u64,
    /// The milliseconds that a new connection has to prove that it knows the secret.
    pub handshake_ms: u64,
    /// The milliseconds before the first attempt to reconnect. The pause doubles after each failure.
    pub redial_first_ms: u64,
    /// The longest pause between attempts to reconnect, in milliseconds.
    pub redial_max_ms: u64,
    /// The most unacknowledged bytes on their way to one peer. Above this, requests are refused as busy.
    pub budget_bytes: usize,
    /// The most connections that may be in their handshake at once. More are refused.
    pub max_unauthenticated: usize,
    /// With this table, all links use mutual TLS. Without it, they are authenticated but not encrypted.
    pub tls: Option<Tls>,
}

/// Mutual TLS: PEM files of this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tls {
    /// A PEM file with the node's certificate chain, its own certificate first. It must be valid for `server_name`, for
    /// both server and client use.
    pub cert: PathBuf,
    /// A PEM file with the private key.
    pub key: PathBuf,
    /// A PEM file with the authorities that sign the nodes' certificates.
    pub ca: PathBuf,
    /// The DNS name in every node's certificate. Default: `"nbos"`.
    #[serde(default = "default_server_name")]
    pub server_name: String,
}

fn default_server_name() -> String {
    "nbos".to_owned()
}

impl Default for Options {
    fn default() -> Self {
        Self {
            heartbeat_ms: 300,
            suspect_after_ms: 1200,
            down_after_ms: 5000,
            handshake_ms: 5000,
            redial_first_ms: 50,
            redial_max_ms: 1000,
            budget_bytes: 8 << 20,
            max_unauthenticated: 64,
            tls: None,
        }
    }
}

impl Options {
    pub(crate) fn handshake(&self) -> Duration {
        Duration::from_millis(self.handshake_ms)
    }

    /// What is wrong with these options, if anything.
    pub(crate) fn complaint(&self) -> Option<&'static str> {
        if self.heartbeat_ms == 0 || self.suspect_after_ms <= self.heartbeat_ms {
            Some("suspect_after_ms must be longer than heartbeat_ms, and both above zero")
        } else if self.down_after_ms <= self.suspect_after_ms {
            Some("down_after_ms must be longer than suspect_after_ms")
        } else if self.redial_first_ms == 0 || self.redial_max_ms < self.redial_first_ms {
            Some("redial_first_ms must be above zero and not above redial_max_ms")
        } else if self.budget_bytes < crate::wire::MAX_ENVELOPE {
            Some("budget_bytes must hold one message of 1 MiB")
        } else if self.handshake_ms == 0 || self.max_unauthenticated == 0 {
            Some("handshake_ms and max_unauthenticated must be above zero")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_work_and_nonsense_is_named() {
        assert_eq!(Options::default().complaint(), None);
        let broken = Options {
            suspect_after_ms: 100,
            ..Options::default()
        };
        assert!(broken.complaint().is_some_and(|text| text.contains("suspect_after_ms")));
        let small = Options {
            budget_bytes: 10,
            ..Options::default()
        };
        assert!(small.complaint().is_some_and(|text| text.contains("budget_bytes")));
    }
}
