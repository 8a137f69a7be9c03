//! Tasks beside an actor.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::task::JoinHandle;
use tracing::Instrument as _;

/// Starts a task whose events belong to the span that is entered now: what an actor has done in the background names the kernel and the
/// cell, too.
pub fn spawn<F>(task: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    tokio::spawn(task.in_current_span())
}

/// The time until the clock next shows a multiple of `period`, and at least a tenth of it. Chores that sleep so long wake the process
/// together, and waking costs an idle node more than the chores do.
pub fn until_next(period: Duration) -> Duration {
    let earliest = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default() + period / 10;
    let past = earliest.as_nanos().checked_rem(period.as_nanos()).unwrap_or_default();
    period / 10 + period - Duration::from_nanos_u128(past)
}
