//! Decides which hosts a new kernel's replicas go to.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::Own;
use crate::board::Stage;
use crate::event::{Action, Event, HostId, Hosts, KernelNo, MAX_REPLICAS, Micros, Need};
use crate::patience::could_help;
use crate::ratio::Ratio;
use crate::refusal::{NotPlaced, Reason};

/// Hosts that are checked for one that runs cells. After that, the first of them will do.
const TRIES: usize = 16;

/// New kernels are packed on a host up to so many executors for each GPU. Between short cells a host seems to have room for all.
const SEATS: u32 = 3;

impl Own {
    /// Places a kernel. Hosts beyond the limit of subscription take no replica as long as there are others or others can come; the kernel
    /// waits for those, but only for a while.
    pub(super) fn place(&mut self, now: Micros, kernel: KernelNo, need: &Need, actions: &mut Vec<Action>) {
        if let Some(placed) = self.board.kernel(kernel) {
            // The kernel was placed a moment ago, and the event that tells so is still on its way.
            let hosts = placed.hosts.clone();
            return actions.push(Action::Place { kernel, hosts });
        }
        let wanted = self.bounds.replicas as usize;
        let mut hosts = self.choose(need, Some(self.options.max_subscription));
        if hosts.len() < wanted {
            let refusal = self.refusal(need, wanted);
            let ordered = u32::try_from(self.ordered.len()).unwrap_or(u32::MAX);
            // Hosts that restart, or start for the first time, will be there soon.
            let away = self.board.hosts().filter(|(_, host)| host.stage == Stage::Away).count();
            let lacking = refusal.lacking().saturating_sub(away);
            let more = lacking > 0 && could_help(&self.board, &self.bounds, ordered, need);
            let is_complete = self.with_standbys(hosts, need, wanted).len() == wanted;
            if (more || (away > 0 && !is_complete)) && !self.patience.is_over(now, kernel) {
                self.missing(now, lacking, need.gpus, actions);
                return actions.push(Action::Refuse { kernel, refusal });
            }
            hosts = self.with_standbys(self.choose(need, None), need, wanted);
            hosts = self.board.with_absent(hosts, need, wanted);
            if hosts.len() < wanted {
                return actions.push(Action::Refuse { kernel, refusal });
            }
        }
        // The kernel counts from now on, because the next one may be wanted before an event reports this one.
        let news = Event::KernelAt {
            kernel,
            need: *need,
            hosts: hosts.clone(),
            moving: false,
        };
        self.learn(now, &news);
        self.board.note(now, &news);
        actions.push(Action::Place { kernel, hosts });
    }

    /// The hosts for a kernel's replicas, or fewer if there are not enough. A kernel with a majority of its replicas can start at once, and
    /// hosts that are away for a moment complete it.
    fn choose(&self, need: &Need, limit: Option<Ratio>) -> Hosts {
        let wanted = (self.bounds.replicas as usize).min(MAX_REPLICAS);
        let mut hosts = match self.is_elastic() {
            true => self.packed(need, limit, wanted),
            false => self.spread(need, limit, wanted),
        };
        if hosts.len() < wanted && hosts.len() * 2 > wanted {
            let away = self.board.hosts().filter(|(_, host)| host.stage == Stage::Away);
            let fits = away.map(|(host, _)| host).filter(|host| self.board.fits(*host, need));
            hosts.extend(fits.take(wanted - hosts.len()));
        }
        hosts
    }

    /// Completes the hosts that can run a kernel's cells, if there is one, with hosts that lack its GPUs. A standby needs none.
    fn with_standbys(&self, mut hosts: Hosts, need: &Need, wanted: usize) -> Hosts {
        let away = self.board.hosts().filter(|(_, host)| host.stage == Stage::Away);
        let candidates = self.board.open.by_crowd().chain(away.map(|(host, _)| host));
        let suits = |host: &HostId| !self.board.fits(*host, need) && self.board.fits(*host, &need.of_standby());
        let lacking = wanted.min(MAX_REPLICAS).saturating_sub(hosts.len());
        let standbys: Hosts = candidates.filter(suits).take(lacking).collect();
        let is_up = |host: &&HostId| self.board.host(**host).is_some_and(|host| host.stage == Stage::Up);
        if !hosts.is_empty() && hosts.iter().chain(&standbys).filter(is_up).count() * 2 > wanted {
            hosts.extend(standbys);
        }
        hosts
    }

