//! The reasons for which ordered hosts do not come, and the pause before the next one is started. Pure.

use std::time::{Duration, Instant};

use nbos_mesh::NodeName;

const FIRST_PAUSE: Duration = Duration::from_secs(10);

/// A site sees no more than six rounds of failing jobs in an hour.
const LONGEST_PAUSE: Duration = Duration::from_secs(600);

/// An obstacle is forgotten after this time without another one. The time must outlast the longest pause.
const KEPT_FOR: Duration = Duration::from_secs(900);

/// The most characters of a reason, which every node stores.
const LONGEST_REASON: usize = 400;

/// A platform's reason why a host does not start. Users may read it, unlike a provider's other errors.
#[derive(Debug, thiserror::Error)]
pub enum Obstacle {
    /// The host will never come, and is given up.
    #[error("{0}")]
    Failed(String),
    /// The host keeps its place in the queue, but may need an admin's help.
    #[error("{0}")]
    Held(String),
}

#[derive(Default)]
pub(super) struct Obstacles {
    last: Option<(NodeName, Obstacle, Instant)>,
    /// The length and the end of the last pause.
    pause: Option<(Duration, Instant)>,
}

impl Obstacles {
    pub(super) fn note(&mut self, host: NodeName, obstacle: Obstacle, now: Instant) {
        // Hosts that were started together and fail together count once.
        if matches!(obstacle, Obstacle::Failed(_)) && self.allows_start(now) {
            let before = self.pause.filter(|(_, end)| now < *end + KEPT_FOR);
            let pause = before.map_or(FIRST_PAUSE, |(pause, _)| LONGEST_PAUSE.min(pause * 2));
            self.pause = Some((pause, now + pause));
        }
        self.last = Some((host, obstacle, now));
    }

    /// The provider has answered for a host without an error.
    pub(super) fn lift(&mut self, host: &NodeName) {
        self.last.take_if(|(held, ..)| held == host);
    }

    pub(super) fn allows_start(&self, now: Instant) -> bool {
        self.pause.is_none_or(|(_, end)| now >= end)
    }

    /// The last obstacle, in one line.
    pub(super) fn reason(&self, now: Instant) -> Option<String> {
        let (host, obstacle, _) = self.last.as_ref().filter(|(.., at)| now < *at + KEPT_FOR)?;
        let line = format!("{host}: {obstacle}").replace(char::is_control, " ");
        Some(line.chars().take(LONGEST_REASON).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_with_each_round_of_failures_and_is_forgotten() {
        let (mut obstacles, mut now) = (Obstacles::default(), Instant::now());
        let pauses = [0, 0, 0, 0, 0, 0, 0, 0, 900].map(|quiet| {
            now += Duration::from_secs(quiet);
            for host in ["auto-1", "auto-2"] {
                obstacles.note(host.into(), Obstacle::Failed("no\nway".into()), now);
            }
            let pause = (0..).find(|it| obstacles.allows_start(now + Duration::from_secs(*it)));
            now += Duration::from_secs(pause.unwrap());
            assert_eq!(obstacles.reason(now).unwrap(), "auto-2: no way");
            pause.unwrap()
        });
        assert_eq!(pauses, [10, 20, 40, 80, 160, 320, 600, 600, 10]);
        assert_eq!(obstacles.reason(now + KEPT_FOR), None);
    }

    #[test]
    fn a_held_host_delays_no_other_and_only_its_own_progress_clears_it() {
        let (mut obstacles, now) = (Obstacles::default(), Instant::now());
        obstacles.note("auto-1".into(), Obstacle::Held("held".into()), now);
        obstacles.lift(&"auto-2".into());
        assert!(obstacles.allows_start(now) && obstacles.reason(now).is_some());
        obstacles.lift(&"auto-1".into());
        assert_eq!(obstacles.reason(now), None);
    }
}
