//! No file is lost, denied or silently outdated where nodes have disks of their own. Most of these are skipped without root.

mod arrivals;
mod backups;
mod lagging;
mod limits;
mod renames;
mod returning;
mod uploads;

use nbos_integration::{Answer, Hosts, Http, Isolation, Kernel, Notebook, this_test};
use serde_json::{Value, json};

use crate::files::renaming::{notebook, open};

/// The contents API of one gateway.
struct Gateway(Http);

impl Gateway {
    fn all(hosts: &Hosts) -> [Self; 3] {
        hosts.names().map(|name| Self(hosts.http(name, None)))
    }

    async fn ask(&self, method: &str, path: &str, body: Value) -> Answer {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        self.0
            .send(method, &format!("/api/contents/{path}"), body.as_bytes())
            .await
    }

    async fn ok(&self, method: &str, path: &str, body: Value) -> Value {
        let answer = self.ask(method, path, body).await;
        assert!(answer.status < 300, "{method} {path}: {}", answer.body);
        answer.body
    }

    async fn save(&self, path: &str, content: &str) -> Value {
        self.ok("PUT", path, text(content)).await
    }

    async fn get(&self, path: &str) -> Answer {
        self.ask("GET", path, Value::Null).await
    }

    async fn read(&self, path: &str) -> Value {
        self.ok("GET", path, Value::Null).await["content"].take()
    }
}

/// Runs a scenario in namespaces of its own. False inside them.
fn is_done() -> bool {
    Isolation::of(&this_test()) == Isolation::Done
}

fn text(content: &str) -> Value {
    json!({"type": "file", "format": "text", "content": content})
}

/// A new folder with the notebook `n.ipynb`, whose cells run on h1.
async fn project(hosts: &Hosts, folder: &str) -> (Kernel, Notebook) {
    let ([_, gateway, _], path) = (Gateway::all(hosts), format!("{folder}/n.ipynb"));
    gateway.ok("PUT", folder, json!({"type": "directory"})).await;
    gateway.save(&path, &notebook(5, &[""])).await;
    let client = hosts.client_of(&["h2", "h3"]);
    let kernel = open(&client, &path).await;
    let mut cells = kernel.notebook(client);
    cells.ok("import os, shutil, time").await;
    kernel.handover(Some("h1")).await;
    (kernel, cells)
}
