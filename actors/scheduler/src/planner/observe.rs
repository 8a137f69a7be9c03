//! What the policy is told, by comparing what is with what it was told last. Pure.

use std::collections::BTreeMap;

use nbos_control::{ControlState, Duty, HostLoad, HostPhase};
use nbos_mesh::NodeName;
use nbos_policy::{Capacity, Event, HostId, Hosts, KernelNo, Need, Origin, Vrams};
use nbos_protocol::KernelId;

use super::numbers::Numbers;
use crate::choice::need_in;

/// Whether a host answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Up,
    /// Not now. One that restarts is back within a second.
    Away,
    /// Not for a while.
    Lost,
}

/// What is now.
pub(super) struct Seen<'a> {
    pub(super) state: &'a ControlState,
    pub(super) loads: &'a BTreeMap<NodeName, HostLoad>,
    pub(super) standing: &'a dyn Fn(&NodeName) -> Standing,
    /// Hosts of the configuration. One that has not registered yet is about to.
    pub(super) configured: &'a [NodeName],
}

/// Where a host stands, as the policy was told.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Stage {
    Coming,
    Up(Capacity),
    Away,
    Lost,
    Draining,
}

/// Where a kernel is, as the policy was told.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Home {
    need: Need,
    hosts: Hosts,
    moving: bool,
}

/// All that one policy was told.
#[derive(Debug, Default)]
pub(super) struct Observer {
    pub(super) hosts: Numbers<NodeName>,
    pub(super) kernels: Numbers<KernelId>,
    stages: BTreeMap<NodeName, Stage>,
    homes: BTreeMap<KernelId, Home>,
    cells: BTreeMap<KernelId, (NodeName, u32)>,
    version: Option<u64>,
}

impl Observer {
    /// Everything that changed: hosts, then kernels, then cells.
    pub(super) fn observe(&mut self, seen: &Seen<'_>) -> Vec<Event> {
        let mut events = Vec::new();
        self.see_hosts(seen, &mut events);
        if self.version != Some(seen.state.version) {
            self.version = Some(seen.state.version);
            self.see_kernels(seen, &mut events);
        }
        self.see_cells(seen, &mut events);
        events
    }

    /// Has the policy told again where a kernel is.
    pub(super) fn forget(&mut self, kernel: &KernelId) {
        self.homes.remove(kernel);
        self.version = None;
    }

    fn see_hosts(&mut self, seen: &Seen<'_>, events: &mut Vec<Event>) {
        let now = stages(seen);
        let gone: Vec<NodeName> = self
            .stages
            .keys()
            .filter(|host| !now.contains_key(*host))
            .cloned()
            .collect();
        for host in gone {
            events.push(Event::HostGone {
                host: HostId(self.hosts.of(&host)),
            });
            self.hosts.release(&host);
        }
        for (name, stage) in &now {
            let told = self.stages.get(name);
            if told == Some(stage) {
                continue;
            }
            let host = HostId(self.hosts.of(name));
            let origin = match seen.state.scaled.hosts.contains_key(name) {
                true => Origin::Ordered,
                false => Origin::Configured,
            };
            let up = |capacity| Event::HostUp { host, capacity, origin };
            let is_ordered_and_away = *stage == Stage::Away && origin == Origin::Ordered;
            if told.is_none() && (is_ordered_and_away || matches!(stage, Stage::Lost | Stage::Draining)) {
                // A policy that has just begun learns first what there is. It would never remove a host that it took for a configured one.
                events.push(up(capacity(seen, name)));
            }
            events.push(match stage {
                Stage::Coming => Event::HostComing { host },
                Stage::Up(capacity) => up(capacity.clone()),
                Stage::Away => Event::HostAway { host },
                Stage::Lost => Event::HostLost { host },
                Stage::Draining => Event::HostDraining { host },
            });
        }
        self.stages = now;
    }

