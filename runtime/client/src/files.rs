//! Jupyter's contents API: the notebooks and files that a gateway serves.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::Method;
use hyper::body::Incoming;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::error::Error;
use super::http::{Client, broken};

/// Above what a gateway gives its disk.
const DISK_WITHIN: Duration = Duration::from_secs(70);

/// What a path in an address has as it is.
const PLAIN: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Jupyter's model of a file, notebook or directory, without its content.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct FileModel {
    pub name: String,
    /// From the served directory down.
    pub path: String,
    /// `file`, `notebook` or `directory`.
    #[serde(rename = "type")]
    pub kind: String,
    pub last_modified: String,
    pub writable: bool,
    /// Bytes; none for a directory.
    pub size: Option<u64>,
}

/// A file that arrives piece by piece.
#[derive(Debug)]
pub struct Download {
    pub(super) url: String,
    body: Incoming,
}

/// A file that is sent piece by piece.
#[derive(Debug)]
#[non_exhaustive]
pub struct Upload {
    client: Client,
    path: String,
    id: String,
}

impl FileModel {
    pub fn is_directory(&self) -> bool {
        self.kind == "directory"
    }
}

impl Client {
    pub async fn file(&self, path: &str) -> Result<FileModel, Error> {
        let path = format!("{}?content=0", contents(path));
        self.request(Method::GET, &path, None, DISK_WITHIN).await?.json()
    }

    /// What is in a directory, as the gateway answers.
    pub async fn files(&self, directory: &str) -> Result<Value, Error> {
        let path = format!("{}?type=directory", contents(directory));
        let mut model = self.get(&path, DISK_WITHIN).await?;
        Ok(model["content"].take())
    }

    /// Begins to download a file of any size.
    pub async fn download(&self, path: &str) -> Result<Download, Error> {
        self.stream(&format!("/files/{}", quoted(path))).await
    }

    /// `GET`s an answer of any length.
    pub(super) async fn stream(&self, path: &str) -> Result<Download, Error> {
        let opened = self.open(&Method::GET, path, None, DISK_WITHIN).await?;
        let (url, body) = (opened.url, opened.response.into_body());
        Ok(Download { url, body })
    }

    /// Saves a file, or a piece of one: `chunk` counts from 1, and is -1 for the last.
    pub async fn upload(&self, path: &str, base64: &str, chunk: Option<i64>) -> Result<FileModel, Error> {
        let mut body = json!({"type": "file", "format": "base64", "content": base64});
        if let Some(chunk) = chunk {
            body["chunk"] = json!(chunk);
        }
        self.request(Method::PUT, &contents(path), Some(&body), DISK_WITHIN)
            .await?
            .json()
    }

    /// Begins to save a file. Unlike with [`Self::upload`], the gateway can tell its pieces from those of another upload to this path.
    pub fn begin_upload(&self, path: &str) -> Upload {
        Upload {
            client: self.clone(),
            path: contents(path),
            id: uuid::Uuid::new_v4().to_string(),
        }
    }

    /// Makes a directory, unless it exists.
    #[doc(hidden)]
    pub async fn make_directory(&self, path: &str) -> Result<(), Error> {
        self.put(&contents(path), &json!({"type": "directory"}), DISK_WITHIN)
            .await
    }

    /// The SHA-256 of a file in hexadecimal digits. None if the gateway doubts that it has the newest version.
    #[doc(hidden)]
    pub async fn file_hash(&self, path: &str) -> Result<Option<String>, Error> {
        let model = self
            .get(&format!("{}?content=0&hash=1", contents(path)), DISK_WITHIN)
            .await?;
        Ok(model["hash"]
            .as_str()
            .filter(|_| model["message"].is_null())
            .map(str::to_owned))
    }

    pub async fn rename_file(&self, from: &str, to: &str) -> Result<FileModel, Error> {
        let body = json!({"path": to});
        self.request(Method::PATCH, &contents(from), Some(&body), DISK_WITHIN)
            .await?
            .json()
    }

    pub async fn delete_file(&self, path: &str) -> Result<(), Error> {
        self.delete(&contents(path), DISK_WITHIN).await
    }
}

impl Upload {
    /// Sends a piece, as [`Client::upload`] does. Gives the gateway's notice, for example that the file stays on one node.
    pub async fn send(&self, base64: &str, chunk: Option<i64>) -> Result<Option<String>, Error> {
        let body = json!({"type": "file", "format": "base64", "content": base64, "chunk": chunk, "upload": self.id});
        let model: Value = self
            .client
            .request(Method::PUT, &self.path, Some(&body), DISK_WITHIN)
            .await?
            .json()?;
        Ok(model["message"].as_str().map(str::to_owned))
    }
}

impl Download {
    /// The next piece; `None` when the file is complete.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            let frame = timeout(DISK_WITHIN, self.body.frame()).await;
            let Some(frame) = frame.map_err(|_| silent(&self.url))? else {
                return Ok(None);
            };
            // What is no data has no meaning here.
            if let Ok(piece) = frame.map_err(|error| broken(&self.url, &error))?.into_data() {
                return Ok(Some(piece));
            }
        }
    }
}

fn silent(url: &str) -> Error {
    Error::Timeout {
        url: url.to_owned(),
        within: DISK_WITHIN,
    }
}

fn contents(path: &str) -> String {
    format!("/api/contents/{}", quoted(path))
}

fn quoted(path: &str) -> String {
    utf8_percent_encode(path.trim_start_matches('/'), PLAIN).to_string()
}
