//! What a gateway's user can be told, over HTTP, in a close frame or in an execute reply.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use actix_web::HttpResponse;
use actix_web::ResponseError;
use actix_web::http::StatusCode;
use nbos_protocol::Refusal;
use nbos_protocol::internal::{Coded, CodedError, ErrorCode};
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
#[non_exhaustive]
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

impl Coded for Error {
    fn error_code(&self) -> ErrorCode {
        self.code_and_status().0
    }
}

impl Error {
    /// An error that a retry can cure has the HTTP status 503: JupyterLab then asks again instead of giving the kernel up.
    fn code_and_status(&self) -> (ErrorCode, StatusCode) {
        match self {
            Self::Bind { .. } => (ErrorCode::GatewayAddressUnusable, StatusCode::INTERNAL_SERVER_ERROR),
            Self::Unauthorized => (ErrorCode::Unauthorized, StatusCode::UNAUTHORIZED),
            Self::Forbidden(_) => (ErrorCode::Forbidden, StatusCode::FORBIDDEN),
            Self::HubSilent => (ErrorCode::HubSilent, StatusCode::SERVICE_UNAVAILABLE),
            Self::PlainHttp(_) => (ErrorCode::PlainHttp, StatusCode::FORBIDDEN),
            Self::Tls { .. } => (ErrorCode::GatewayTls, StatusCode::INTERNAL_SERVER_ERROR),
            Self::ForeignOrigin(_) => (ErrorCode::ForeignOrigin, StatusCode::FORBIDDEN),
            Self::BadRequest(_) => (ErrorCode::BadRequest, StatusCode::BAD_REQUEST),
            Self::BodyTooLarge { .. } => (ErrorCode::BodyTooLarge, StatusCode::PAYLOAD_TOO_LARGE),
            Self::NoSuchKernel(_) => (ErrorCode::NoSuchKernel, StatusCode::NOT_FOUND),
            Self::NoSuchKernelSpec(_) => (ErrorCode::NoSuchKernelSpec, StatusCode::NOT_FOUND),
            Self::NoSuchSession(_) => (ErrorCode::NoSuchSession, StatusCode::NOT_FOUND),
            Self::NoSuchPage(_) => (ErrorCode::NoSuchPage, StatusCode::NOT_FOUND),
            Self::NoLab => (ErrorCode::NoLab, StatusCode::SERVICE_UNAVAILABLE),
            Self::MethodNotAllowed { .. } => (ErrorCode::MethodNotAllowed, StatusCode::METHOD_NOT_ALLOWED),
            Self::KernelUnreachable { .. } => (ErrorCode::KernelUnreachable, StatusCode::SERVICE_UNAVAILABLE),
            Self::TooManyPending => (ErrorCode::TooManyPending, StatusCode::SERVICE_UNAVAILABLE),
            Self::Malformed(_) => (ErrorCode::WebSocketMessageMalformed, StatusCode::BAD_REQUEST),
            Self::MessageTooLarge { .. } => (ErrorCode::WebSocketMessageTooLarge, StatusCode::PAYLOAD_TOO_LARGE),
            Self::BadEnvironment { .. } => (ErrorCode::BadEnvironment, StatusCode::BAD_REQUEST),
            Self::TooManyKernels { .. } => (ErrorCode::TooManyKernels, StatusCode::FORBIDDEN),
            Self::NoSuchHost(_) => (ErrorCode::NoSuchNode, StatusCode::NOT_FOUND),
            Self::SlowClient => (ErrorCode::SlowClient, StatusCode::SERVICE_UNAVAILABLE),
            Self::NotWebSocket(_) => (ErrorCode::NotWebSocket, StatusCode::BAD_REQUEST),
            Self::KernelGone(_) => (ErrorCode::KernelGone, StatusCode::GONE),
            Self::Server(_) => (ErrorCode::HttpServerEnded, StatusCode::INTERNAL_SERVER_ERROR),
            Self::NoJournal { .. } => (ErrorCode::NoJournal, StatusCode::GONE),
            Self::NoSuchFile(_) => (ErrorCode::NoSuchFile, StatusCode::NOT_FOUND),
            Self::FileExists(_) => (ErrorCode::FileExists, StatusCode::CONFLICT),
            Self::FileDenied(_) => (ErrorCode::FileDenied, StatusCode::FORBIDDEN),
            Self::FileFailed { source, .. } if is_full(source) => {
                (ErrorCode::FileFailed, StatusCode::INSUFFICIENT_STORAGE)
            }
            Self::FileFailed { .. } => (ErrorCode::FileFailed, StatusCode::INTERNAL_SERVER_ERROR),
            Self::FileTooLarge { .. } => (ErrorCode::FileTooLarge, StatusCode::PAYLOAD_TOO_LARGE),
            Self::NotebookUnreadable { .. } => (ErrorCode::NotebookUnreadable, StatusCode::BAD_REQUEST),
            Self::NoNotebooks(_) => (ErrorCode::NoNotebooks, StatusCode::SERVICE_UNAVAILABLE),
            Self::NotDiscarded { .. } => (ErrorCode::FileNotDiscarded, StatusCode::BAD_REQUEST),
            Self::DiskSilent(_) => (ErrorCode::DiskSilent, StatusCode::SERVICE_UNAVAILABLE),
            Self::NoRoom => (ErrorCode::NoRoomForFile, StatusCode::SERVICE_UNAVAILABLE),
            Self::Refused(refusal) => (refusal.error_code(), status_of_code(refusal.error_code().general())),
        }
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Status for a code of another room. The control group without a leader, or hosts that are not there yet, pass by
/// themselves.
fn status_of_code(code: ErrorCode) -> StatusCode {
    match code {
        ErrorCode::KernelUnknown
        | ErrorCode::ReplicaUnknown
        | ErrorCode::SessionUnknown
        | ErrorCode::NoSuchActor
        | ErrorCode::NoSuchGpu
        | ErrorCode::NoSuchPage
        | ErrorCode::TokenUnknown
        | ErrorCode::UnknownNode
        | ErrorCode::EnvironmentUnknown => StatusCode::NOT_FOUND,
        ErrorCode::ReplicaLeaving
        | ErrorCode::AlreadyMoving
        | ErrorCode::MembersNotChanged
        | ErrorCode::NoHostForReplica
        | ErrorCode::ReplicaNotMoved
        | ErrorCode::EnvironmentTaken
        | ErrorCode::EnvironmentInUse
        | ErrorCode::NotReplicated
        | ErrorCode::FileExists
        | ErrorCode::GpuNotSimulated => StatusCode::CONFLICT,
        ErrorCode::BadRequest => StatusCode::BAD_REQUEST,
        ErrorCode::LimitReached => StatusCode::FORBIDDEN,
        ErrorCode::EnvironmentsFull | ErrorCode::DiskReserveTaken => StatusCode::INSUFFICIENT_STORAGE,
        _ if code.is_of_replica() => StatusCode::CONFLICT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

impl From<nbos_control::Error> for Error {
    fn from(error: nbos_control::Error) -> Self {
        Self::Refused(error.refusal())
    }
}

impl ResponseError for Error {
    fn status_code(&self) -> StatusCode {
        self.code_and_status().1
    }

    /// The shape that jupyter_server's gateway client shows: `message` and `reason`.
    fn error_response(&self) -> HttpResponse {
        let status = self.status_code();
        let reason = status.canonical_reason().unwrap_or("Error");
        let shown = CodedError::from_special(&self.to_string()).map_or_else(|| self.error_code(), |cause| cause.code);
        HttpResponse::build(status).json(json!({
            "message": self.to_string(),
            "reason": reason,
            "code": shown.as_str(),
            "traceback": "",
        }))
    }
}
