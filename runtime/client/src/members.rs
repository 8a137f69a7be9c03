//! The admin API about the cluster's members.

use std::time::Duration;

use hyper::Method;
use nbos_protocol::admin::{JoinToken, Members, Removal};
use serde_json::json;

use super::error::Error;
use super::http::{ANSWER_WITHIN, Client};
use super::people::quoted;

impl Client {
    pub async fn members(&self) -> Result<Members, Error> {
        self.read("/api/cluster/members").await
    }

    /// Makes a token with which so many machines can join until it expires.
    pub async fn add_join_token(&self, life: Duration, uses: u32) -> Result<JoinToken, Error> {
        let body = json!({"seconds": life.as_secs(), "uses": uses});
        self.request(Method::POST, "/api/cluster/join-tokens", Some(&body), ANSWER_WITHIN)
            .await?
            .json()
    }

    /// Withdraws the join token with this id.
    pub async fn remove_join_token(&self, id: &str) -> Result<(), Error> {
        self.delete(&format!("/api/cluster/join-tokens/{}", quoted(id)), ANSWER_WITHIN)
            .await
    }

    /// Adds a node that has the cluster's secrets. For a member, it changes the address if one is given, and stops a removal.
    pub async fn add_member(&self, name: &str, mesh: Option<&str>) -> Result<(), Error> {
        self.put(&member(name), &json!({"mesh": mesh}), ANSWER_WITHIN).await
    }

    /// As [`Self::add_member`], and makes the node a control node.
    pub async fn add_control_node(&self, name: &str, mesh: Option<&str>) -> Result<(), Error> {
        let body = json!({"mesh": mesh, "control": true});
        self.put(&member(name), &body, ANSWER_WITHIN).await
    }

    /// Begins to remove a node. A repeated call tells how far that has come.
    pub async fn remove_member(&self, name: &str) -> Result<Removal, Error> {
        self.request(Method::DELETE, &member(name), None, ANSWER_WITHIN)
            .await?
            .json()
    }
}

fn member(name: &str) -> String {
    format!("/api/cluster/members/{}", quoted(name))
}
