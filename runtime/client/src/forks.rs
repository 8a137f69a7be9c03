//! Kernels that begin with another session: forks, exports and imports, and the single chunks that a backup reads.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::watch;

use super::error::Error;
use super::files::Download;
use super::http::{ANSWER_WITHIN, Client, MOVE_WITHIN, Opened, broken};
use super::people::quoted;

/// Above what a gateway waits for a kernel's image, or for a chunk from three hosts.
const READ_WITHIN: Duration = Duration::from_secs(130);

/// The ways in which a fork differs from its source.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct ForkOptions {
    /// A point or a mark. `None` is the present state, or the newest save point while a cell runs.
    pub at: Option<String>,
    /// The UUID of the fork. With it, a request can be repeated without making a second fork.
    pub kernel_id: Option<String>,
    /// The number that `nbos_kernel.fork_index()` gives in the fork.
    pub index: u32,
    pub gpus: Option<u32>,
    /// The working directory.
    pub path: Option<String>,
    /// The notebook that lists show for the fork.
    pub notebook: Option<String>,
}

#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ExportOptions {
    /// A point or a mark. `None` is the present state.
    pub at: Option<String>,
    /// The variables to export. An empty list stands for all, with the text of the cells.
    pub only: Vec<String>,
    /// Whether the file gets the environment variables that cells have set, and the values of `%store`.
    pub secrets: bool,
}

#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ImportOptions {
    /// Must be true: loading the session runs code of the file's author as the importer.
    pub trust: bool,
    pub kernelspec: Option<String>,
    pub gpus: Option<u32>,
    /// The working directory.
    pub path: Option<String>,
    /// For admins: the kernel gets the id, owner and packages that the file names, and begins asleep.
    pub restore: bool,
}

/// A kernel that has begun with another session.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Begun {
    pub id: String,
    /// The kernelspec.
    pub name: String,
    /// The variables that were pinned, and are placeholders here.
    pub left_behind: Vec<String>,
    /// Of an import, the packages that the session had installed.
    #[serde(default)]
    pub packages: Vec<String>,
}

/// A session whose chunks the cluster keeps, until the hold is released or has not been used for two minutes.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HeldSession {
    pub hold: String,
    /// The `index.json` of an export from which nothing is left out.
    pub index: Bytes,
}

impl Client {
    /// Starts a kernel with the state of another one. Returns when the fork no longer needs its source.
    pub async fn fork(&self, source: &str, options: &ForkOptions) -> Result<Begun, Error> {
        let path = format!("/api/cluster/kernels/{source}/forks");
        self.request(Method::POST, &path, Some(&json!(options)), MOVE_WITHIN)
            .await?
            .json()
    }

    /// Begins to download a session as one file.
    pub async fn export(&self, kernel: &str, options: &ExportOptions) -> Result<Download, Error> {
        let only = Some(options.only.join(",")).filter(|names| !names.is_empty());
        let query = query([
            ("at", options.at.clone()),
            ("only", only),
            flag("secrets", options.secrets),
        ]);
        self.stream(&format!("/api/cluster/kernels/{kernel}/export?{query}"))
            .await
    }

    /// Starts a kernel from the bytes of an export.
    pub async fn import(
        &self,
        file: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
        options: &ImportOptions,
    ) -> Result<Begun, Error> {
        let query = query([
            flag("trust", options.trust),
            flag("restore", options.restore),
            ("kernelspec", options.kernelspec.clone()),
            ("gpus", options.gpus.map(|gpus| gpus.to_string())),
            ("path", options.path.clone()),
        ]);
        let path = format!("/api/cluster/imports?{query}");
        let (stream, endpoint) = self.dial().await?;
        let url = endpoint.url();
        let (progress, mut sent) = watch::channel(());
        let frames = file.map(move |piece| {
            progress.send_replace(());
            piece.map(Frame::data)
        });
        let request = Request::post(&path)
            .header(HOST, &endpoint.authority)
            .header(AUTHORIZATION, format!("token {}", self.token()))
            .header(CONTENT_TYPE, "application/x-tar")
            .body(StreamBody::new(Box::pin(frames)));
        let request = request.map_err(|error| broken(&url, &error))?;
        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
        let (mut sender, connection) = handshake.map_err(|error| broken(&url, &error))?;
        let exchange = async {
            let response = sender.send_request(request).await;
            let response =
                response.map_err(|error| broken(&url, std::error::Error::source(&error).unwrap_or(&error)))?;
            // The deadline below covers the answer too.
            let opened = Opened::without_deadline(url.clone(), response);
            let what = format!("POST {path}");
            let opened = self.unless_refused(opened, &what).await?;
            self.read_answer(opened, what).await?.json()
        };
        // A large file takes long, so the time counts from its last piece.
        let stalled = async {
            while let Ok(piece) = tokio::time::timeout(MOVE_WITHIN, sent.changed()).await {
                if piece.is_err() {
                    return tokio::time::sleep(MOVE_WITHIN).await;
                }
            }
        };
        let carried = async {
            // The exchange reports an error of the connection.
            let _ = connection.await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            begun = exchange => begun,
            _ = futures_util::future::select(Box::pin(stalled), Box::pin(carried)) => {
                Err(Error::Timeout { url: url.clone(), within: MOVE_WITHIN })
            }
        }
    }

    /// For admins: reads all of a session but its chunks, and has the cluster keep those.
    pub async fn hold_session(&self, kernel: &str) -> Result<HeldSession, Error> {
        let path = format!("/api/cluster/kernels/{kernel}/holds");
        let opened = self.open(&Method::POST, &path, None, READ_WITHIN).await?;
        let hold = opened.response.headers().get("nbos-hold");
        let hold = hold.and_then(|name| name.to_str().ok()).unwrap_or_default().to_owned();
        let index = self.read_answer(opened, format!("POST {path}")).await?.body;
        Ok(HeldSession { hold, index })
    }

    /// The bytes of a held chunk, by the name that the index has for it.
    pub async fn held_chunk(&self, hold: &str, chunk: &str) -> Result<Bytes, Error> {
        let path = format!("/api/cluster/holds/{hold}/{chunk}");
        Ok(self.request(Method::GET, &path, None, READ_WITHIN).await?.body)
    }

    pub async fn release_hold(&self, hold: &str) -> Result<(), Error> {
        self.delete(&format!("/api/cluster/holds/{hold}"), ANSWER_WITHIN).await
    }
}

fn flag(name: &str, is_set: bool) -> (&str, Option<String>) {
    (name, is_set.then(|| "true".to_owned()))
}

fn query<const N: usize>(pairs: [(&str, Option<String>); N]) -> String {
    let given = pairs
        .into_iter()
        .filter_map(|(name, value)| Some(format!("{name}={}", quoted(&value?))));
    given.collect::<Vec<_>>().join("&")
}
