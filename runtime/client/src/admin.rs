//! The admin API: what the cluster looks like from inside.

use std::time::Duration;

use hyper::Method;
use nbos_policy::JournalPage;
use nbos_protocol::EnvironmentSpec;
pub use nbos_protocol::admin::*;
use serde_json::{Value, json};

use super::error::Error;
use super::http::{ANSWER_WITHIN, Client, MOVE_WITHIN, START_WITHIN};
use super::people::quoted;

impl Client {
    /// All nodes' actors and processes; the top is the cluster.
    pub async fn tree(&self) -> Result<TreeNode, Error> {
        self.read("/api/cluster/tree").await
    }

    pub async fn hosts(&self, within: Duration) -> Result<Vec<Host>, Error> {
        self.request(Method::GET, "/api/cluster/hosts", None, within)
            .await?
            .json()
    }

    /// The hosts that scaling ordered, and its bounds.
    pub async fn scaling(&self) -> Result<Scaling, Error> {
        self.read("/api/cluster/scaling").await
    }

    /// Has the scheduling policy start anew and a journal of it kept.
    pub async fn begin_journal(&self) -> Result<JournalPage, Error> {
        self.request(Method::POST, "/api/cluster/journal", None, ANSWER_WITHIN)
            .await?
            .json()
    }

    /// The steps of the journal after this many.
    pub async fn journal(&self, after: u64) -> Result<JournalPage, Error> {
        self.read(&format!("/api/cluster/journal?after={after}")).await
    }

    pub async fn cluster_kernels(&self) -> Result<Vec<Kernel>, Error> {
        self.read("/api/cluster/kernels").await
    }

    pub async fn cluster_kernel(&self, id: &str) -> Result<Kernel, Error> {
        self.read(&format!("/api/cluster/kernels/{id}")).await
    }

    /// Kernelspecs with a Python of their own, and how far the hosts are with them.
    pub async fn environments(&self) -> Result<Vec<Environment>, Error> {
        self.read("/api/cluster/environments").await
    }

    /// Has every host make the Python of a new kernelspec.
    pub async fn add_environment(&self, name: &str, spec: &EnvironmentSpec) -> Result<(), Error> {
        self.put(&environment(name), &json!(spec), ANSWER_WITHIN).await
    }

    /// Removes an environment that was added and that no kernel uses.
    pub async fn remove_environment(&self, name: &str) -> Result<(), Error> {
        self.delete(&environment(name), ANSWER_WITHIN).await
    }

    /// What `GET /api/cluster/…` answers, as it is.
    pub async fn admin(&self, what: &str) -> Result<Value, Error> {
        self.get(&format!("/api/cluster/{what}"), ANSWER_WITHIN).await
    }

    /// Restarts an actor or process by its path in the tree, whose first segment is the node; returns when it runs again.
    pub async fn restart_path(&self, path: &str) -> Result<(), Error> {
        self.post("/api/cluster/restart", &json!({"path": path}), START_WITHIN)
            .await
            .map(drop)
    }

    /// Moves a replica of a kernel, that on `from` to `to` where they are given; returns when it is there.
    pub async fn migrate(&self, id: &str, from: Option<&str>, to: Option<&str>) -> Result<Value, Error> {
        let body = json!({"from": from, "to": to});
        self.post(&format!("/api/cluster/kernels/{id}/migrate"), &body, MOVE_WITHIN)
            .await
    }

    /// Has a host emptied, and tells what is still there; asked again it tells how that goes on.
    pub async fn drain(&self, host: &str) -> Result<Value, Error> {
        self.post(&format!("/api/cluster/hosts/{host}/drain"), &json!({}), ANSWER_WITHIN)
            .await
    }

    /// Lets a drained host serve again.
    pub async fn undo_drain(&self, host: &str) -> Result<Value, Error> {
        let body = json!({"undo": true});
        self.post(&format!("/api/cluster/hosts/{host}/drain"), &body, ANSWER_WITHIN)
            .await
    }

    /// Makes another replica the executor, that of `to` if given; returns when it can run a cell.
    pub async fn handover(&self, id: &str, to: Option<&str>) -> Result<Value, Error> {
        let body = to.map_or_else(|| json!({}), |host| json!({"to": host}));
        self.post(&format!("/api/cluster/kernels/{id}/handover"), &body, START_WITHIN)
            .await
    }
}

fn environment(name: &str) -> String {
    format!("/api/cluster/environments/{}", quoted(name))
}
