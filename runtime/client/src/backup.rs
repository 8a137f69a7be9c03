//! The requests of `nbos backup`, `nbos restore` and `nbos recover`. Their bodies change with the version, so they are no interface for
//! programs.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use serde_json::{Value, json};

use super::error::Error;
use super::http::{Client, MOVE_WITHIN};

/// Above the time that a gateway gives its disk, with some for a slow line.
const PART_WITHIN: Duration = Duration::from_secs(180);

#[doc(hidden)]
impl Client {
    /// `part` may end with a query.
    pub async fn backup_part(&self, part: &str) -> Result<Bytes, Error> {
        self.exchange(Method::GET, part, Bytes::new()).await
    }

    pub async fn restore_part(&self, part: &str, body: Bytes) -> Result<Bytes, Error> {
        self.exchange(Method::PUT, part, body).await
    }

    pub async fn recover(&self, lost: &[String]) -> Result<Value, Error> {
        self.post("/api/cluster/recover", &json!({"lost": lost}), MOVE_WITHIN)
            .await
    }

    async fn exchange(&self, method: Method, part: &str, body: Bytes) -> Result<Bytes, Error> {
        let path = format!("/api/cluster/backup/{part}");
        let opened = self.open_with(&method, &path, &body, PART_WITHIN).await?;
        Ok(self.read_answer(opened, format!("{method} {path}")).await?.body)
    }
}
