//! The recent GPU time of each user, by which the line is ordered.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A host's replicas belong to some tens of users. Beyond this number, those with the least time are forgotten.
const REMEMBERED: usize = 1_024;

/// A device that is held counts this much in advance, so that devices which come free together go to different users.
const ADVANCE: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Shares {
    /// The mean life of past time.
    pub(super) memory: Duration,
    /// The users' recent time on other hosts.
    pub(super) elsewhere: BTreeMap<String, Duration>,
    users: BTreeMap<String, Share>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Share {
    /// The recent time as of `at`. The user has held `devices` since then.
    time: Duration,
    at: Instant,
    devices: u32,
    weight: u32,
}

impl Shares {
    pub(super) fn new(memory: Duration) -> Self {
        Self {
            memory,
            elsewhere: BTreeMap::new(),
            users: BTreeMap::new(),
        }
    }

    /// A user's recent time on all hosts, divided by their weight.
    pub(super) fn used(&self, user: &str, now: Instant) -> Duration {
        let elsewhere = self.elsewhere.get(user).copied().unwrap_or_default();
        self.users.get(user).map_or(elsewhere, |share| {
            (elsewhere + share.time_at(now, self.memory) + ADVANCE * share.devices) / share.weight
        })
    }

    pub(super) fn weigh(&mut self, user: &str, weight: u32, now: Instant) {
        self.settle(user, now).weight = weight.max(1);
    }

    pub(super) fn take(&mut self, user: &str, devices: u32, now: Instant) {
        self.settle(user, now).devices += devices;
    }

    pub(super) fn give_back(&mut self, user: &str, devices: u32, now: Instant) {
        self.settle(user, now).devices -= devices;
    }

    fn settle(&mut self, user: &str, now: Instant) -> &mut Share {
        if self.users.len() >= REMEMBERED && !self.users.contains_key(user) {
            let idle = self.users.iter().filter(|(_, share)| share.devices == 0);
            let least = idle.min_by_key(|(_, share)| share.time_at(now, self.memory));
            if let Some(name) = least.map(|(name, _)| name.clone()) {
                self.users.remove(&name);
            }
        }
        let share = self.users.entry(user.to_owned()).or_insert(Share {
            time: Duration::ZERO,
            at: now,
            devices: 0,
            weight: 1,
        });
        (share.time, share.at) = (share.time_at(now, self.memory), now);
        share
    }
}

impl Share {
    fn time_at(&self, now: Instant, memory: Duration) -> Duration {
        let left = (-now.saturating_duration_since(self.at).div_duration_f64(memory)).exp();
        self.time.mul_f64(left) + (memory * self.devices).mul_f64(1.0 - left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::turns::{TurnOptions, seconds};

    #[test]
    fn time_halves_with_each_half_life_and_a_crowd_does_not_make_a_user_forgotten() {
        let (mut shares, start) = (Shares::new(TurnOptions::default().memory()), Instant::now());
        shares.take("ada", 8, start);
        shares.give_back("ada", 8, start + seconds(10));
        (0..REMEMBERED + 9).for_each(|user| shares.weigh(&user.to_string(), 1, start + seconds(10)));
        let used = [10, 3_610, 7_210].map(|at| shares.used("ada", start + seconds(at)).as_secs());
        assert_eq!((used, shares.users.len()), ([79, 39, 19], REMEMBERED));
    }
}
