//! A user with a token of their own.

use nbos::client::{Client, Framing, UserRole};
use serde_json::json;

use crate::client::{Cells, Kernel};
use crate::cluster::Cluster;
use crate::raw::Http;
use crate::wait::LONG;

#[derive(Debug)]
pub struct Person {
    pub token: String,
    pub client: Client,
    pub http: Http,
}

impl Person {
    /// Gets a token at the first gateway, and uses this node's.
    pub async fn at(cluster: &Cluster, node: &str, name: &str) -> Self {
        let made = cluster.client().add_token(name, UserRole::User).await;
        let (token, node) = (made.expect("a token").token.expect("its secret"), cluster.node(node));
        Self {
            client: Client::at(&node.gateway(), &token).expect("a gateway's address"),
            http: Http::new(node.gateway_address(), &token),
            token,
        }
    }

    /// Saves a text file, after making its folders. Gives the status.
    pub async fn saves(&self, path: &str, text: &str) -> u16 {
        for (end, _) in path.match_indices('/') {
            let folder = format!("/api/contents/{}", &path[..end]);
            self.http.send("PUT", &folder, br#"{"type": "directory"}"#).await;
        }
        let body = json!({"type": "file", "format": "text", "content": text}).to_string();
        self.http
            .send("PUT", &format!("/api/contents/{path}"), body.as_bytes())
            .await
            .status
    }

    /// Opens a notebook as JupyterLab does, by its path.
    pub async fn opens(&self, path: &str) -> (Kernel, Cells) {
        self.opens_with(path, "python3").await
    }

    pub async fn opens_with(&self, path: &str, kernelspec: &str) -> (Kernel, Cells) {
        let session = self
            .client
            .post(
                "/api/sessions",
                &json!({"path": path, "kernel": {"name": kernelspec}}),
                LONG,
            )
            .await
            .expect("a session");
        let kernel = Kernel::new(
            self.client.clone(),
            session["kernel"]["id"].as_str().expect("its kernel").to_owned(),
        );
        let cells = kernel.open(Framing::V1).await;
        (kernel, cells)
    }
}
