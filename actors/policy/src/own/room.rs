//! Finds GPUs for cells that wait.

use super::Own;
use crate::board::{Activity, Kernel, Stage};
use crate::event::{Action, HostId, KernelNo, Micros, Why};

/// Most waiting cells that are tried in a step. The first in line are tried most often.
const AT_ONCE: usize = 32;

impl Own {
    /// For each kernel with a waiting cell, moves a replica to a host that has room for the cell. The longest wait comes first.
    pub(super) fn make_room(&mut self, now: Micros, actions: &mut Vec<Action>) {
        let waiting: Vec<KernelNo> = self.waiting.iter().take(AT_ONCE).map(|(_, kernel)| *kernel).collect();
        for number in waiting {
            let Some(kernel) = self.board.kernel(number) else {
                continue;
            };
            let Activity::Waits { gpus, .. } = kernel.activity else {
                continue;
            };
            if self.board.is_served(number)
                || now < kernel.stuck_until
                || gpus > self.board.open.most_room()
                || !self.may_move(Why::Room)
            {
                continue;
            }
            if let Some(to) = self.board.tightest(number, gpus)
                && let Some(from) = self.least_useful(kernel, gpus)
            {
                self.order_move(now, number, (from, to), Why::Room, actions);
            }
        }
    }

    /// The replica that the kernel needs least where it is: one on a host that is lost or draining, else one on a host without room for
    /// such a cell. The replica that ran the last cell is the last choice, and crowded hosts come before others.
    pub(super) fn least_useful(&self, kernel: &Kernel, gpus: u32) -> Option<HostId> {
        let rank = |id: &&HostId| {
            let host = self.board.host(**id);
            let up = host.is_some_and(|host| host.stage == Stage::Up);
            let room = up && host.is_some_and(|host| host.idle() >= gpus);
            let crowd = host.map_or(0, |host| host.kernels.len());
            // An empty host may be removed any time, so it is no use to the kernel.
            let busy = host.is_some_and(|host| !host.is_quiet());
            (up, room, busy, kernel.executor == Some(**id), usize::MAX - crowd, **id)
        };
        kernel.hosts.iter().min_by_key(rank).copied()
    }
}
