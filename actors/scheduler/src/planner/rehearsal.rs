//! The policy with its observer and without anything that takes time, for tests.

use std::collections::{BTreeMap, BTreeSet};

use nbos_control::{Command, ControlState};
use nbos_mesh::NodeName;
use nbos_policy::{Bounds, Event, KernelNo, Micros, Own, OwnOptions, Policy};

use super::observe::{Observer, Seen, Standing};
use super::orders::Order;

pub(crate) struct Rehearsal {
    observer: Observer,
    policy: Own,
    now: Micros,
}

impl Rehearsal {
    /// With so many hosts, which are all there are.
    pub(crate) fn new(hosts: u32) -> Self {
        let bounds = Bounds {
            min: hosts,
            max: hosts,
            replicas: 3,
            gpus: 1,
            start_within: 0,
        };
        Self {
            observer: Observer::default(),
            policy: Own::new(bounds, OwnOptions::default()),
            now: 0,
        }
    }

    /// The moves that are begun three seconds later: whatever failed is tried again by then.
    pub(crate) fn due(&mut self, state: &ControlState, lost: &BTreeSet<NodeName>) -> Vec<Command> {
        let events = self.observer.observe(&Seen {
            state,
            loads: &BTreeMap::new(),
            standing: &|host| {
                if lost.contains(host) {
                    Standing::Lost
                } else {
                    Standing::Up
                }
            },
            configured: &[],
        });
        self.now += 3_000_000;
        let mut actions = Vec::new();
        for event in events.iter().chain([&Event::Tick]) {
            self.policy.step(self.now, event, &mut actions);
        }
        let orders = actions
            .into_iter()
            .filter_map(|action| Order::of(action, &self.observer));
        let moves: Vec<_> = orders
            .filter_map(|order| match order {
                Order::Move { kernel, from, to, why } => Some((kernel, from, to, why)),
                _ => None,
            })
            .collect();
        let mut commands = Vec::new();
        for (kernel, from, to, why) in moves {
            let replica = state.kernels[&kernel]
                .replicas
                .iter()
                .find(|placement| placement.host == from);
            match replica.filter(|_| state.kernels[&kernel].moving.is_none()) {
                Some(placement) => commands.push(Command::BeginMove {
                    kernel,
                    from: placement.replica,
                    to,
                    why: why.into(),
                    at_us: self.now,
                }),
                None => {
                    self.observer.forget(&kernel);
                    let kernel = KernelNo(self.observer.kernels.of(&kernel));
                    self.policy
                        .step(self.now, &Event::MoveFailed { kernel }, &mut Vec::new());
                }
            }
        }
        commands
    }
}
