//! The audit log: a line of JSON for what a user did, to which kernel, from where. It has no outputs and no tokens.

mod file;

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use actix_web::http::{Method, StatusCode};
use actix_web::{HttpMessage, HttpRequest};
use nbos_protocol::time::{iso8601, now_us};
use nbos_protocol::{JupyterMessage, KernelId};
use nbos_web::Caller;
use serde::Deserialize;
use serde_json::{Value, json};

use self::file::AuditFile;

/// Bytes of a cell's code, and of a path, that a line takes.
const MAX_CODE: usize = 64 * 1024;
const MAX_PATH: usize = 1024;

/// The `[audit]` table of `cluster.toml`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuditOptions {
    /// Whether the audit log has the code of cells. People sometimes type secrets into cells.
    pub code: bool,
}

pub(crate) struct Audit {
    options: AuditOptions,
    file: AuditFile,
    /// The last Unix second that had a line about a request without a valid token.
    stranger_at: AtomicU64,
}

/// Among a request's extensions: the kernel that it is about.
struct Concerns(KernelId);

/// Among them too: what a request was about that its path does not say.
struct Detail(Value);

pub(crate) fn concerns(request: &HttpRequest, kernel: KernelId) {
    request.extensions_mut().insert(Concerns(kernel));
}

pub(crate) fn detail(request: &HttpRequest, detail: Value) {
    request.extensions_mut().insert(Detail(detail));
}

impl Audit {
    pub(crate) fn open(path: PathBuf, options: AuditOptions) -> std::io::Result<Self> {
        Ok(Self {
            options,
            file: AuditFile::start(path)?,
            stranger_at: AtomicU64::new(0),
        })
    }

    /// Notes a request that changes something, connects to a kernel, terminal or web app, downloads a file or a session, or is denied. Pages ask
    /// for all else every few seconds.
    pub(crate) fn request(&self, request: &HttpRequest, status: StatusCode) {
        let (method, path, extensions) = (request.method(), request.path(), request.extensions());
        let (caller, kernel) = (extensions.get::<Caller>(), extensions.get::<Concerns>().map(|it| it.0));
        let changes = ![Method::GET, Method::HEAD, Method::OPTIONS].contains(method) && !path.starts_with("/lab/api/");
        let is_noted = match status.as_u16() {
            401 | 403 => true,
            101 | 307 | 404 if kernel.is_some() => true,
            _ if path.ends_with("/export") && kernel.is_some() => true,
            _ => changes || path.starts_with("/files/") || path.starts_with("/terminals/"),
        };
        let second = now_us() / 1_000_000;
        // Strangers get a line a second, so that they cannot push the others out of the log.
        if !is_noted || caller.is_none() && self.stranger_at.swap(second, Ordering::Relaxed) == second {
            return;
        }
        let mut line = line(
            caller,
            &format!("{method} {}", &path[..path.floor_char_boundary(MAX_PATH)]),
            kernel,
        );
        line["status"] = json!(status.as_u16());
        if caller.is_none() {
            line["address"] = json!(request.peer_addr().map(|peer| peer.ip()));
        }
        if let Some(Detail(detail)) = extensions.get() {
            line["detail"] = detail.clone();
        }
        self.file.write(&line);
    }

    /// Notes a cell that a user has sent.
    pub(crate) fn cell(&self, caller: &Caller, kernel: KernelId, request: &JupyterMessage) {
        let mut line = line(Some(caller), "execute", Some(kernel));
        if self.options.code {
            let content: Value = serde_json::from_slice(&request.content).unwrap_or_default();
            let code = content["code"].as_str().unwrap_or_default();
            line["code"] = json!(code[..code.floor_char_boundary(MAX_CODE)]);
        }
        self.file.write(&line);
    }
}

fn line(caller: Option<&Caller>, action: &str, kernel: Option<KernelId>) -> Value {
    json!({
        "time": iso8601(now_us()),
        "user": caller.map(Caller::name),
        "token": caller.map(Caller::token_name),
        "address": caller.and_then(|caller| caller.address),
        "action": action,
        "kernel": kernel.map(|kernel| kernel.to_string()),
    })
}
