//! How a group keeps time.

use std::time::Duration;

/// Timing of one group. All its replicas should have the same.
///
/// The leader holds a lease of `election_max` from each follower: until the lease ends, the follower votes for no other replica. A follower
/// campaigns by itself `election_min..election_max` after the lease, or at its end when [`crate::Group::elect`] was called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupOptions {
    pub heartbeat: Duration,
    pub election_min: Duration,
    pub election_max: Duration,
    pub rest: Rest,
}

/// May the group be parked when it is idle?
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rest {
    Never,
    /// After this long without a command.
    After(Duration),
}

impl GroupOptions {
    /// Timing of a kernel's group. After `kill -9` of the leader, a survivor leads 0.5 to 0.7 s later when [`crate::Group::elect`] was
    /// called, and 0.9 to 1.3 s later otherwise.
    ///
    /// Heartbeats every 100 ms are etcd's default. openraft's own defaults (50 ms, elections after 150 to 300 ms) depose healthy leaders
    /// where two cores are busy.
    pub const fn kernel() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(400),
            election_max: Duration::from_millis(600),
            rest: Rest::After(Duration::from_secs(30)),
        }
    }

    /// Timing of the scheduler's group. It is slower to depose a leader that is only busy, and parked soon: its heartbeats are most of
    /// what an idle node would do.
    pub const fn control() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(500),
            election_max: Duration::from_millis(1000),
            rest: Rest::After(Duration::from_secs(10)),
        }
    }
}
