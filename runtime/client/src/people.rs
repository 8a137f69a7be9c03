//! The admin API about people: tokens, shares, usage and limits.

use std::collections::BTreeMap;

use hyper::Method;
use nbos_protocol::usage::{LimitInUse, MeasuredUsage, NamedToken, Usage, UsageRecord};
use nbos_protocol::users::{Access, UserRole};
use percent_encoding::{NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde_json::json;

use super::error::Error;
use super::http::{ANSWER_WITHIN, Client};

/// Which leases are asked about. Times are written as `7d` or `2026-12-01`.
#[derive(Clone, Debug, Default)]
pub struct UsageQuery {
    pub since: Option<String>,
    pub until: Option<String>,
    pub user: Option<String>,
}

impl Client {
    /// Makes a token. This answer alone has its secret.
    pub async fn add_token(&self, user: &str, role: UserRole) -> Result<NamedToken, Error> {
        let body = json!({"user": user, "role": role});
        self.request(Method::POST, "/api/cluster/tokens", Some(&body), ANSWER_WITHIN)
            .await?
            .json()
    }

    pub async fn tokens(&self) -> Result<Vec<NamedToken>, Error> {
        self.read("/api/cluster/tokens").await
    }

    /// Removes one token by its id, or all of a user.
    pub async fn remove_token(&self, name: &str) -> Result<(), Error> {
        self.delete(&format!("/api/cluster/tokens/{}", quoted(name)), ANSWER_WITHIN)
            .await
    }

    /// Revokes a token that the caller has made for themselves.
    #[doc(hidden)]
    pub async fn remove_own_token(&self, id: &str) -> Result<(), Error> {
        self.delete(&format!("/api/me/tokens/{}", quoted(id)), ANSWER_WITHIN)
            .await
    }

    /// Shuts a user out at all gateways. Their kernels and files stay.
    pub async fn block_user(&self, user: &str) -> Result<(), Error> {
        self.put(&of_user(user, "block"), &json!({}), ANSWER_WITHIN).await
    }

    pub async fn unblock_user(&self, user: &str) -> Result<(), Error> {
        self.delete(&of_user(user, "block"), ANSWER_WITHIN).await
    }

    /// Gives a user's name to the provider's account with this subject; without one, to the next account that logs in with the name.
    pub async fn bind_user(&self, user: &str, subject: Option<&str>) -> Result<(), Error> {
        let path = of_user(user, "subject");
        match subject {
            Some(subject) => self.put(&path, &json!({"subject": subject}), ANSWER_WITHIN).await,
            None => self.delete(&path, ANSWER_WITHIN).await,
        }
    }

    /// Lets another user read or run a kernel; without an access, no longer.
    pub async fn share(&self, kernel: &str, user: &str, access: Option<Access>) -> Result<(), Error> {
        let path = format!("/api/cluster/kernels/{kernel}/shares/{}", quoted(user));
        match access {
            Some(access) => self.put(&path, &json!({"access": access}), ANSWER_WITHIN).await,
            None => self.delete(&path, ANSWER_WITHIN).await,
        }
    }

    pub async fn shares(&self, kernel: &str) -> Result<BTreeMap<String, Access>, Error> {
        self.read(&format!("/api/cluster/kernels/{kernel}/shares")).await
    }

    /// Sums by `user`, `group`, `host`, `gpu` or `kernel`.
    pub async fn usage(&self, by: &str, query: &UsageQuery) -> Result<Usage, Error> {
        self.read(&query.sums_by(by)).await
    }

    /// As [`Self::usage`], with the time in which the GPUs worked.
    pub async fn measured_usage(&self, by: &str, query: &UsageQuery) -> Result<MeasuredUsage, Error> {
        self.read(&query.sums_by(by)).await
    }

    /// The leases that have ended, as far as the cluster keeps them one by one.
    pub async fn usage_records(&self, query: &UsageQuery) -> Result<Vec<UsageRecord>, Error> {
        let mut records: Vec<UsageRecord> = Vec::new();
        loop {
            let after = records.last().map_or(0, |last| last.number);
            let page: Vec<UsageRecord> = self
                .read(&format!("/api/cluster/usage/records?after={after}{}", query.text()))
                .await?;
            if page.is_empty() {
                return Ok(records);
            }
            records.extend(page);
        }
    }

    /// The caller's limits; an admin may name another user.
    pub async fn limits(&self, user: Option<&str>) -> Result<Vec<LimitInUse>, Error> {
        let query = user.map(|user| format!("?user={}", quoted(user))).unwrap_or_default();
        self.read(&format!("/api/cluster/limits{query}")).await
    }
}

impl UsageQuery {
    fn sums_by(&self, by: &str) -> String {
        format!("/api/cluster/usage?by={}{}", quoted(by), self.text())
    }

    fn text(&self) -> String {
        let parts = [("since", &self.since), ("until", &self.until), ("user", &self.user)].into_iter();
        parts
            .filter_map(|(name, value)| Some(format!("&{name}={}", quoted(value.as_ref()?))))
            .collect()
    }
}

fn of_user(user: &str, part: &str) -> String {
    format!("/api/cluster/users/{}/{part}", quoted(user))
}

pub(super) fn quoted(text: &str) -> PercentEncode<'_> {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}
