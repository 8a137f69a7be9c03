//! Which requests of the contents API need jupytext: those for a text file as a notebook, and those for a paired notebook.
//! The gateway answers all others itself.

use std::io::Read;

use actix_web::HttpRequest;
use actix_web::http::Method;
use actix_web::http::header::CONTENT_LENGTH;
use actix_web::web::{Bytes, Query};
use nbos_web::{Body, Error};
use serde::Deserialize;

use crate::{ApiPath, Contents, Disk, Homes};

/// jupytext looks for these in a notebook's directory and in those above, also with a dot in front.
const CONFIG_FILES: [&str; 5] = [
    "jupytext",
    "jupytext.toml",
    "jupytext.yml",
    "jupytext.yaml",
    "jupytext.json",
];

/// The key in a notebook's metadata. The same word in a cell has a backslash before its closing quote.
const METADATA_KEY: &str = "\"jupytext\"";

/// A text notebook names its pair within so many bytes, and a `pyproject.toml` is shorter.
const HEAD: u64 = 64 << 10;

/// The fields that matter here, of a query or of a body.
#[derive(Default, Deserialize)]
struct Asked {
    #[serde(rename = "type")]
    kind: Option<String>,
    ext: Option<String>,
}

impl Asked {
    fn is_notebook(&self) -> bool {
        self.kind.as_deref() == Some("notebook")
    }
}

impl Homes {
    /// Reads the body of a request for a file, within the limits of all such bodies.
    pub async fn read_body(&self, request: &HttpRequest, body: Body) -> Result<Bytes, Error> {
        let length = request.headers().get(CONTENT_LENGTH);
        let length = length.and_then(|length| length.to_str().ok()?.parse().ok());
        let _memory = self.memory.take(length.unwrap_or(u64::MAX)).await?;
        body.bytes(self.options.max_bytes).await
    }
}

impl Disk {
    /// Whether a `GET`, `PUT` or `POST` for this path needs jupytext.
    pub async fn needs_jupytext(&self, request: &HttpRequest, path: &ApiPath, body: Bytes) -> Result<bool, Error> {
        let (method, path) = (request.method().clone(), path.clone());
        let query = Query::<Asked>::from_query(request.query_string()).map(Query::into_inner);
        let is_without_content = request.query_string().split('&').any(|part| part == "content=0");
        self.run(move |contents| {
            if path.is_hidden() || contents.place(&path).is_err() {
                return Ok(false);
            }
            if method == Method::GET {
                let asked = query.unwrap_or_default();
                return Ok(contents.is_file(&path)
                    && match (asked.is_notebook(), path.is_notebook()) {
                        (true, false) => true,
                        (true, true) => contents.is_paired(&path),
                        // JupyterLab asks without a type whether a file has changed since it was opened.
                        (false, is_ipynb) => {
                            asked.kind.is_none() && (is_ipynb || is_without_content) && contents.is_paired(&path)
                        }
                    });
            }
            let asked: Asked = serde_json::from_slice(&body).unwrap_or_default();
            Ok(asked.is_notebook()
                && if method == Method::POST {
                    asked.ext.is_some_and(|ext| !["", ".ipynb"].contains(&ext.as_str()))
                } else {
                    !path.is_notebook()
                        || String::from_utf8_lossy(&body).contains(METADATA_KEY)
                        || contents.has_config(&path)
                })
        })
        .await
    }
}

impl Contents {
    /// A file that only seems to be paired does no harm: jupytext treats it as Jupyter does.
    fn is_paired(&self, path: &ApiPath) -> bool {
        let is_marked = match path.is_notebook() {
            true => self.mentions(path, self.max_bytes, METADATA_KEY),
            false => self.mentions(path, HEAD, " jupytext:"),
        };
        is_marked || self.has_config(path)
    }

    fn has_config(&self, path: &ApiPath) -> bool {
        let above = |dir: &ApiPath| (!dir.is_root()).then(|| dir.parent());
        std::iter::successors(Some(path.parent()), above).any(|dir| {
            let has = |name: &&str| self.is_file(&dir.join(name)) || self.is_file(&dir.join(&format!(".{name}")));
            CONFIG_FILES.iter().any(has) || self.mentions(&dir.join("pyproject.toml"), HEAD, "[tool.jupytext")
        })
    }

    fn mentions(&self, path: &ApiPath, within: u64, text: &str) -> bool {
        let mut bytes = Vec::new();
        let read = self.open(path).map(|file| file.take(within).read_to_end(&mut bytes));
        read.is_ok() && String::from_utf8_lossy(&bytes).contains(text)
    }
}
