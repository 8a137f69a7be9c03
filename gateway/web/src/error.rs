//! What a gateway's user can be told, over HTTP, in a close frame or in an execute reply.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use actix_web::HttpResponse;
use actix_web::ResponseError;
use actix_web::http::StatusCode;
use nbos_protocol::{Code, Refusal, Subcode};
use serde_json::json;

/// Most levels of arrays and objects in a part of a message, as in the bodies of REST requests. Python cannot read about a thousand levels,
/// and ipykernel never answers a request that it cannot read.
pub const MAX_DEPTH: usize = 127;

/// Codes are documented in `docs/errors/`.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the gateway cannot listen on {addr}: {source}")]
    Bind { addr: SocketAddr, source: io::Error },
    #[error("the http server ended: {0}")]
    Server(String),
    #[error("token missing or wrong")]
    Unauthorized,
    #[error("{0}")]
    Forbidden(String),
    #[error("JupyterHub did not answer the question whose token this is; try again")]
    HubSilent,
    #[error(
        "{0} is open to other machines without TLS: set [gateway] tls, or plain_http = true if a proxy or a private network protects the connections"
    )]
    PlainHttp(SocketAddr),
    #[error("{path} cannot be used for TLS: {why}")]
    Tls { path: String, why: String },
    #[error("origin {0} may not use this gateway without a token")]
    ForeignOrigin(String),
    #[error("{0}")]
    BadRequest(String),
    #[error("request body is larger than {limit} bytes")]
    BodyTooLarge { limit: usize },
    #[error("Kernel does not exist: {0}")]
    NoSuchKernel(String),
    #[error("Kernel spec does not exist: {0}")]
    NoSuchKernelSpec(String),
    #[error("Session does not exist: {0}")]
    NoSuchSession(String),
    #[error("no such page: {0}")]
    NoSuchPage(String),
    #[error("JupyterLab's pages are not on this machine, or not yet; the API works without them")]
    NoLab,
    #[error("method {method} is not allowed on {path}")]
    MethodNotAllowed { method: String, path: String },
    #[error("no replica of kernel {kernel} could take the request within {waited:?}; try again")]
    KernelUnreachable { kernel: String, waited: Duration },
    #[error("too many requests of this kernel are waiting")]
    TooManyPending,
    #[error("malformed message: {0}")]
    Malformed(#[from] FrameError),
    #[error("message is larger than {limit} bytes")]
    MessageTooLarge { limit: usize },
    #[error("environment variable {name}: {why}")]
    BadEnvironment { name: String, why: String },
    #[error("Resource Limit: {limit} kernels run already")]
    TooManyKernels { limit: usize },
    #[error("no such host: {0}")]
    NoSuchHost(String),
    #[error("the client reads so slowly that even its replies cannot be queued")]
    SlowClient,
    #[error("this address takes WebSocket connections only: {0}")]
    NotWebSocket(String),
    #[error("the session's kernel is gone: {0}")]
    KernelGone(String),
    #[error("the scheduling journal is not available from step {after} on")]
    NoJournal { after: u64 },
    #[error("file or directory does not exist: {0}")]
    NoSuchFile(String),
    #[error("File already exists: {0}")]
    FileExists(String),
    #[error("Permission denied: {0}")]
    FileDenied(String),
    #[error("{path}: {source}")]
    FileFailed { path: String, source: io::Error },
    #[error("{path} is larger than {limit} bytes; download it instead")]
    FileTooLarge { path: String, limit: u64 },
    #[error("Unreadable Notebook: {path}: {why}")]
    NotebookUnreadable { path: String, why: String },
    #[error("the directory of the notebooks cannot be used: {0}")]
    NoNotebooks(String),
    #[error("{path} cannot be moved to the trash: {source}")]
    NotDiscarded { path: String, source: io::Error },
    #[error("the disk has not answered within {} s; the operation may still happen", .0.as_secs())]
    DiskSilent(Duration),
    #[error("too many large files are opened and saved at this moment; try again")]
    NoRoom,
    /// Another room refused; its code passes through.
    #[error("{}", .0.message)]
    Refused(Refusal),
}

