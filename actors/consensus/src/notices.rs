//! Tells followers of commits together with the next entries.
//!
//! After each commit openraft sends every follower a *notice*: a request without entries that names the commit. Where commands follow
//! each other quickly, notices are half of all messages. The next request names that commit too, and its answer counts for both.

use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use tokio::time::timeout;

use crate::types::Types;

type Request = AppendEntriesRequest<Types>;

/// The requests, without the notices that another request follows within `wait()`. Heartbeats and probes do not wait, because their
/// streams end with them.
pub(crate) fn fold(
    requests: impl Stream<Item = Request> + Send + Unpin + 'static,
    wait: impl Fn() -> Duration + Send + 'static,
) -> BoxStream<'static, Request> {
    let next = stream::unfold((requests.fuse(), wait), |(mut requests, wait)| async move {
        let mut request = requests.next().await?;
        let within = wait();
        if request.entries.is_empty()
            && !within.is_zero()
            && let Ok(Some(later)) = timeout(within, requests.next()).await
        {
            request = later;
        }
        Some((request, (requests, wait)))
    });
    next.boxed()
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::types::{Entry, LogId, Vote};

    const NEVER: Duration = Duration::from_secs(3_600);

    fn requests(sizes: &'static [u64]) -> impl Stream<Item = Request> + Unpin {
        let vote = Vote::new_committed(1, 1);
        let entry = move |index| Entry {
            log_id: LogId::new(openraft::vote::RaftLeaderId::to_committed(&vote.leader_id), index),
            payload: EntryPayload::Blank,
        };
        stream::iter(sizes).map(move |size| Request {
            vote,
            prev_log_id: None,
            entries: (0..*size).map(entry).collect(),
            leader_commit: None,
        })
    }

    async fn sizes(requests: impl Stream<Item = Request>) -> Vec<usize> {
        let sizes = requests.map(|request| request.entries.len()).collect();
        timeout(Duration::from_secs(10), sizes).await.unwrap()
    }

    #[tokio::test]
    async fn only_notices_that_are_overtaken_are_left_out() {
        assert_eq!(sizes(fold(requests(&[1, 0, 2, 3, 0]), || NEVER)).await, [1, 2, 3, 0]);
        assert_eq!(sizes(fold(requests(&[1, 0, 2]), Duration::default)).await, [1, 0, 2]);
        let then_silence = requests(&[1, 0]).chain(stream::pending());
        assert_eq!(
            sizes(fold(then_silence, || Duration::from_millis(1)).take(2)).await,
            [1, 0]
        );
    }
}
