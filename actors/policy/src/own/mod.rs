//! This project's own policy: it keeps room where the next cells will want it, and no host longer than needed.
//!
//! `place` puts new kernels on hosts, `room` finds GPUs for cells that wait, `cover` moves replicas ahead of need, `fleet` decides how many
//! hosts there are, `leave` empties hosts.

mod cover;
mod fleet;
mod leave;
mod placement;
mod room;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::Policy;
use crate::board::{Activity, Board};
use crate::caution::Caution;
use crate::demand::SIZES;
use crate::event::{Action, Bounds, Event, HostId, KernelNo, Micros, Why};
use crate::experience::{Experience, Manner};
use crate::pace::Pace;
use crate::patience::Patience;
use crate::poisson::Answers;
use crate::ratio::Ratio;
use crate::rest::Rest;

const SECOND: Micros = 1_000_000;

/// A move of which nothing is heard for this long counts as lost. Moves of large sessions take minutes.
const MOVE_WITHIN: Micros = 900 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnOptions {
    /// The share of cells, in millionths, that may find all hosts full and wait for another host. More do so where the spare hosts for
    /// this share would cost too much.
    pub full: u64,
    /// How long at least no cell must have run on a host before the host is emptied. With 0, the time follows from the prices of a
    /// start and of moves.
    pub cool_down: Micros,
    /// How long hosts take to start, before one was seen to start.
    pub host_start: Micros,
    /// Replicas that may move at once, at least. Larger clusters move one for every two hosts.
    pub moves: u32,
    /// Highest subscription of a host.
    pub max_subscription: Ratio,
}

impl Default for OwnOptions {
    fn default() -> Self {
        Self {
            full: 5_500,
            cool_down: 0,
            host_start: 15 * SECOND,
            moves: 8,
            // The original system's `max-subscribed-ratio`.
            max_subscription: Ratio::from_millis(7_000),
        }
    }
}

/// The model behind this policy is in `docs/internals/scheduling.md`.
#[derive(Clone, Debug)]
pub struct Own {
    options: OwnOptions,
    bounds: Bounds,
    board: Board,
    rest: Rest,
    caution: Caution,
    /// Kernels with a waiting cell, by when it began to wait.
    waiting: BTreeSet<(Micros, KernelNo)>,
    /// Kernels without a cover for their next cell, in the order in which that was noticed.
    bare: VecDeque<KernelNo>,
    /// Kernels without a cover that no host could give, by the GPUs that they want.
    starved: BTreeSet<(u32, KernelNo)>,
    /// The kernel that `go_round` checks next.
    patrol: u32,
    /// Hosts that are draining or lost.
    leaving: BTreeSet<HostId>,
    /// Hosts that this policy has dismissed and may take back, and when.
    dismissed: BTreeMap<HostId, Micros>,
    /// When the hosts were ordered of which nothing has been heard yet.
    ordered: VecDeque<Micros>,
    /// How long hosts take to start.
    host_start: Micros,
    /// How long moves take.
    move_takes: Micros,
    pace: Pace,
    ticked: Micros,
    patience: Patience,
    now: Micros,
    /// New kernels of about the last hour, by size, in millionths.
    openings: [u64; SIZES],
    worth: Answers,
    /// The rush of each size: cells of this size or a larger one that kernels at rest begin in a second, over the hosts with room for one,
    /// in millionths.
    rush: [u64; SIZES],
}

impl Own {
    pub fn new(bounds: Bounds, options: OwnOptions) -> Self {
        Self {
            options,
            bounds,
            board: Board::default(),
            rest: Rest::new(),
            caution: Caution::new(options.full),
            waiting: BTreeSet::new(),
            bare: VecDeque::new(),
            starved: BTreeSet::new(),
            patrol: 0,
            leaving: BTreeSet::new(),
            dismissed: BTreeMap::new(),
            ordered: VecDeque::new(),
            host_start: options.host_start,
            move_takes: 0,
            pace: Pace::default(),
            ticked: 0,
            patience: Patience::default(),
            now: 0,
            openings: [0; SIZES],
            worth: Answers::new(),
            rush: [0; SIZES],
        }
    }

    /// Whether hosts can be added and removed. Only then is it useful to let hosts empty.
    fn is_elastic(&self) -> bool {
        self.bounds.max > self.bounds.min
    }

    /// Whether another replica may move for this reason now. A quarter of the moves is left to cells that wait and to lost hosts.
    fn may_move(&self, why: Why) -> bool {
        let most = self.options.moves.max(self.board.open.count() / 2);
        let urgent = matches!(why, Why::Room | Why::Repair);
        let most = if urgent { most } else { most - most / 4 };
        self.board.transits < most
    }

    fn order_move(
        &mut self,
        now: Micros,
        kernel: KernelNo,
        (from, to): (HostId, HostId),
        why: Why,
        actions: &mut Vec<Action>,
    ) {
        let promised = match self.board.kernel(kernel).map(|kernel| kernel.activity) {
            Some(Activity::Waits { gpus, .. }) if why == Why::Room => gpus,
            _ => 0,
        };
        self.board.set_out(now, kernel, from, to, promised);
        actions.push(Action::Move { kernel, from, to, why });
    }