/// The reason why a WebSocket frame is not a Jupyter message.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("the frame is shorter than its offsets say")]
    Truncated,
    #[error("the frame's offsets are out of order")]
    Offsets,
    #[error("{0} is not a JSON object")]
    NotAnObject(&'static str),
    #[error("the message is not a JSON object with a header")]
    NotAMessage,
    #[error("the header has no msg_id or no msg_type")]
    IncompleteHeader,
    #[error("a text frame came where the v1 framing has binary ones")]
    TextInV1,
    #[error("{0} is nested more than {MAX_DEPTH} levels deep")]
    TooDeep(&'static str),
}

impl Error {
    /// The stable code of this error.
    pub fn code(&self) -> Code {
        match self {
            Self::Bind { .. } => Code::GatewayAddressUnusable,
            Self::Unauthorized => Code::Unauthorized,
            Self::Forbidden(_) => Code::Forbidden,
            Self::HubSilent => Code::HubSilent,
            Self::PlainHttp(_) => Code::PlainHttp,
            Self::Tls { .. } => Code::GatewayTls,
            Self::ForeignOrigin(_) => Code::ForeignOrigin,
            Self::BadRequest(_) => Code::BadRequest,
            Self::BodyTooLarge { .. } => Code::BodyTooLarge,
            Self::NoSuchKernel(_) => Code::NoSuchKernel,
            Self::NoSuchKernelSpec(_) => Code::NoSuchKernelSpec,
            Self::NoSuchSession(_) => Code::NoSuchSession,
            Self::NoSuchPage(_) => Code::NoSuchPage,
            Self::NoLab => Code::NoLab,
            Self::MethodNotAllowed { .. } => Code::MethodNotAllowed,
            Self::KernelUnreachable { .. } => Code::KernelUnreachable,
            Self::TooManyPending => Code::TooManyPending,
            Self::Malformed(_) => Code::WebSocketMessageMalformed,
            Self::MessageTooLarge { .. } => Code::WebSocketMessageTooLarge,
            Self::BadEnvironment { .. } => Code::BadEnvironment,
            Self::TooManyKernels { .. } => Code::TooManyKernels,
            Self::NoSuchHost(_) => Code::NoSuchNode,
            Self::SlowClient => Code::SlowClient,
            Self::NotWebSocket(_) => Code::NotWebSocket,
            Self::KernelGone(_) => Code::KernelGone,
            Self::Server(_) => Code::HttpServerEnded,
            Self::NoJournal { .. } => Code::NoJournal,
            Self::NoSuchFile(_) => Code::NoSuchFile,
            Self::FileExists(_) => Code::FileExists,
            Self::FileDenied(_) => Code::FileDenied,
            Self::FileFailed { .. } => Code::FileFailed,
            Self::FileTooLarge { .. } => Code::FileTooLarge,
            Self::NotebookUnreadable { .. } => Code::NotebookUnreadable,
            Self::NoNotebooks(_) => Code::NoNotebooks,
            Self::NotDiscarded { .. } => Code::FileNotDiscarded,
            Self::DiskSilent(_) => Code::DiskSilent,
            Self::NoRoom => Code::NoRoomForFile,
            Self::Refused(refusal) => refusal.code,
        }
    }

    /// Status of the HTTP answer. What a retry can cure is 503: JupyterLab then asks again instead of giving the kernel up.
    fn status(&self) -> StatusCode {
        match self {
            Self::Unauthorized => StatusCode::UNAUTHORIZED,
            Self::ForeignOrigin(_)
            | Self::Forbidden(_)
            | Self::PlainHttp(_)
            | Self::TooManyKernels { .. }
            | Self::FileDenied(_) => StatusCode::FORBIDDEN,
            Self::BadRequest(_)
            | Self::Malformed(_)
            | Self::BadEnvironment { .. }
            | Self::NotWebSocket(_)
            | Self::NotebookUnreadable { .. }
            | Self::NotDiscarded { .. } => StatusCode::BAD_REQUEST,
            Self::BodyTooLarge { .. } | Self::MessageTooLarge { .. } | Self::FileTooLarge { .. } => {
                StatusCode::PAYLOAD_TOO_LARGE
            }
            Self::FileExists(_) => StatusCode::CONFLICT,
            Self::FileFailed { source, .. } if is_full(source) => StatusCode::INSUFFICIENT_STORAGE,
            Self::NoSuchKernel(_)
            | Self::NoSuchKernelSpec(_)
            | Self::NoSuchSession(_)
            | Self::NoSuchPage(_)
            | Self::NoSuchHost(_)
            | Self::NoSuchFile(_) => StatusCode::NOT_FOUND,
            Self::MethodNotAllowed { .. } => StatusCode::METHOD_NOT_ALLOWED,
            Self::KernelGone(_) | Self::NoJournal { .. } => StatusCode::GONE,
            Self::KernelUnreachable { .. }
            | Self::TooManyPending
            | Self::SlowClient
            | Self::NoNotebooks(_)
            | Self::NoLab
            | Self::HubSilent
            | Self::NoRoom
            | Self::DiskSilent(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Bind { .. } | Self::Tls { .. } | Self::Server(_) | Self::FileFailed { .. } => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
            Self::Refused(refusal) => status_of_code(refusal.code),
        }
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Status for a code of another room. The control group without a leader, or hosts that are not there yet, pass by
/// themselves.
fn status_of_code(code: Code) -> StatusCode {
    match code {
        Code::KernelUnknown
        | Code::ReplicaUnknown
        | Code::SessionUnknown
        | Code::NoSuchActor
        | Code::NoSuchGpu
        | Code::TokenUnknown
        | Code::EnvironmentUnknown => StatusCode::NOT_FOUND,
        Code::ReplicaLeaving
        | Code::AlreadyMoving
        | Code::NoHostForReplica
        | Code::ReplicaNotMoved
        | Code::EnvironmentTaken
        | Code::EnvironmentInUse
        | Code::NotReplicated
        | Code::GpuNotSimulated => StatusCode::CONFLICT,
        Code::LimitReached => StatusCode::FORBIDDEN,
        Code::EnvironmentsFull | Code::DiskReserveTaken => StatusCode::INSUFFICIENT_STORAGE,
        _ if code.is_of_replica() => StatusCode::CONFLICT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

impl From<nbos_scheduler::Error> for Error {
    fn from(error: nbos_scheduler::Error) -> Self {
        Self::Refused(Refusal::new(error.code(), error.to_string()))
    }
}

impl ResponseError for Error {
    fn status_code(&self) -> StatusCode {
        self.status()
    }

    /// The shape that jupyter_server's gateway client shows: `message` and `reason`.
    fn error_response(&self) -> HttpResponse {
        let status = self.status();
        let reason = status.canonical_reason().unwrap_or("Error");
        HttpResponse::build(status).json(json!({
            "message": self.to_string(),
            "reason": reason,
            "code": Subcode::shown(self.code(), &self.to_string()),
            "traceback": "",
        }))
    }
}
