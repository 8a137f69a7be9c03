//! Decides how many hosts there are.

use super::{Own, SECOND};
use crate::board::{Activity, Stage};
use crate::demand::{Demand, gpus_of};
use crate::event::{Action, Event, HostId, Micros, Origin};
use crate::poisson::PPM;

/// An order that no event confirms within this time is forgotten, and given again if it is still needed. An order is one write to the
/// control group.
const ORDER_KEPT: Micros = 10 * SECOND;

/// A running host is kept at an eighth of the probability of need at which one is added, because starting it again would cost too.
const RELUCTANCE: u64 = 8;

/// A spare host is ordered only if it is needed with this probability, in millionths. A second that a cell waits is thus worth a hundred
/// seconds of a host at most.
const LEAST_RISK: u64 = 10_000;

/// Spare hosts are for the cells of this time at most, and of one move. During a longer start about as many cells end as begin, and room for
/// all that begin would cost more than reserved GPUs do.
const BRIDGED: Micros = 8 * SECOND;

/// A host that goes and comes again causes about so many moves.
const MOVES_OF_A_HOST: u64 = 40;

/// A provider's queue can make a start take days, for which an empty host must not be paid.
const KEPT_AT_MOST: Micros = 900 * SECOND;

/// A cluster of up to so many hosts keeps no fixed share of them whole.
const SMALL: u32 = 30;

/// Hosts that are kept whole, of each thousand beyond [`SMALL`]: hosts are added below the first number, and dismissed above the second. In between nothing
/// happens, so that hosts do not come and go with every cell.
const SPARE: (u32, u32) = (70, 110);

/// New kernels are expected at the rate of about the last hour (in seconds).
const OPENINGS_FOR: u64 = 3_600;

impl Own {
    pub(super) fn note_fleet(&mut self, now: Micros, event: &Event) {
        match event {
            Event::HostComing { host } if self.board.host(*host).is_none() => {
                self.ordered.pop_front();
            }
            Event::HostUp { host, origin, .. } => {
                if *origin == Origin::Ordered && self.board.host(*host).is_none() {
                    // The host came before an event could tell that it was on its way.
                    self.ordered.pop_front();
                }
                if let Some(Stage::Coming { since }) = self.board.host(*host).map(|host| host.stage) {
                    // The new time and the old estimate count half each, because the times of clouds vary.
                    self.host_start = (self.host_start + now.saturating_sub(since)).div_ceil(2);
                }
                self.leaving.remove(host);
                self.dismissed.remove(host);
            }
            Event::HostDraining { host } | Event::HostLost { host } => {
                self.leaving.insert(*host);
            }
            Event::HostGone { host } => {
                self.leaving.remove(host);
                self.dismissed.remove(host);
            }
            _ => {}
        }
    }

    /// Counts a new kernel whose cells want so many GPUs.
    pub(super) fn opened(&mut self, gpus: u32) {
        for (sum, weight) in self.openings.iter_mut().zip(Demand::said(gpus).weights) {
            if weight > 0 {
                *sum += PPM;
            }
        }
    }

    /// Forgets orders that no event has confirmed.
    pub(super) fn expire(&mut self, now: Micros, seconds: u64) {
        for sum in &mut self.openings {
            *sum -= *sum * seconds.min(OPENINGS_FOR) / OPENINGS_FOR;
        }
        let board = &self.board;
        let refused = |host: &HostId| board.host(*host).is_some_and(|host| host.stage == Stage::Up);
        self.dismissed
            .retain(|host, since| now < *since + ORDER_KEPT || !refused(host));
        while self.ordered.front().is_some_and(|ordered| now >= ordered + ORDER_KEPT) {
            self.ordered.pop_front();
        }
    }

    /// Orders hosts for a kernel that found no place.
    pub(super) fn missing(&mut self, now: Micros, hosts: usize, gpus: u32, actions: &mut Vec<Action>) {
        // A kernel that wants more GPUs than a new host has would not fit there either.
        if gpus <= self.bounds.gpus {
            let coming = self.coming();
            self.add(
                now,
                u32::try_from(hosts).unwrap_or(u32::MAX).saturating_sub(coming),
                actions,
            );
        }
    }

