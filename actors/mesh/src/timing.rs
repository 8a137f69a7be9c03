//! The times on which "never two executors at once" rests, all derived from one checked value.
//!
//! A peer is suspected after [`Timing::silence`]. An executor runs a cell's code for as long as its [`Permit`] lasts, and a successor waits
//! for that time and [`Timing::pause`] more. For a cell that has run for a while, it waits for the permit's patience.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Options;

/// A busy machine delays a process by some hundred milliseconds, so a shorter silence would make healthy hosts suspect.
const LEAST_SILENCE_MS: u64 = 1_200;
/// A longer silence means that the operator wants no take-over at all. The bound keeps all sums of times small.
const MOST_SILENCE_MS: u64 = 86_400_000;
/// So many heartbeats at least fit into the silence: one that is late or lost ends nothing.
const HEARTBEATS: u64 = 4;
/// A guard on a busy machine may wake this much too late.
const MARGIN_MS: u64 = 500;
/// Ten minutes outlast the restart of a switch or the migration of a virtual machine.
const PATIENCE_MS: u64 = 600_000;
/// A cell of a few seconds may be the beginning of a night's work, so the wait for it outlasts the usual hiccups too.
const LEAST_PATIENCE: Duration = Duration::from_secs(120);
/// A permit lasts for this part of the patience. A user who ends the wait has to wait for the permit all the same.
const PERMIT_PART: u32 = 20;
const LONGEST_PERMIT: Duration = Duration::from_secs(30);

/// The terms on which an executor runs a cell. They count from its request to the kernel's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Permit {
    /// The code may run for so long.
    pub lasts: Duration,
    /// The cell is not taken from a silent executor before this time, unless the user asks for that.
    pub patience: Duration,
}

impl Permit {
    /// The permit that comes with the start of a cell. It is the same on every node, so the log need not name it.
    pub const FIRST: Self = Self {
        lasts: Duration::from_millis(LEAST_SILENCE_MS),
        patience: Duration::ZERO,
    };

    /// The executor asks for the next permit after this time, which leaves room for a slow commit.
    pub fn renew_after(self) -> Duration {
        self.lasts * 2 / 5
    }
}

/// Safe times, whatever the `[mesh]` table says: a value that is not safe is replaced by the nearest one that is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Timing {
    heartbeat_ms: u64,
    silence_ms: u64,
    down_ms: u64,
    patience_ms: u64,
}

impl Timing {
    /// The times for this table. `suspect_after_ms` decides; the other two follow where they have to.
    pub fn of(options: &Options) -> Self {
        let silence_ms = options.suspect_after_ms.clamp(LEAST_SILENCE_MS, MOST_SILENCE_MS);
        let heartbeat_ms = options.heartbeat_ms.clamp(1, silence_ms / HEARTBEATS);
        Self {
            heartbeat_ms,
            silence_ms,
            down_ms: options.down_after_ms.max(silence_ms + heartbeat_ms + MARGIN_MS),
            patience_ms: PATIENCE_MS,
        }
    }

    /// The same times with another limit of patience, of a day at most.
    #[must_use]
    pub fn with_patience(self, patience: Duration) -> Self {
        let patience_ms = u64::try_from(patience.as_millis()).map_or(MOST_SILENCE_MS, |ms| ms.min(MOST_SILENCE_MS));
        Self { patience_ms, ..self }
    }

    /// The longest wait for the silent host of a running cell.
    pub fn patience(self) -> Duration {
        Duration::from_millis(self.patience_ms)
    }

    /// The permit for a cell that has run for this time: a successor waits for as long as it would take to do the work again.
    pub fn permit(self, age: Duration) -> Permit {
        let patience = age.max(LEAST_PATIENCE).min(self.patience());
        let lasts = (patience / PERMIT_PART)
            .min(LONGEST_PERMIT)
            .max(2 * Permit::FIRST.lasts);
        Permit { lasts, patience }
    }

    /// A peer is suspected after so long.
    pub fn silence(self) -> Duration {
        Duration::from_millis(self.silence_ms)
    }

    /// A successor waits so long beyond the end of a permit, because a busy machine stops a process late.
    pub fn pause(self) -> Duration {
        Duration::from_millis(self.heartbeat_ms + MARGIN_MS)
    }

    /// The times by which this node judges a peer that has other settings, as while `cluster.toml` is changed node by node. The peer
    /// sends its heartbeats by its own times, so it is not given up before these are over.
    pub(crate) fn towards(self, peer: Self) -> Self {
        let theirs = peer
            .silence_ms
            .saturating_add(peer.heartbeat_ms)
            .min(2 * MOST_SILENCE_MS);
        let silence_ms = self.silence_ms.max(theirs.saturating_sub(self.heartbeat_ms));
        Self {
            silence_ms,
            down_ms: self.down_ms.max(silence_ms + self.heartbeat_ms + MARGIN_MS),
            ..self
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

    #[test]
    fn patience_grows_with_the_cell_up_to_the_limit() {
        let seconds = |limit, age| {
            let timing = Timing::default().with_patience(Duration::from_secs(limit));
            let permit = timing.permit(Duration::from_secs(age));
            (permit.patience.as_secs(), permit.lasts.as_secs())
        };
        assert_eq!(
            [1, 300, 36_000].map(|age| seconds(600, age)),
            [(120, 6), (300, 15), (600, 30)]
        );
        assert_eq!(
            [0, 20, u64::MAX].map(|limit| seconds(limit, 36_000)),
            [(0, 2), (20, 2), (36_000, 30)]
        );
    }

    proptest! {
        #[test]
        fn a_peer_is_given_up_only_after_its_own_times(executor in any_timing(), successor in any_timing()) {
            let ends = executor.silence() + Duration::from_millis(executor.heartbeat_ms + MARGIN_MS);
            let judged = successor.towards(executor);
            prop_assert!(judged.silence() + successor.pause() >= ends);
            prop_assert!(Duration::from_millis(judged.down_ms) >= ends);
            prop_assert!(executor.heartbeat_ms * HEARTBEATS <= executor.silence_ms);
            prop_assert_eq!(executor.towards(executor), executor);
        }
    }
}
