//! Keeps a replica of each kernel on a host where its next cell would find room.

use super::{MOVE_WITHIN, Own};
use crate::board::{Activity, Kernel, Stage};
use crate::demand::{gpus_of, size_of};
use crate::event::{Action, HostId, KernelNo, Micros, Origin, Why};

/// A replica moves to get a cover if the kernel's next cell has a chance of one in so many to be among the cells that take the rooms that
/// are free now. With a smaller chance the room would be gone by then.
const CHANCE: u64 = 100;

/// After a move has failed, as one beyond the budget does, the kernel gets no cover for this long.
const AFTER_FAILURE: Micros = 30_000_000;

/// One kernel a second is checked although nothing has happened to it; after a pause, at most so many at once.
const PATROL: u64 = 16;

/// Most kernels that get a cover in one step.
const AT_ONCE: usize = 16;

impl Own {
    /// A cell has taken GPUs on this host. Kernels that counted on them may need another cover.
    pub(super) fn filled(&mut self, host: HostId, actions: &mut Vec<Action>) {
        let likely = |policy: &Self, at: usize| policy.board.host(host)?.likely.get(at).copied();
        for at in 0.. {
            let Some(kernel) = likely(self, at) else { return };
            self.look_at(kernel, actions);
        }
    }

    /// The last cell on this host has ended. The next cells of the kernels there could keep the host from being removed, so their kernels
    /// are checked.
    pub(super) fn emptied(&mut self, host: HostId, actions: &mut Vec<Action>) {
        if self.board.host(host).is_some_and(|host| host.is_quiet()) {
            self.filled(host, actions);
        }
    }

    /// Seats a kernel at rest on the host where its next cell fits best: the fullest of its hosts with room.
    fn seat(&mut self, number: KernelNo, actions: &mut Vec<Action>) {
        let Some(kernel) = self.board.kernel(number) else {
            return;
        };
        if !self.is_elastic() || !matches!(kernel.activity, Activity::Rests { .. }) {
            return;
        }
        let gpus = self.rest.demand(number).usual();
        if gpus == 0 {
            return;
        }
        let seat = kernel.executor;
        let idle = |host: &HostId| self.board.host(*host).map_or(0, |host| host.idle());
        let quiet = |host: &HostId| self.board.host(*host).is_none_or(|host| host.is_quiet());
        let best = kernel
            .hosts
            .iter()
            .filter(|host| self.has_room(**host, gpus))
            .min_by_key(|host| (idle(host), **host))
            .copied();
        let Some(best) = best.filter(|best| Some(*best) != seat) else {
            return;
        };
        // A seat without room makes the cell wait while its session loads. A seat on a host that is otherwise empty costs the whole host.
        let stays = seat.is_some_and(|seat| self.has_room(seat, gpus) && (!quiet(&seat) || quiet(&best)));
        // Among short cells every host is now full and now empty, so a seat serves only to leave an added host for one with ample room.
        let is_added = |host| self.board.host(host).is_some_and(|host| host.origin == Origin::Ordered);
        let gathers = seat.is_none_or(|seat| {
            is_added(seat)
                && quiet(&seat)
                && (is_added(best), best) < (true, seat)
                && 2 * idle(&best) > self.bounds.gpus
        });
        if !stays && (gathers || !self.pace.is_brisk()) {
            self.board.seat(number, Some(best));
            actions.push(Action::Seat {
                kernel: number,
                host: best,
            });
        }
    }

    /// Notes a kernel that lacks a cover.
    pub(super) fn look_at(&mut self, kernel: KernelNo, actions: &mut Vec<Action>) {
        self.seat(kernel, actions);
        if self.lacks(kernel).is_some() && !self.bare.contains(&kernel) {
            self.bare.push_back(kernel);
        }
    }

    /// Checks a few kernels, in turns. Kernels that have rested for long are checked only here, and not whenever a host fills.
    pub(super) fn go_round(&mut self, now: Micros, seconds: u64, actions: &mut Vec<Action>) {
        let numbers = self.board.kernel_numbers();
        for _ in 0..seconds.min(PATROL).min(numbers.into()) {
            self.patrol = (self.patrol + 1) % numbers;
            let kernel = KernelNo(self.patrol);
            let transit = self.board.kernel(kernel).and_then(|kernel| kernel.transit);
            if transit.is_some_and(|transit| now >= transit.since + MOVE_WITHIN) {
                self.board.arrive(kernel);
            }
            self.look_at(kernel, actions);
        }
    }

    /// Some host has more room than before. Kernels that waited for a cover of this size are tried again.
    pub(super) fn feed(&mut self) {
        let most = self.board.open.most_room();
        while let Some((gpus, kernel)) = self.starved.first().copied().filter(|(gpus, _)| *gpus <= most) {
            self.starved.remove(&(gpus, kernel));
            if !self.bare.contains(&kernel) {
                self.bare.push_back(kernel);
            }
        }
    }

    pub(super) fn cover(&mut self, now: Micros, actions: &mut Vec<Action>) {
        for _ in 0..AT_ONCE.min(self.bare.len()) {
            if !self.may_move(Why::Foresight) {
                return;
            }
            let Some(number) = self.bare.pop_front() else { return };
            let (Some(gpus), Some(kernel)) = (self.lacks(number), self.board.kernel(number)) else {
                continue;
            };
            let ends = self
                .board
                .tightest(number, gpus)
                .and_then(|to| Some((self.spare(number, kernel)?, to)));
            match ends {
                Some(ends) => self.order_move(now, number, ends, Why::Foresight, actions),
                None if self.board.open.most_room() < gpus => drop(self.starved.insert((gpus, number))),
                // The only hosts with room have a replica of the kernel already.
                None => {}
            }
        }
    }

    /// The GPUs for which the kernel needs a cover. None if it has one, or is unlikely to use it.
    fn lacks(&self, number: KernelNo) -> Option<u32> {
        let kernel = self.board.kernel(number)?;
        let stuck =
            kernel.transit.is_some() || (kernel.stuck_until > 0 && self.now < kernel.stuck_until + AFTER_FAILURE);
        if !matches!(kernel.activity, Activity::Rests { .. }) || stuck || self.pace.is_brisk() {
            return None;
        }
        let gpus = self.rest.demand(number).largest;
        let is_likely = self.rest.rate(number) * CHANCE >= self.rush[size_of(gpus)?];
        (is_likely && !kernel.hosts.iter().any(|host| self.has_room(*host, gpus))).then_some(gpus)
    }

    /// Updates the rush: how fast the free rooms of each size are taken.
    pub(super) fn weigh(&mut self) {
        let rates = self.rest.rates();
        for (size, rush) in self.rush.iter_mut().enumerate() {
            let rooms = self.board.open.rooms().skip(gpus_of(size) as usize).sum::<u32>();
            *rush = rates[size..].iter().sum::<u64>() / u64::from(rooms.max(1));
        }
    }

    /// The least useful replica of a kernel without a cover.
    fn spare(&self, number: KernelNo, kernel: &Kernel) -> Option<HostId> {
        let usual = self.rest.demand(number).usual();
        let rank = |id: &&HostId| (self.has_room(**id, usual), kernel.executor == Some(**id), **id);
        kernel.hosts.iter().min_by_key(rank).copied()
    }

    fn has_room(&self, host: HostId, gpus: u32) -> bool {
        let host = self.board.host(host);
        host.is_some_and(|host| host.stage == Stage::Up && host.idle() >= gpus)
    }
}
