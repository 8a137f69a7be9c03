//! The admin API's answers about people: their tokens, their limits, and the GPUs that they have used.

use serde::{Deserialize, Serialize};

use crate::users::{Resource, UserRole};

/// A named token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedToken {
    pub id: String,
    pub user: String,
    pub role: UserRole,
    pub created: String,
    /// The secret, only in the answer that made it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// `GET /api/cluster/usage`, without the time in use that [`MeasuredUsage`] has.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Usage {
    pub by: String,
    pub since: String,
    pub until: String,
    pub currency: String,
    pub rows: Vec<UsageRow>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct UsageRow {
    pub name: String,
    pub leases: u64,
    pub gpu_seconds: f64,
    pub waited_seconds: f64,
    pub cost: f64,
}

/// The whole answer of `GET /api/cluster/usage`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MeasuredUsage {
    pub by: String,
    pub since: String,
    pub until: String,
    pub currency: String,
    pub rows: Vec<MeasuredRow>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MeasuredRow {
    #[serde(flatten)]
    pub held: UsageRow,
    /// The part of `gpu_seconds` in which the GPUs worked. GPUs that do not measure their work count as in use.
    #[serde(default)]
    pub in_use_seconds: f64,
}

/// A row of `GET /api/cluster/usage/records`: a lease that has ended. Times are Unix seconds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UsageRecord {
    /// Counts the cluster's leases; the next page is that `after` the last number.
    pub number: u64,
    pub user: String,
    pub kernel: String,
    pub host: String,
    pub devices: Vec<u32>,
    pub asked: f64,
    pub began: f64,
    pub ended: f64,
}

/// A row of `GET /api/cluster/limits`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitInUse {
    /// `user ada` or `group vision`.
    pub whose: String,
    pub resource: Resource,
    pub most: u64,
    /// None for memory, which each host counts by itself.
    pub used: Option<u64>,
}
