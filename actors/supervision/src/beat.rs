//! Pauses that end together, so that an idle node wakes seldom.

use std::time::Duration;

use nbos_protocol::time;

/// The default time between the heartbeats of nodes, which fall on its multiples by the clock.
const BEAT: Duration = Duration::from_millis(300);

/// The time until the first beat after the clock next shows a multiple of `period`, and at least a tenth of it. Chores that sleep so long wake
/// the process together, and waking costs an idle node more than the chores do.
pub fn until_next(period: Duration) -> Duration {
    let now = time::now();
    round_up(round_up(now + period / 10, period), BEAT) - now
}

/// The pause, made longer until the next beat.
pub fn on_the_beat(pause: Duration) -> Duration {
    let now = time::now();
    round_up(now + pause, BEAT) - now
}

fn round_up(time: Duration, step: Duration) -> Duration {
    Duration::from_nanos_u128(time.as_nanos().next_multiple_of(step.as_nanos().max(1)))
}
