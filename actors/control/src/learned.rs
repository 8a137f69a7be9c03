//! What the scheduling policy has learned, kept in the control state: it outlives the processes of all control nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use nbos_policy::{Demand, Experience, KernelNo, Manner};
use nbos_protocol::KernelId;
use serde::{Deserialize, Serialize};

/// A write wakes the control group, so an idle cluster writes no more often than this.
const RESTS_EVERY: Duration = Duration::from_secs(3_600);

/// Some hundred bytes, and fifty for each kernel that there is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Learned {
    pub manner: Manner,
    pub demands: BTreeMap<KernelId, Demand>,
}

impl Learned {
    /// The policy knows kernels by numbers that are its process's own.
    pub fn new(experience: Experience, name: impl Fn(KernelNo) -> Option<KernelId>) -> Self {
        let Experience { manner, demands } = experience;
        let named = demands
            .into_iter()
            .filter_map(|(kernel, demand)| Some((name(kernel)?, demand)));
        Self {
            manner,
            demands: named.collect(),
        }
    }

    /// Whether this should replace what was written so long ago.
    pub fn is_news(&self, written: Option<&Self>, age: Duration) -> bool {
        written.is_none_or(|written| {
            let only_rested = self.manner.has_seen_as_much(&written.manner) && self.demands == written.demands;
            self != written && (!only_rested || age >= RESTS_EVERY)
        })
    }

    pub fn experience(&self, number: impl Fn(&KernelId) -> Option<KernelNo>) -> Experience {
        let numbered = self
            .demands
            .iter()
            .filter_map(|(kernel, demand)| Some((number(kernel)?, *demand)));
        Experience {
            manner: self.manner.clone(),
            demands: numbered.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use nbos_mesh::NodeName;
    use nbos_policy::{Bounds, Event, Hosts, Need, Own, OwnOptions, Policy};
    use nbos_protocol::KernelSpec;

    use super::*;
    use crate::{Command, ControlState};

    fn policy(kernels: &[u32]) -> Own {
        let bounds = Bounds {
            min: 1,
            max: 1,
            replicas: 1,
            gpus: 8,
            start_within: 0,
        };
        let mut policy = Own::new(bounds, OwnOptions::default());
        for kernel in kernels {
            let event = Event::KernelAt {
                kernel: KernelNo(*kernel),
                need: Need::default(),
                hosts: Hosts::new(),
                moving: false,
            };
            policy.step(0, &event, &mut Vec::new());
        }
        policy
    }

    #[test]
    fn a_cell_is_news_at_once_and_rest_only_after_an_hour() {
        let (kernel, mut policy) = (KernelId::random(), policy(&[0]));
        let mut after = |seconds: u64, event| {
            policy.step(seconds * 1_000_000, &event, &mut Vec::new());
            Learned::new(policy.experience().expect("it learns"), |_| Some(kernel))
        };
        let (written, rested) = (after(0, Event::Tick), after(100, Event::Tick));
        let cell = Event::CellWaits {
            kernel: KernelNo(0),
            gpus: 2,
        };
        assert!(written.is_news(None, Duration::ZERO));
        assert!(!written.is_news(Some(&written), RESTS_EVERY));
        assert!(!rested.is_news(Some(&written), RESTS_EVERY / 2));
        assert!(rested.is_news(Some(&written), RESTS_EVERY));
        assert!(after(101, cell).is_news(Some(&written), Duration::ZERO));
    }

    #[test]
    fn what_is_learned_outlives_the_policy_and_its_numbers() {
        let kernels = [KernelId::random(), KernelId::random(), KernelId::random()];
        let mut state = ControlState::default();
        let host = NodeName::from("h1");
        state.apply(Command::RegisterHost {
            host: host.clone(),
            incarnation: 1,
            gpus: 8,
        });
        for id in &kernels[..2] {
            state.apply(Command::CreateKernel {
                id: *id,
                spec: KernelSpec::default(),
                hosts: vec![host.clone()],
                at_us: 0,
            });
        }

        let mut before = policy(&[0, 1, 2]);
        for (kernel, gpus) in [(0, 4), (1, 2), (2, 1)] {
            let kernel = KernelNo(kernel);
            before.step(9_000_000, &Event::CellWaits { kernel, gpus }, &mut Vec::new());
        }
        let experience = before.experience().expect("it learns");
        let learned = Learned::new(experience.clone(), |kernel| kernels.get(kernel.0 as usize).copied());
        state.apply(Command::Learn(learned));
        let learned = state.learned.clone().expect("it is kept");
        assert_eq!(learned.demands.len(), 2, "the third kernel is gone");

        // The next process numbers them the other way round.
        let mut after = policy(&[0, 1]);
        assert_ne!(after.experience().expect("it learns").manner, experience.manner);
        let number = |kernel: &KernelId| Some(KernelNo(1 - kernels.iter().position(|one| one == kernel)? as u32));
        let recall = Event::Recall {
            experience: Box::new(learned.experience(number)),
        };
        after.step(0, &recall, &mut Vec::new());
        let recalled = after.experience().expect("it learns");
        assert_eq!(recalled.manner, experience.manner);
        assert_eq!(recalled.demands[0].1, experience.demands[1].1);
        assert_eq!(recalled.demands[1].1, experience.demands[0].1);

        state.apply(Command::DeleteKernel { id: kernels[0] });
        assert_eq!(state.learned.expect("it is kept").demands.len(), 1);
    }
}
