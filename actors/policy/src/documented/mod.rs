//! The original system's policy, by its published formulas and defaults. The minimum and the maximum of hosts are enforced here.

mod placement;
mod scale;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::Policy;
use crate::board::{Activity, Board, Stage};
use crate::event::{Action, Bounds, Event, HostId, KernelNo, Micros, Why};
use crate::limit::Limit;
use crate::patience::Patience;
use crate::ratio::Ratio;

const SECOND: Micros = 1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DocumentedOptions {
    /// The original's `max-subscribed-ratio`.
    pub max_subscription: Ratio,
    /// The original chooses at random which replica moves. Here the same seed makes the same choices.
    pub seed: u64,
}

impl Default for DocumentedOptions {
    fn default() -> Self {
        Self {
            max_subscription: Ratio::from_millis(7_000),
            seed: 0,
        }
    }
}

/// Puts three replicas on the hosts with the most idle GPUs, within a limit of subscription. When none of these hosts has room for a cell,
/// any of the replicas moves to a host that has. The number of hosts follows the GPUs that cells hold.
#[derive(Clone, Debug)]
pub struct Documented {
    bounds: Bounds,
    board: Board,
    limit: Limit,
    /// GPUs that the cells of all kernels would want together, each kernel counted once.
    demand: u64,
    waiting: BTreeSet<(Micros, KernelNo)>,
    ordered: u32,
    ordered_at: Micros,
    looked: Micros,
    chance: u64,
    patience: Patience,
}

impl Documented {
    pub fn new(bounds: Bounds, options: DocumentedOptions) -> Self {
        Self {
            bounds,
            board: Board::default(),
            limit: Limit::new(options.max_subscription),
            demand: 0,
            waiting: BTreeSet::new(),
            ordered: 0,
            ordered_at: 0,
            looked: 0,
            chance: options.seed,
            patience: Patience::default(),
        }
    }

    /// For each kernel with a waiting cell, moves a replica to the least subscribed host with room for the cell.
    fn migrate(&mut self, now: Micros, fresh: Option<KernelNo>, actions: &mut Vec<Action>) {
        let mut lacking = 0_u32;
        for (_, number) in self.waiting.clone() {
            let Some(kernel) = self.board.kernel(number) else {
                continue;
            };
            let Activity::Waits { gpus, .. } = kernel.activity else {
                continue;
            };
            if self.board.is_served(number) || kernel.hosts.is_empty() || now < kernel.stuck_until {
                continue;
            }
            let rooms = (gpus..=self.board.open.most_room()).flat_map(|idle| self.board.open.with_room(idle));
            let others = rooms.filter(|host| !kernel.hosts.contains(host));
            let Some(to) = others.min_by_key(|host| (self.subscription(*host), *host)) else {
                lacking += u32::from(Some(number) == fresh);
                continue;
            };
            let hosts = kernel.hosts.clone();
            let from = hosts[(self.draw() % hosts.len() as u64) as usize];
            self.board.set_out(now, number, from, to, gpus);
            actions.push(Action::Move {
                kernel: number,
                from,
                to,
                why: Why::Room,
            });
        }
        self.add(now, lacking, actions);
    }

    fn subscription(&self, host: HostId) -> Ratio {
        self.board.subscription(host, 0, self.bounds.replicas)
    }

    /// Splitmix64: a repeatable stand-in for the original's random numbers.
    fn draw(&mut self) -> u64 {
        self.chance = self.chance.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.chance ^ (self.chance >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn stop_waiting(&mut self, kernel: KernelNo) {
        if let Some(Activity::Waits { since, .. }) = self.board.kernel(kernel).map(|kernel| kernel.activity) {
            self.waiting.remove(&(since, kernel));
        }
    }

    /// Moves the replicas of lost and draining hosts to the hosts that a new kernel would get.
    fn empty(&mut self, now: Micros, actions: &mut Vec<Action>) {
        let leaving = self
            .board
            .hosts()
            .filter(|(_, host)| matches!(host.stage, Stage::Draining | Stage::Lost { .. }));
        let leaving: Vec<_> = leaving
            .map(|(id, host)| (id, host.stage, host.kernels.clone()))
            .collect();
        for (from, stage, kernels) in leaving {
            let why = if stage == Stage::Draining {
                Why::Drain
            } else {
                Why::Repair
            };
            for number in kernels {
                let Some(kernel) = self.board.kernel(number) else {
                    continue;
                };
                let runs_there = matches!(kernel.activity, Activity::Runs { host, .. } if host == from);
                if kernel.transit.is_some()
                    || now < kernel.stuck_until
                    || !kernel.hosts.contains(&from)
                    || (runs_there && why == Why::Drain)
                {
                    continue;
                }
                if let Some(to) = self.most_idle(&kernel.need, &kernel.hosts, None) {
                    self.board.set_out(now, number, from, to, 0);
                    actions.push(Action::Move {
                        kernel: number,
                        from,
                        to,
                        why,
                    });
                }
            }
        }
    }
}

impl Policy for Documented {
    fn step(&mut self, now: Micros, event: &Event, actions: &mut Vec<Action>) {
        match event {
            Event::CellStarted { kernel, .. } | Event::CellGaveUp { kernel } => self.stop_waiting(*kernel),
            Event::KernelClosed { kernel } => {
                self.stop_waiting(*kernel);
                self.demand -= self
                    .board
                    .kernel(*kernel)
                    .map_or(0, |kernel| u64::from(kernel.need.gpus));
            }
            Event::KernelAt { kernel, need, .. } => {
                let before = self
                    .board
                    .kernel(*kernel)
                    .map_or(0, |kernel| u64::from(kernel.need.gpus));
                self.demand = self.demand + u64::from(need.gpus) - before;
            }
            Event::HostComing { host } if self.board.host(*host).is_none() => {
                self.ordered = self.ordered.saturating_sub(1);
            }
            _ => {}
        }
        let more_room = self.board.note(now, event);
        match event {
            Event::KernelWanted { kernel, need } => self.place(now, *kernel, need, actions),
            Event::CellWaits { kernel, .. } => {
                if let Some(Activity::Waits { since, .. }) = self.board.kernel(*kernel).map(|kernel| kernel.activity) {
                    self.waiting.insert((since, *kernel));
                }
                self.migrate(now, Some(*kernel), actions);
            }
            Event::Tick => self.tick(now, actions),
            _ if more_room && !self.waiting.is_empty() => self.migrate(now, None, actions),
            _ => {}
        }
    }

    fn limit(&self) -> Ratio {
        self.limit.now()
    }
}

#[cfg(test)]
mod tests;