    fn see_kernels(&mut self, seen: &Seen<'_>, events: &mut Vec<Event>) {
        let gone = self
            .homes
            .keys()
            .filter(|kernel| !seen.state.kernels.contains_key(*kernel));
        for kernel in gone.copied().collect::<Vec<_>>() {
            events.push(Event::KernelClosed {
                kernel: KernelNo(self.kernels.of(&kernel)),
            });
            self.homes.remove(&kernel);
            self.cells.remove(&kernel);
            self.kernels.release(&kernel);
        }
        // A foreign kernel has nothing that could move.
        let movable = seen
            .state
            .kernels
            .iter()
            .filter(|(id, _)| !seen.state.foreign.contains(*id));
        for (id, record) in movable {
            let hosts = record
                .replicas
                .iter()
                .map(|placement| HostId(self.hosts.of(&placement.host)));
            let home = Home {
                need: need_in(seen.state, &seen.state.spec_of(record)),
                hosts: hosts.take(nbos_policy::MAX_REPLICAS).collect(),
                moving: record.moving.is_some(),
            };
            if self.homes.get(id) != Some(&home) {
                let Home { need, hosts, moving } = home.clone();
                events.push(Event::KernelAt {
                    kernel: KernelNo(self.kernels.of(id)),
                    need,
                    hosts,
                    moving,
                });
                self.homes.insert(*id, home);
            }
        }
    }

    fn see_cells(&mut self, seen: &Seen<'_>, events: &mut Vec<Event>) {
        let mut now: BTreeMap<KernelId, (NodeName, u32)> = BTreeMap::new();
        for (host, load) in seen.loads {
            let known = load.cells.iter().filter(|(kernel, _)| self.homes.contains_key(kernel));
            for (kernel, gpus) in known {
                // While a cell changes hands two hosts hold GPUs for it: the one that is known stays.
                let is_known = self.cells.get(kernel).is_some_and(|(at, _)| at == host);
                if is_known || !now.contains_key(kernel) {
                    now.insert(*kernel, (host.clone(), *gpus));
                }
            }
        }
        for (kernel, _) in self
            .cells
            .iter()
            .filter(|(kernel, cell)| now.get(*kernel) != Some(*cell))
        {
            events.push(Event::CellEnded {
                kernel: KernelNo(self.kernels.of(kernel)),
            });
        }
        for (kernel, cell) in now
            .iter()
            .filter(|(kernel, cell)| self.cells.get(*kernel) != Some(*cell))
        {
            events.push(Event::CellStarted {
                kernel: KernelNo(self.kernels.of(kernel)),
                host: HostId(self.hosts.of(&cell.0)),
                gpus: cell.1,
            });
        }
        self.cells = now;
    }
}

fn capacity(seen: &Seen<'_>, host: &NodeName) -> Capacity {
    let registered = seen.state.hosts.get(host).map_or(0, |record| record.gpus);
    // What a host has not reported yet limits nothing.
    seen.loads.get(host).map_or_else(
        || Capacity {
            gpus: registered,
            ..Capacity::default()
        },
        |load| Capacity {
            gpus: load.gpus,
            vram: load.vrams.least(),
            memory: load.memory,
            // One GPU like the other is the rule.
            vrams: match load.vrams.are_even() {
                true => Vrams::default(),
                false => load.vrams.clone(),
            },
        },
    )
}

fn stages(seen: &Seen<'_>) -> BTreeMap<NodeName, Stage> {
    let state = seen.state;
    let is_awaited = |host: &&NodeName| !state.hosts.contains_key(*host) && !state.has_removed(host);
    let awaited = seen.configured.iter().filter(is_awaited);
    let mut stages: BTreeMap<NodeName, Stage> = awaited.map(|host| (host.clone(), Stage::Away)).collect();
    for (host, record) in &state.scaled.hosts {
        if record.phase != HostPhase::Retiring {
            stages.insert(host.clone(), Stage::Coming);
        }
    }
    for (host, record) in &state.hosts {
        let stage = match (record.duty, (seen.standing)(host)) {
            (_, Standing::Lost) => Stage::Lost,
            (Duty::Draining, _) => Stage::Draining,
            (Duty::Serving, Standing::Away) => Stage::Away,
            (Duty::Serving, Standing::Up) => Stage::Up(capacity(seen, host)),
        };
        stages.insert(host.clone(), stage);
    }
    stages
}

#[cfg(test)]
#[path = "observe_tests.rs"]
mod tests;