    /// Adds hosts for cells that wait, and for cells that are likely to come before another host could be there. On a tick it also
    /// dismisses a host that is not worth keeping.
    pub(super) fn balance(&mut self, now: Micros, looks_around: bool, actions: &mut Vec<Action>) {
        self.remove(now, actions);
        let mut rooms = Rooms::of(self);
        let queued = self.queued(&mut rooms);
        // Hosts that are away are expected back, and count.
        let leaving = u32::try_from(self.leaving.len()).unwrap_or(u32::MAX);
        let there = self.total().saturating_sub(leaving);
        let risk = self.caution.risk().max(LEAST_RISK);
        let lacking = (queued + self.likely(&rooms, risk).0).max(self.bounds.floor().saturating_sub(there));
        if lacking > 0 {
            self.add(now, lacking, actions);
        } else if looks_around && rooms.whole() > self.kept(SPARE.1) && self.likely(&rooms, risk / RELUCTANCE).1 > 0 {
            self.dismiss(now, actions);
        }
    }

    /// Hosts that are missing for waiting cells that no host can take.
    fn queued(&self, rooms: &mut Rooms) -> u32 {
        let waits = self
            .waiting
            .iter()
            .filter_map(|(_, number)| match self.board.kernel(*number)?.activity {
                Activity::Waits { gpus, .. } if !self.board.is_served(*number) => Some(gpus),
                _ => None,
            });
        waits.map(|gpus| rooms.take(gpus.min(self.bounds.gpus))).sum()
    }

    /// How many hosts are missing for the cells that may come before other room is found, as far as their probability is above the accepted
    /// risk; and how many whole hosts are not needed for these cells. Each size is looked at alone, because two sizes rarely come at once.
    ///
    /// Large clusters keep a share of their hosts whole besides. Every kernel that may need an empty host has a replica there, and has to
    /// move it when another kernel's cell takes the host. With more empty hosts, each of them is taken less often.
    fn likely(&mut self, rooms: &Rooms, risk: u64) -> (u32, u32) {
        let mut lacking = self.kept(SPARE.0).saturating_sub(rooms.whole());
        let mut spare = rooms.whole().saturating_sub(self.kept(SPARE.1));
        let rates = self.rest.rates();
        for (size, (rate, openings)) in rates.into_iter().zip(self.openings).enumerate() {
            let rate = rate + openings / OPENINGS_FOR;
            let mean = rate
                .saturating_mul((self.host_start.min(BRIDGED) + self.move_takes.min(4 * BRIDGED) + SECOND) / 1_000)
                / 1_000;
            let cells = self.worth.worth_having(mean, risk);
            let (lacks, left) = rooms.hold(cells, gpus_of(size).min(self.bounds.gpus));
            lacking = lacking.max(lacks);
            spare = spare.min(left);
        }
        (lacking, spare)
    }

    fn kept(&self, per_thousand: u32) -> u32 {
        self.board.open.count().saturating_sub(SMALL) * per_thousand / 1_000
    }

    /// All hosts, ordered ones included. This number counts against the maximum.
    fn total(&self) -> u32 {
        self.board.count + u32::try_from(self.ordered.len()).unwrap_or(u32::MAX)
    }

    /// Hosts on their way.
    fn coming(&self) -> u32 {
        u32::try_from(self.board.coming.len() + self.ordered.len()).unwrap_or(u32::MAX)
    }

    fn add(&mut self, now: Micros, mut hosts: u32, actions: &mut Vec<Action>) {
        while hosts > 0
            && let Some((host, _)) = self.dismissed.pop_last()
        {
            self.leaving.remove(&host);
            actions.push(Action::KeepHost { host });
            hosts -= 1;
        }
        let count = hosts.min(self.bounds.max.saturating_sub(self.total()));
        if count > 0 {
            self.ordered.extend((0..count).map(|_| now));
            actions.push(Action::AddHosts { count });
        }
    }

