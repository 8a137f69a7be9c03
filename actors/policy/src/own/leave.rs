//! Empties hosts that are lost or not needed.

use super::Own;
use crate::board::{Activity, Stage};
use crate::event::{Action, HostId, KernelNo, Micros, Why};

impl Own {
    /// Moves replicas away from hosts that are lost (`Repair`) or to be emptied (`Drain`).
    pub(super) fn empty(&mut self, now: Micros, why: Why, actions: &mut Vec<Action>) {
        let goes = |stage| match why {
            Why::Repair => matches!(stage, Stage::Lost { .. }),
            Why::Room | Why::Foresight | Why::Drain => stage == Stage::Draining,
        };
        let goes = |id: &&HostId| self.board.host(**id).is_some_and(|host| goes(host.stage));
        let hosts: Vec<HostId> = self.leaving.iter().filter(goes).copied().collect();
        for id in hosts {
            let kernels = self.board.host(id).map(|host| host.kernels.clone());
            for kernel in kernels.unwrap_or_default() {
                if !self.may_move(why) {
                    return;
                }
                self.move_away(now, kernel, id, why, actions);
            }
        }
    }

    fn move_away(&mut self, now: Micros, number: KernelNo, from: HostId, why: Why, actions: &mut Vec<Action>) {
        let Some(kernel) = self.board.kernel(number) else {
            return;
        };
        let runs_there = matches!(kernel.activity, Activity::Runs { host, .. } if host == from);
        let stuck = kernel.transit.is_some() || now < kernel.stuck_until;
        if stuck || !kernel.hosts.contains(&from) || (runs_there && why == Why::Drain) {
            return;
        }
        let gpus = self.rest.demand(number).largest;
        // A kernel that is likely to run a cell soon moves to a host with room for the cell.
        let room = if kernel.likely {
            self.board.tightest(number, gpus)
        } else {
            None
        };
        let to = room.or_else(|| self.steady(&kernel.need, &kernel.hosts, None));
        // A standby needs no GPUs as long as another replica's host has them.
        let has_gpus = |host: &HostId| {
            self.board
                .host(*host)
                .is_some_and(|it| it.capacity.has_gpus_for(&kernel.need))
        };
        let is_served = || kernel.hosts.iter().any(|host| *host != from && has_gpus(host));
        let standby = || {
            self.steady(&kernel.need.of_standby(), &kernel.hosts, None)
                .filter(|_| is_served())
        };
        if let Some(to) = to.or_else(standby) {
            self.order_move(now, number, (from, to), why, actions);
        }
    }
}