    /// For clusters in which hosts can be removed. The first replica goes to the fullest host with room for a cell, so that other hosts can
    /// empty. The second host has room too, in case the first is full by then. The other replicas go to hosts that have few replicas and
    /// run cells, because these hosts will stay.
    fn packed(&self, need: &Need, limit: Option<Ratio>, wanted: usize) -> Hosts {
        let mut hosts = Hosts::new();
        while hosts.len() < wanted {
            let room = if hosts.len() < 2 {
                self.with_room(need, &hosts, limit)
            } else {
                None
            };
            let Some(next) = room.or_else(|| self.steady(need, &hosts, limit)) else {
                break;
            };
            hosts.push(next);
        }
        hosts
    }

    /// For clusters in which all hosts stay: the most idle GPUs first, then the lowest subscription, then the fewest executors, then the
    /// fewest replicas.
    fn spread(&self, need: &Need, limit: Option<Ratio>, wanted: usize) -> Hosts {
        let none = Hosts::new();
        let mut open: Vec<HostId> = self
            .board
            .open
            .by_crowd()
            .filter(|host| self.takes(*host, need, &none, limit))
            .collect();
        let of = |host: &HostId| {
            self.board
                .host(*host)
                .map_or((0, 0, 0), |host| (host.idle(), host.seats, host.kernels.len()))
        };
        open.sort_by_cached_key(|host| {
            let (idle, seats, crowd) = of(host);
            (
                Reverse(idle),
                self.board.subscription(*host, 0, self.bounds.replicas),
                seats,
                crowd,
                *host,
            )
        });
        open.truncate(wanted);
        // The first host gets the executor, so the order among the chosen hosts spreads executors.
        open.sort_by_cached_key(|host| {
            let (idle, seats, crowd) = of(host);
            (Reverse(idle), seats, crowd, *host)
        });
        open.into_iter().collect()
    }

    fn with_room(&self, need: &Need, taken: &Hosts, limit: Option<Ratio>) -> Option<HostId> {
        if need.gpus == 0 {
            return None;
        }
        let enough = (need.gpus..=self.board.open.most_room()).flat_map(|idle| self.board.open.with_room(idle));
        let has_seat = |host: &HostId| {
            self.board
                .host(*host)
                .is_some_and(|it| it.seats < SEATS * it.capacity.gpus)
        };
        let mut enough = enough.filter(|host| has_seat(host) && self.takes(*host, need, taken, limit));
        enough.next()
    }

    /// A host with few replicas, if possible one that runs cells.
    pub(super) fn steady(&self, need: &Need, taken: &Hosts, limit: Option<Ratio>) -> Option<HostId> {
        let open = || {
            self.board
                .open
                .by_crowd()
                .filter(|host| self.takes(*host, need, taken, limit))
        };
        let busy = |host: &HostId| self.board.host(*host).is_some_and(|host| !host.is_quiet());
        open().take(TRIES).find(busy).or_else(|| open().next())
    }

    fn takes(&self, host: HostId, need: &Need, taken: &Hosts, limit: Option<Ratio>) -> bool {
        let within = self.board.is_within(host, need.gpus, self.bounds.replicas, limit);
        !taken.contains(&host) && within && self.board.fits(host, need)
    }

    fn refusal(&self, need: &Need, replicas: usize) -> NotPlaced {
        let (mut fitting, mut reasons) = (0, BTreeMap::new());
        for (id, host) in self.board.hosts() {
            let reason = match host.stage {
                _ if host.capacity.gpus < need.gpus && host.stage != Stage::Away => Reason::Gpus,
                Stage::Draining => Reason::Draining,
                Stage::Coming { .. } | Stage::Away | Stage::Lost { .. } => Reason::Away,
                Stage::Up if self.takes(id, need, &Hosts::new(), Some(self.options.max_subscription)) => {
                    fitting += 1;
                    continue;
                }
                Stage::Up if self.board.fits(id, need) => Reason::Limit,
                Stage::Up if !host.capacity.has_gpus_for(need) => Reason::Vram,
                Stage::Up => Reason::Memory,
            };
            *reasons.entry(reason).or_default() += 1;
        }
        NotPlaced::new(*need, replicas, self.options.max_subscription, fitting, reasons)
    }
}

#[cfg(test)]
#[path = "placement_tests.rs"]
mod tests;
