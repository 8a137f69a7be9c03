//! The requests of a backup and of a restore. Each can be repeated, so a lost node or an election only delays it.

use std::time::Duration;

use bytes::Bytes;
use nbos_client::{Client, Error};
use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_protocol::{Refusal, backup};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

/// A request is repeated for this long. The cluster replaces a lost leader or executor in a fraction of it.
const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(500);

/// Repeats a request while its failure may pass.
pub(crate) async fn patiently<T, F>(request: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let mut deadline = None;
    loop {
        match request().await {
            Err(error)
                if may_pass(&error) && Instant::now() < *deadline.get_or_insert_with(|| Instant::now() + PATIENCE) => {}
            outcome => return outcome,
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn may_pass(error: &Error) -> bool {
    let is_unanswered = matches!(
        error,
        Error::Unreachable { .. } | Error::Timeout { .. } | Error::Broken { .. }
    );
    is_unanswered || error.status() == Some(503)
}

pub(crate) async fn get(client: &Client, part: &str) -> Result<Bytes, Error> {
    patiently(|| client.backup_part(part)).await
}

/// A refusal with a code of its own is shown with that code.
pub(crate) async fn put(client: &Client, part: &str, body: Bytes) -> anyhow::Result<Bytes> {
    let answer = patiently(|| client.restore_part(part, body.clone())).await;
    answer.map_err(|error| match error.special_refusal() {
        Some(special) => special.refusal().into(),
        None => error.into(),
    })
}

/// The gateway's own words in a refusal; empty for other errors.
pub(crate) fn reason(error: &Error) -> &str {
    match error {
        Error::Refused { message, .. } => message,
        _ => "",
    }
}

/// The gateway's refusal among the errors of a step. It concerns one session or file; any other error concerns the whole backup.
pub(crate) fn refusal(error: anyhow::Error) -> anyhow::Result<Error> {
    match error.downcast::<Error>()? {
        error @ Error::Refused { status: 401 | 403, .. } => Err(error.into()),
        error @ Error::Refused { .. } => Ok(error),
        error => Err(error.into()),
    }
}

pub(crate) fn split<T: DeserializeOwned>(answer: &Bytes) -> Result<(T, Bytes), Refusal> {
    backup::split(answer).map_err(|error| {
        let why = format!("the gateway's answer is not in the expected form: {error}");
        ErrorCode::AnswerNotUnderstood.refusal(why)
    })
}

/// A value in a query.
pub(crate) fn quoted(text: &str) -> impl std::fmt::Display {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}

/// A file's path as people read it. Users chose it, so it must not steer the admin's terminal.
pub(crate) fn shown(path: &str) -> String {
    format!("{:?}", percent_decode_str(path).decode_utf8_lossy())
}
