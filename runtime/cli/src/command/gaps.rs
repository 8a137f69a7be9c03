//! The remark of commands that show or copy a session whose state lacks something.

use std::time::Duration;

use nbos_protocol::internal::{ErrorCode, Gaps};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::client::Client;

/// A kernel without a majority does not answer, and `nbos kernel` is needed most then.
const WITHIN: Duration = Duration::from_secs(3);

/// Writes the gaps to standard error. Without an answer the command goes on, because the next cell of that state names them too.
pub(super) async fn tell(client: &Client, kernel: &str, at: Option<&str>) -> Gaps {
    let query = at.map(|at| format!("?at={}", utf8_percent_encode(at, NON_ALPHANUMERIC)));
    let route = format!("kernels/{kernel}/gaps{}", query.unwrap_or_default());
    let gaps: Gaps = match tokio::time::timeout(WITHIN, client.admin(&route)).await {
        Ok(Ok(answer)) => serde_json::from_value(answer).unwrap_or_default(),
        _ => Gaps::default(),
    };
    if !gaps.is_empty() {
        eprintln!("{}: in the stored state, {gaps}", ErrorCode::StateHasGaps);
    }
    gaps
}
