//! The roles of tokens.

use serde::Deserialize;

/// The user who has the cluster's own token, and all kernels that name no owner.
pub const ADMIN: &str = "admin";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TokenRole {
    #[default]
    User,
    Admin,
    Proxy,
    Metrics,
}

impl TokenRole {
    pub fn name(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Admin => "admin",
            Self::Proxy => "proxy",
            Self::Metrics => "metrics",
        }
    }
}
