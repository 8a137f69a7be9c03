//! The times on which "never two executors at once" rests, all derived from one checked value.
//!
//! An executor ends its cell after [`Timing::silence`] without a quorum, and so does the guard of a node that stands still. Its peers
//! suspect it after the same time, and its successor waits [`Timing::pause`] more.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Options;

/// A busy machine delays a process by some hundred milliseconds, so a shorter silence would end healthy cells.
const LEAST_SILENCE_MS: u64 = 1_200;
/// A longer silence means that the operator wants no take-over at all. The bound keeps all sums of times small.
const MOST_SILENCE_MS: u64 = 86_400_000;
/// So many heartbeats at least fit into the silence: one that is late or lost ends nothing.
const HEARTBEATS: u64 = 4;
/// The executor looks at its clock once a tick (0.1 s); the rest is for a busy machine.
const MARGIN_MS: u64 = 500;

/// Safe times, whatever the `[mesh]` table says: a value that is not safe is replaced by the nearest one that is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Timing {
    heartbeat_ms: u64,
    silence_ms: u64,
    down_ms: u64,
}

impl Timing {
    /// The times for this table. `suspect_after_ms` decides; the other two follow where they have to.
    pub fn of(options: &Options) -> Self {
        let silence_ms = options.suspect_after_ms.clamp(LEAST_SILENCE_MS, MOST_SILENCE_MS);
        let heartbeat_ms = options.heartbeat_ms.clamp(1, silence_ms / HEARTBEATS);
        Self {
            heartbeat_ms,
            silence_ms,
            // The successor of a host that is down does not pause, so the pause has to be over by then.
            down_ms: options.down_after_ms.max(silence_ms + heartbeat_ms + MARGIN_MS),
        }
    }

    /// An executor ends its cell after so long without a sign of a quorum, and a peer is suspected after so long.
    pub fn silence(self) -> Duration {
        Duration::from_millis(self.silence_ms)
    }

    /// The successor of a suspected executor waits so long before it runs code. What the two heard last may be a heartbeat apart.
    pub fn pause(self) -> Duration {
        Duration::from_millis(self.heartbeat_ms + MARGIN_MS)
    }

    /// The times by which this node judges a peer that has other settings, as while `cluster.toml` is changed node by node. The peer
    /// ends its cells by its own times, so it is not given up before these are over.
    pub(crate) fn towards(self, peer: Self) -> Self {
        let theirs = peer
            .silence_ms
            .saturating_add(peer.heartbeat_ms)
            .min(2 * MOST_SILENCE_MS);
        let silence_ms = self.silence_ms.max(theirs.saturating_sub(self.heartbeat_ms));
        Self {
            heartbeat_ms: self.heartbeat_ms,
            silence_ms,
            down_ms: self.down_ms.max(silence_ms + self.heartbeat_ms + MARGIN_MS),
        }
    }

    /// The table with these times in it.
    pub(crate) fn applied_to(self, options: &Options) -> Options {
        Options {
            heartbeat_ms: self.heartbeat_ms,
            suspect_after_ms: self.silence_ms,
            down_after_ms: self.down_ms,
            ..options.clone()
        }
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self::of(&Options::default())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn timing((heartbeat_ms, suspect_after_ms, down_after_ms): (u64, u64, u64)) -> Timing {
        Timing::of(&Options {
            heartbeat_ms,
            suspect_after_ms,
            down_after_ms,
            ..Options::default()
        })
    }

    fn any_timing() -> impl Strategy<Value = Timing> {
        let ms = || prop_oneof![0..3_000_u64, 0..60_000_u64, any::<u64>()];
        (ms(), ms(), ms()).prop_map(timing)
    }

    #[test]
    fn safe_settings_stay_and_others_get_the_nearest_safe_value() {
        let defaults = Options::default();
        assert_eq!(Timing::default().applied_to(&defaults), defaults);
        assert_eq!(Timing::default().pause(), Duration::from_millis(800));
        assert_eq!(timing((100, 300, 301)), timing((100, 1_200, 1_800)));
        assert_eq!(timing((2_000, 2_001, 5_000)), timing((500, 2_001, 5_000)));
        assert_eq!(timing((2_000, 20_000, 60_000)).silence(), Duration::from_secs(20));
    }

    proptest! {
        #[test]
        fn a_successor_begins_after_the_old_executor_has_ended(executor in any_timing(), successor in any_timing()) {
            // The executor has heard its quorum a heartbeat later than the successor has heard the executor.
            let ends = executor.silence() + Duration::from_millis(executor.heartbeat_ms + MARGIN_MS);
            let judged = successor.towards(executor);
            prop_assert!(judged.silence() + successor.pause() >= ends);
            prop_assert!(Duration::from_millis(judged.down_ms) >= ends);
            prop_assert!(executor.heartbeat_ms * HEARTBEATS <= executor.silence_ms);
            prop_assert_eq!(executor.towards(executor), executor);
        }
    }
}
