//! Which of a session's child processes need its GPUs, judged by what Linux says of each. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::core::{ChildUse, Micros};

/// A busy process counts as starting up to this age. Large libraries take half of it to load on a busy machine.
const STARTS_WITHIN: Duration = Duration::from_secs(120);

/// A starting process may pause for this long, as for a network.
const PAUSE_US: Micros = 2_000_000;

/// Linux counts processor time in ticks of this length. A process that only waits for tasks takes less than a twentieth of them.
pub(super) const TICK_US: Micros = 10_000;
const IDLE_PART: u64 = 20;

/// The pauses between two looks. A process takes longer than the first to make a CUDA context, and than the second to load its libraries.
const WHILE_BUSY: Duration = Duration::from_millis(200);
const WHILE_IDLE: Duration = Duration::from_millis(500);
const WHILE_BLIND: Duration = Duration::from_secs(2);

/// One child process at one look.
#[derive(Clone, Debug, Default)]
pub(in crate::replica) struct Sighting {
    pub(super) command: String,
    pub(super) age: Duration,
    pub(super) ticks: u64,
    /// The process runs, or waits for a processor or a disk.
    pub(super) is_active: bool,
    pub(super) is_stopped: bool,
    /// The process cannot start CUDA: it was shown no real GPU, or it is a fork of a process that has started CUDA.
    pub(super) is_blind: bool,
    /// The session's devices on which the driver lists the process.
    pub(super) devices: BTreeSet<u32>,
}

#[derive(Default)]
pub(super) struct Offspring {
    pub(super) seen: BTreeMap<u32, Sighting>,
    seen_at: Micros,
    /// The last look that found each process busy, if that is recent.
    busy_at: BTreeMap<u32, Micros>,
}

impl Sighting {
    pub(super) fn may_be_starting(&self) -> bool {
        !self.is_blind && self.age < STARTS_WITHIN
    }
}

impl Offspring {
    pub(super) fn note(&mut self, seen: BTreeMap<u32, Sighting>, now: Micros) {
        // A single tick may be the rounding of a moment's work.
        let idle_ticks = 1 + now.saturating_sub(self.seen_at) / TICK_US / IDLE_PART;
        for (pid, it) in &seen {
            if it.is_active
                || self
                    .seen
                    .get(pid)
                    .is_some_and(|before| it.ticks > before.ticks + idle_ticks)
            {
                self.busy_at.insert(*pid, now);
            }
        }
        self.busy_at
            .retain(|pid, at| seen.contains_key(pid) && now < *at + PAUSE_US);
        (self.seen, self.seen_at) = (seen, now);
    }

    /// The processes that are on a device outside the session's lease.
    pub(super) fn unleased(&self, held: &BTreeSet<u32>) -> impl Iterator<Item = (&u32, &Sighting)> {
        self.seen.iter().filter(move |(_, it)| !it.devices.is_subset(held))
    }

    /// The devices that the processes need. One rank of a training comes before the others, so they get a whole earlier lease.
    pub(super) fn needs(&self, earlier: &[BTreeSet<u32>]) -> BTreeSet<u32> {
        let used: BTreeSet<u32> = self.seen.values().flat_map(|it| &it.devices).copied().collect();
        let whole = earlier.iter().rfind(|lease| !used.is_empty() && used.is_subset(lease));
        whole.cloned().unwrap_or(used)
    }

    pub(super) fn judge(&self, held: &BTreeSet<u32>, earlier: &[BTreeSet<u32>]) -> ChildUse {
        let name = |(pid, it): (&u32, &Sighting)| format!("process {pid} ({})", it.command);
        let works = |(_, it): &(&u32, &Sighting)| !it.devices.is_empty() && it.devices.is_subset(held);
        let starts = |(pid, it): &(&u32, &Sighting)| it.may_be_starting() && self.busy_at.contains_key(pid);
        if let Some(child) = self.seen.iter().find(works) {
            ChildUse::Working(name(child))
        } else if let Some(child) = self.unleased(held).next() {
            ChildUse::Stopped(
                name(child),
                u32::try_from(self.needs(earlier).len()).unwrap_or(u32::MAX),
            )
        } else {
            self.seen
                .iter()
                .find(starts)
                .map(name)
                .map_or(ChildUse::None, ChildUse::Starting)
        }
    }

    /// None when there is nothing to look at before the next lease ends.
    pub(super) fn next_look(&self) -> Option<Duration> {
        let pause = |(pid, it): (&u32, &Sighting)| match it.devices.is_empty() {
            true if it.is_blind => WHILE_BLIND,
            true if self.busy_at.contains_key(pid) => WHILE_BUSY,
            _ => WHILE_IDLE,
        };
        self.seen.iter().map(pause).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of its first five minutes in which a process keeps a lease going.
    fn holds(at: impl Fn(u64) -> Sighting) -> usize {
        let mut offspring = Offspring::default();
        let holds = |second: &u64| {
            let age = Duration::from_secs(*second);
            offspring.note([(9, Sighting { age, ..at(*second) })].into(), second * 1_000_000);
            offspring.judge(&[0].into(), &[]) != ChildUse::None
        };
        (0..300).filter(holds).count()
    }

    fn ticking(ticks: u64) -> Sighting {
        Sighting {
            ticks,
            ..Sighting::default()
        }
    }

    #[test]
    fn only_a_process_on_a_gpu_keeps_a_lease_for_long() {
        assert_eq!(holds(ticking), 0, "it polls for tasks");
        assert_eq!(
            holds(|second| ticking(second * 50)),
            119,
            "it computes on the processor"
        );
        assert_eq!(
            holds(|second| ticking(second.min(10) * 50)),
            11,
            "it has started, and waits"
        );
        assert_eq!(
            holds(|second| Sighting {
                is_blind: true,
                ..ticking(second * 50)
            }),
            0
        );
        assert_eq!(
            holds(|_| Sighting {
                devices: [0].into(),
                ..ticking(0)
            }),
            300
        );
    }

    #[test]
    fn a_late_process_waits_for_all_gpus_of_the_lease_that_it_comes_from() {
        let (mut offspring, earlier) = (Offspring::default(), [[0, 1].into(), [2].into()]);
        offspring.note(
            [(
                9,
                Sighting {
                    devices: [1].into(),
                    ..ticking(0)
                },
            )]
            .into(),
            0,
        );
        assert!(matches!(
            offspring.judge(&[2].into(), &earlier),
            ChildUse::Stopped(_, 2)
        ));
        assert!(matches!(
            offspring.judge(&offspring.needs(&earlier), &earlier),
            ChildUse::Working(_)
        ));
    }
}