    /// Learns from an event about kernels. Must come before the board applies the event, because it needs the state before.
    fn learn(&mut self, now: Micros, event: &Event) {
        match event {
            Event::KernelAt { kernel, need, .. } if self.board.kernel(*kernel).is_none() => {
                self.rest.enter(now, *kernel, need.gpus);
                self.opened(need.gpus);
            }
            Event::KernelAt {
                kernel, moving: false, ..
            } => {
                if let Some(transit) = self.board.kernel(*kernel).and_then(|kernel| kernel.transit) {
                    // A move that waited for the end of a long cell says little about the next one.
                    let took = now.saturating_sub(transit.since).min(2 * self.move_takes + SECOND);
                    self.move_takes = (7 * self.move_takes + took) / 8;
                }
            }
            Event::KernelClosed { kernel } => {
                self.rest.wake(*kernel);
                self.stop_waiting(*kernel);
            }
            Event::CellStarted { kernel, gpus, .. } | Event::CellWaits { kernel, gpus } => {
                if let Some(Activity::Rests { since }) = self.board.kernel(*kernel).map(|kernel| kernel.activity) {
                    self.rest.cell(*kernel, *gpus, now.saturating_sub(since));
                    let waits = matches!(event, Event::CellWaits { .. });
                    self.caution.cell(waits && self.board.open.most_room() < *gpus);
                }
            }
            Event::CellEnded { kernel } => self.rest.lie_down(now, *kernel),
            Event::Recall { experience } => {
                let Manner {
                    rests,
                    caution,
                    host_start,
                } = &experience.manner;
                self.rest.recall(rests, &experience.demands);
                self.caution.recall(caution);
                self.host_start = *host_start;
            }
            _ => {}
        }
    }

    fn runs(&self, kernel: KernelNo) -> bool {
        let kernel = self.board.kernel(kernel);
        kernel.is_some_and(|kernel| matches!(kernel.activity, Activity::Runs { .. }))
    }

    fn stop_waiting(&mut self, kernel: KernelNo) {
        if let Some(Activity::Waits { since, .. }) = self.board.kernel(kernel).map(|kernel| kernel.activity) {
            self.waiting.remove(&(since, kernel));
        }
    }
}

impl Policy for Own {
    fn step(&mut self, now: Micros, event: &Event, actions: &mut Vec<Action>) {
        self.now = now;
        match event {
            // The event that ends the cell before is still on its way.
            Event::CellWaits { kernel, .. } if self.runs(*kernel) => {
                self.step(now, &Event::CellEnded { kernel: *kernel }, actions);
            }
            Event::CellEnded { kernel } if !self.runs(*kernel) => return,
            _ => {}
        }
        self.learn(now, event);
        self.pace.note(now, event);
        if let Event::CellStarted { kernel, .. } | Event::CellGaveUp { kernel } = event {
            self.stop_waiting(*kernel);
        }
        let ran_on = match event {
            Event::CellEnded { kernel } => self.board.kernel(*kernel).and_then(|kernel| kernel.executor),
            _ => None,
        };
        self.note_fleet(now, event);
        let more_room = self.board.note(now, event);
        if more_room {
            self.feed();
        }
        match event {
            Event::KernelWanted { kernel, need } => self.place(now, *kernel, need, actions),
            Event::CellStarted { host, .. } => {
                self.filled(*host, actions);
                self.balance(now, false, actions);
            }
            Event::CellWaits { kernel, .. } => {
                if let Some(Activity::Waits { since, .. }) = self.board.kernel(*kernel).map(|kernel| kernel.activity) {
                    self.waiting.insert((since, *kernel));
                }
            }
            Event::CellEnded { kernel } => {
                self.board.set_likely(*kernel, true);
                if let Some(host) = ran_on {
                    self.emptied(host, actions);
                }
                self.look_at(*kernel, actions);
            }
            Event::KernelAt { kernel, .. } => self.look_at(*kernel, actions),
            Event::Tick => {
                let board = &mut self.board;
                self.rest.pass(now, |kernel| board.set_likely(kernel, false));
                // Ticks may be late, and are rare where nothing happens.
                let seconds = now.saturating_sub(self.ticked) / SECOND;
                self.ticked += seconds * SECOND;
                self.expire(now, seconds);
                self.weigh();
                self.go_round(now, seconds, actions);
            }
            _ => {}
        }
        self.make_room(now, actions);
        // If a kernel has lost a host and loses another one, it stands still. So lost replicas are replaced before hosts are emptied.
        self.empty(now, Why::Repair, actions);
        if matches!(event, Event::Tick | Event::CellWaits { .. }) {
            self.balance(now, *event == Event::Tick, actions);
        }
        self.cover(now, actions);
        self.empty(now, Why::Drain, actions);
    }

    fn limit(&self) -> Ratio {
        self.options.max_subscription
    }

    fn experience(&self) -> Option<Experience> {
        let there = |(kernel, _): &(KernelNo, _)| self.board.kernel(*kernel).is_some();
        Some(Experience {
            manner: Manner {
                rests: self.rest.rests(),
                caution: self.caution.clone(),
                host_start: self.host_start,
            },
            demands: self.rest.demands().filter(there).collect(),
        })
    }
}