    /// Has a host emptied that is not needed.
    fn dismiss(&mut self, now: Micros, actions: &mut Vec<Action>) {
        // Hosts on their way count as room, but are no substitute for a host that is up. One that is stuck in a queue holds up nothing.
        let is_due = |id: &HostId| {
            let stage = self.board.host(*id).map(|host| host.stage);
            matches!(stage, Some(Stage::Coming { since }) if now < since + KEPT_AT_MOST)
        };
        if self.board.open.count() <= self.bounds.floor() || self.board.coming.iter().any(is_due) {
            return;
        }
        let patience = match self.options.cool_down {
            // An empty host is kept until it has cost about as much as its return would.
            0 => (self.host_start * 3 / 2 + self.move_takes * MOVES_OF_A_HOST).min(KEPT_AT_MOST),
            chosen => chosen,
        };
        let limit = self.options.max_subscription;
        let unneeded = |id: &HostId| {
            let others = self.board.can_do_without(*id, self.bounds.replicas, limit);
            let host = self.board.host(*id).filter(|_| !self.dismissed.contains_key(id));
            host.is_some_and(|host| {
                others && host.origin == Origin::Ordered && host.is_quiet() && now >= host.quiet_since + patience
            })
        };
        // The first host found has the fewest replicas, so that few have to move.
        if let Some(host) = self.board.open.with_room(self.bounds.gpus).find(unneeded) {
            self.dismissed.insert(host, now);
            actions.push(Action::DrainHost { host });
        }
    }

    /// Removes hosts that are empty or never came.
    fn remove(&mut self, now: Micros, actions: &mut Vec<Action>) {
        let ends = |id: &&HostId| {
            self.board.host(**id).is_some_and(|host| match host.stage {
                Stage::Coming { since } => now >= since + self.bounds.start_within,
                _ => host.is_done(now),
            })
        };
        let gone = self.board.coming.iter().chain(&self.leaving).filter(ends);
        actions.extend(gone.map(|host| Action::RemoveHost { host: *host }));
    }
}

/// How many hosts have how many free GPUs: the places for cells that may come.
struct Rooms {
    hosts: Vec<u32>,
    /// GPUs of a host that would be added.
    whole: usize,
}

impl Rooms {
    fn of(policy: &Own) -> Self {
        let mut hosts: Vec<u32> = policy.board.open.rooms().collect();
        let whole = policy.bounds.gpus as usize;
        hosts.resize(hosts.len().max(whole + 1), 0);
        hosts[whole] += policy.coming();
        Self { hosts, whole }
    }

    /// Takes so many GPUs (those of a new host at most) from the fullest host that has them. Returns how many new hosts that takes: 0 or 1.
    fn take(&mut self, gpus: u32) -> u32 {
        let gpus = gpus as usize;
        let enough = (gpus..self.hosts.len()).find(|idle| self.hosts[*idle] > 0);
        if let Some(idle) = enough {
            self.hosts[idle] -= 1;
        }
        self.hosts[enough.unwrap_or(self.whole) - gpus] += 1;
        u32::from(enough.is_none())
    }

    /// Packs so many cells of so many GPUs each into the fullest hosts with room. Returns how many hosts are missing for them, and how many
    /// hosts stay whole.
    fn hold(&self, cells: u32, gpus: u32) -> (u32, u32) {
        // Where no hosts are added, the number of GPUs of a new host is not known.
        if cells == 0 || gpus == 0 {
            return (0, self.whole());
        }
        let per_host = |idle: usize| u32::try_from(idle).unwrap_or(u32::MAX) / gpus;
        let (whole, each) = (self.whole(), per_host(self.whole));
        let mut left = cells;
        for (idle, hosts) in self.hosts.iter().enumerate().take(self.whole).skip(gpus as usize) {
            left = left.saturating_sub(hosts * per_host(idle));
            if left == 0 {
                return (0, whole);
            }
        }
        let larger = self.hosts.iter().enumerate().skip(self.whole + 1);
        let larger: u32 = larger.map(|(idle, hosts)| hosts * per_host(idle)).sum();
        let lacking = left.saturating_sub(whole * each + larger).div_ceil(each);
        (lacking, whole.saturating_sub(left.div_ceil(each)))
    }

    /// Hosts without any cell.
    fn whole(&self) -> u32 {
        self.hosts[self.whole]
    }
}
