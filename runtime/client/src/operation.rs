//! The part of the admin API that changes a running cluster.

use hyper::Method;
use nbos_protocol::Versions;
use nbos_protocol::rules::{Change, ShownRules};
use serde_json::json;

use super::error::Error;
use super::http::{ANSWER_WITHIN, Client, START_WITHIN};
use super::people::quoted;

impl Client {
    /// The replicas, witnesses, groups, limits and prices that count now.
    pub async fn settings(&self) -> Result<ShownRules, Error> {
        self.read("/api/cluster/settings").await
    }

    /// Changes the settings for all nodes, and gives them as they are afterwards.
    pub async fn change_settings(&self, change: &Change) -> Result<ShownRules, Error> {
        let (path, body) = ("/api/cluster/settings", json!(change));
        self.request(Method::POST, path, Some(&body), START_WITHIN)
            .await?
            .json()
    }

    /// The cluster's level, and the version of each node.
    pub async fn versions(&self) -> Result<Versions, Error> {
        self.read("/api/cluster/versions").await
    }

    /// Has a host give its cells to other hosts, until its node starts again or [`Self::undo_drain`]. No cell is interrupted.
    pub async fn pause(&self, host: &str) -> Result<(), Error> {
        let path = format!("/api/cluster/hosts/{}/pause", quoted(host));
        self.post(&path, &json!({}), ANSWER_WITHIN).await.map(drop)
    }
}
