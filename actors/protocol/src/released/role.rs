//! The released form of a [`TokenRole`], in which the role `metrics` is a prefix of the user's name.

use serde::{Deserialize, Serialize};

use crate::internal::TokenRole;

/// The beginning of the listed name of a token that can only read metrics. No user's name has a colon.
pub const METRICS_READER: &str = "metrics:";

/// What a token allows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum UserRole {
    /// The user's own kernels and files.
    #[default]
    User,
    /// Also the cluster, and all kernels.
    Admin,
    /// A proxy that has logged its users in, and names them in `X-Forwarded-User`.
    Proxy,
}

impl UserRole {
    pub fn name(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Admin => "admin",
            Self::Proxy => "proxy",
        }
    }
}

impl TokenRole {
    /// The user and the role of a token that records and lists show so.
    pub fn of_listed(user: &str, role: UserRole) -> (&str, Self) {
        match (user.strip_prefix(METRICS_READER), role) {
            (Some(user), _) => (user, Self::Metrics),
            (None, UserRole::User) => (user, Self::User),
            (None, UserRole::Admin) => (user, Self::Admin),
            (None, UserRole::Proxy) => (user, Self::Proxy),
        }
    }

    /// The user and the role as records and lists show them.
    pub fn listed(self, user: String) -> (String, UserRole) {
        match self {
            Self::User => (user, UserRole::User),
            Self::Admin => (user, UserRole::Admin),
            Self::Proxy => (user, UserRole::Proxy),
            Self::Metrics => (format!("{METRICS_READER}{user}"), UserRole::User),
        }
    }
}
