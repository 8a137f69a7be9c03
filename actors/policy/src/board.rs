//! The state that every policy keeps: hosts, kernels, and an index of the hosts by their free GPUs.

mod absent;
mod claims;
mod open;

use std::collections::{BTreeMap, BTreeSet};

use crate::event::{Capacity, Event, HostId, Hosts, KernelNo, Micros, Need, Origin};
use crate::ratio::Ratio;

use self::open::{Listing, Open, Sum};

/// How long a kernel stays in place after a move failed. The reason may be gone by then.
const STUCK: Micros = 2_000_000;

/// A host that has been down for this long is not expected to come back.
const LOST_FOR_GOOD: Micros = 30_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Coming { since: Micros },
    Up,
    Away,
    Lost { since: Micros },
    Draining,
}

#[derive(Clone, Debug)]
pub(crate) struct Host {
    pub(crate) stage: Stage,
    pub(crate) origin: Origin,
    pub(crate) capacity: Capacity,
    /// GPUs that cells hold.
    pub(crate) held: u32,
    /// GPUs promised to waiting cells whose replicas are on their way here, or about to start them.
    pub(crate) promised: u32,
    /// Kernels with a replica here or on its way here.
    pub(crate) kernels: Vec<KernelNo>,
    /// The kernels among them that are likely to run a cell soon.
    pub(crate) likely: Vec<KernelNo>,
    /// GPUs that the cells of all these kernels would want together.
    pub(crate) wanted: u64,
    /// Bytes of main memory that these replicas are expected to need.
    pub(crate) claimed: u64,
    /// Kernels whose next cell will run here if there is room.
    pub(crate) seats: u32,
    /// Kernels with a cell in this host's line. These cells take GPUs here as soon as there are enough.
    line: u32,
    /// When the last cell here gave its GPUs back.
    pub(crate) quiet_since: Micros,
}

impl Host {
    /// GPUs that no cell holds and that are promised to none, whether or not the host takes replicas.
    pub(crate) fn idle(&self) -> u32 {
        self.capacity.gpus.saturating_sub(self.held + self.promised)
    }

    /// Whether an ordered host can be removed: it has to go, and nothing is left on it. A lost host is kept for a while, because it may
    /// come back.
    pub(crate) fn is_done(&self, now: Micros) -> bool {
        let goes = match self.stage {
            Stage::Draining => true,
            Stage::Lost { since } => now >= since + LOST_FOR_GOOD,
            Stage::Coming { .. } | Stage::Up | Stage::Away => false,
        };
        goes && self.origin == Origin::Ordered && self.kernels.is_empty() && self.is_quiet()
    }

    pub(crate) fn is_quiet(&self) -> bool {
        self.held == 0 && self.promised == 0
    }
}

/// What a kernel does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    Rests { since: Micros },
    Runs { host: HostId, gpus: u32 },
    Waits { since: Micros, gpus: u32 },
}

impl Activity {
    fn waits(self) -> bool {
        matches!(self, Self::Waits { .. })
    }
}

/// A replica that is moving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Transit {
    /// The source and the target, if this policy ordered the move.
    pub(crate) order: Option<(HostId, HostId)>,
    /// GPUs at the target that are promised to the kernel's cell.
    pub(crate) promised: u32,
    pub(crate) since: Micros,
}

#[derive(Clone, Debug)]
pub(crate) struct Kernel {
    pub(crate) need: Need,
    pub(crate) hosts: Hosts,
    pub(crate) activity: Activity,
    pub(crate) transit: Option<Transit>,
    /// The host on which the next cell runs if there is room.
    pub(crate) executor: Option<HostId>,
    /// Whether the kernel is likely to run a cell soon.
    pub(crate) likely: bool,
    /// No replica of the kernel moves until then, because the last move failed.
    pub(crate) stuck_until: Micros,
}

/// All hosts and kernels, by number.
#[derive(Clone, Debug, Default)]
pub(crate) struct Board {
    hosts: Vec<Option<Host>>,
    kernels: Vec<Option<Kernel>>,
    /// Hosts that take replicas.
    pub(crate) open: Open,
    /// Moves under way that this policy ordered.
    pub(crate) transits: u32,
    /// All hosts, ordered ones on their way included.
    pub(crate) count: u32,
    pub(crate) coming: BTreeSet<HostId>,
    /// The host and the GPUs that each of these waiting cells is about to take.
    claims: BTreeMap<KernelNo, (HostId, u32)>,
}

impl Board {
    fn apply(&mut self, now: Micros, event: &Event) -> bool {
        match event {
            Event::HostComing { host } => {
                if self.host(*host).is_none() {
                    self.put_host(*host, Stage::Coming { since: now }, Origin::Ordered, now);
                }
            }
            Event::HostUp { host, capacity, origin } => {
                if self.host(*host).is_none() {
                    self.put_host(*host, Stage::Up, *origin, now);
                }
                self.change(*host, |host| {
                    if host.stage != Stage::Up {
                        host.quiet_since = now;
                    }
                    (host.stage, host.origin, host.capacity) = (Stage::Up, *origin, capacity.clone());
                });
                return true;
            }
            Event::HostDraining { host } => self.change(*host, |host| host.stage = Stage::Draining),
            Event::HostAway { host } => {
                if self.host(*host).is_none() {
                    self.put_host(*host, Stage::Away, Origin::Configured, now);
                }
                self.change(*host, |host| host.stage = Stage::Away);
            }
            Event::HostLost { host } => self.change(*host, |host| host.stage = Stage::Lost { since: now }),
            Event::MoveFailed { kernel } => {
                self.arrive(*kernel);
                if let Some(kernel) = self.kernel_mut(*kernel) {
                    kernel.stuck_until = now + STUCK;
                }
            }
            Event::HostGone { host } => {
                if let Some(listing) = self.listing(*host) {
                    self.open.remove(*host, listing);
                }
                self.coming.remove(host);
                if self.hosts.get_mut(host.0 as usize).and_then(Option::take).is_some() {
                    self.count -= 1;
                }
            }
            Event::KernelAt {
                kernel,
                need,
                hosts,
                moving,
            } => return self.kernel_at(now, *kernel, *need, hosts, *moving),
            Event::KernelClosed { kernel } => return self.close(*kernel),
            Event::CellStarted { kernel, host, gpus } => return self.start(now, *kernel, *host, *gpus),
            Event::CellEnded { kernel } => return self.end(now, *kernel),
            Event::CellWaits { kernel: number, gpus } => {
                // The event that ends the cell before may still be on its way.
                self.end(now, *number);
                let Some(kernel) = self.kernel(*number) else {
                    return false;
                };
                let since = match kernel.activity {
                    Activity::Waits { since, .. } => since,
                    Activity::Rests { .. } | Activity::Runs { .. } => now,
                };
                let activity = Activity::Waits { since, gpus: *gpus };
                self.turn_to(*number, activity);
            }
            Event::CellGaveUp { kernel } => {
                if self.kernel(*kernel).is_some_and(|kernel| kernel.activity.waits()) {
                    self.turn_to(*kernel, Activity::Rests { since: now });
                }
            }
            Event::KernelWanted { .. } | Event::Recall { .. } | Event::Tick => {}
        }
        false
    }

    pub(crate) fn host(&self, host: HostId) -> Option<&Host> {
        self.hosts.get(host.0 as usize)?.as_ref()
    }

    pub(crate) fn kernel(&self, kernel: KernelNo) -> Option<&Kernel> {
        self.kernels.get(kernel.0 as usize)?.as_ref()
    }

    pub(crate) fn kernel_mut(&mut self, kernel: KernelNo) -> Option<&mut Kernel> {
        self.kernels.get_mut(kernel.0 as usize)?.as_mut()
    }

    /// All hosts, by number.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = (HostId, &Host)> {
        let numbered = (0..).map(HostId).zip(&self.hosts);
        numbered.filter_map(|(id, host)| Some((id, host.as_ref()?)))
    }

    /// One more than the highest kernel number in use.
    pub(crate) fn kernel_numbers(&self) -> u32 {
        u32::try_from(self.kernels.len()).unwrap_or(u32::MAX)
    }

    /// Whether a host is large enough for such a replica and has the memory for it, whatever its GPUs do now.
    pub(crate) fn fits(&self, host: HostId, need: &Need) -> bool {
        self.host(host).is_some_and(|host| {
            let memory = host.capacity.memory;
            host.capacity.has_gpus_for(need) && (memory == 0 || host.claimed.saturating_add(need.memory) <= memory)
        })
    }

    /// Whether enough of a host's idle GPUs have the memory that a cell needs. The host lends the smallest that suffice, so cells that need
    /// less take large GPUs only when the small ones are lent.
    fn has_large_enough(&self, host: &Host, id: HostId, need: &Need) -> bool {
        let large = host.capacity.gpus_of(need.vram);
        let small = host.capacity.gpus.saturating_sub(large);
        if small == 0 {
            return true;
        }
        let (mut by_large, mut by_small) = (0_u32, 0_u32);
        for kernel in host.kernels.iter().filter_map(|kernel| self.kernel(*kernel)) {
            match kernel.activity {
                Activity::Runs { host, gpus } if host == id && kernel.need.vram >= need.vram => by_large += gpus,
                Activity::Runs { host, gpus } if host == id => by_small += gpus,
                Activity::Runs { .. } | Activity::Rests { .. } | Activity::Waits { .. } => {}
            }
        }
        large.saturating_sub(by_large + by_small.saturating_sub(small)) >= need.gpus
    }

    /// The host's subscription if the kernels there wanted `more` GPUs.
    pub(crate) fn subscription(&self, host: HostId, more: u32, replicas: u32) -> Ratio {
        self.host(host).map_or(Ratio::ONE, |host| {
            let wanted = host.wanted + u64::from(more);
            Ratio::subscription(wanted, u64::from(host.capacity.gpus), replicas as usize)
        })
    }

    /// Whether a host stays within a limit of subscription when a kernel is added that wants so many GPUs. A kernel without GPUs does not
    /// count. Where kernels have one replica, it may use up the limit, because no other host can run the cell instead.
    pub(crate) fn is_within(&self, host: HostId, gpus: u32, replicas: u32, limit: Option<Ratio>) -> bool {
        let then = self.subscription(host, gpus, replicas);
        gpus == 0 || limit.is_none_or(|limit| if replicas > 1 { then < limit } else { then <= limit })
    }

    /// Whether the other hosts could also hold the replicas of this one within a limit of subscription.
    pub(crate) fn can_do_without(&self, host: HostId, replicas: u32, limit: Ratio) -> bool {
        let Some(listing) = self.listing(host) else { return true };
        let all = self.open.sum();
        let (gpus, memory) = (
            all.gpus - listing.sum.gpus,
            all.memory.saturating_sub(listing.sum.memory),
        );
        let then = Ratio::subscription(all.wanted, gpus, replicas as usize);
        then < limit && (memory == 0 || all.claimed <= memory)
    }

    /// The host with the fewest idle GPUs that are still enough for a cell now. It has no replica of the kernel and no line, because a cell
    /// that comes now would be the last in a line. Of several such hosts, the one with the fewest replicas: their kernels may count on the
    /// same GPUs, and have to move when a cell takes them.
    pub(crate) fn tightest(&self, number: KernelNo, gpus: u32) -> Option<HostId> {
        let kernel = self.kernel(number)?;
        let need = Need { gpus, ..kernel.need };
        let free = |id: &HostId| {
            let host = self.host(*id);
            host.is_some_and(|host| host.line == 0 && self.has_large_enough(host, *id, &need))
        };
        let mut enough = self.open.with_room_for(gpus);
        enough.find(|host| !kernel.hosts.contains(host) && self.fits(*host, &need) && free(host))
    }

    /// Notes an ordered move. Source and target both count the replica until an event says that it has arrived.
    pub(crate) fn set_out(&mut self, now: Micros, kernel: KernelNo, from: HostId, to: HostId, promised: u32) {
        let Some(record) = self.kernel_mut(kernel) else { return };
        record.transit = Some(Transit {
            order: Some((from, to)),
            promised,
            since: now,
        });
        self.transits += 1;
        self.change(to, |host| host.promised += promised);
        self.enter(to, kernel);
    }

    /// Notes that a move has ended, or that nothing was heard of it for too long.
    pub(crate) fn arrive(&mut self, kernel: KernelNo) -> bool {
        let Some(record) = self.kernel_mut(kernel) else {
            return false;
        };
        let Some(Transit {
            order: Some((_, to)),
            promised,
            ..
        }) = record.transit.take()
        else {
            return false;
        };
        let stays = record.hosts.contains(&to);
        self.transits -= 1;
        if !stays {
            self.leave(to, kernel);
        }
        self.change(to, |host| host.promised -= promised);
        promised > 0
    }

    fn kernel_at(&mut self, now: Micros, kernel: KernelNo, need: Need, hosts: &Hosts, moving: bool) -> bool {
        let place = kernel.0 as usize;
        if self.kernels.len() <= place {
            self.kernels.resize_with(place + 1, || None);
        }
        let before = self.kernels[place].get_or_insert_with(|| Kernel {
            need,
            hosts: Hosts::new(),
            activity: Activity::Rests { since: now },
            transit: None,
            executor: None,
            likely: false,
            stuck_until: 0,
        });
        let was = std::mem::replace(&mut before.hosts, hosts.clone());
        let (changed, on_its_way) = (before.need != need, before.transit);
        let target = on_its_way.and_then(|transit| transit.order).map(|(_, to)| to);
        if changed {
            // The sums of the hosts contain the kernel's need, so the kernel leaves them with its old need and enters them again with the
            // new one.
            was.iter().chain(&target).for_each(|host| self.leave(*host, kernel));
            if let Some(record) = self.kernel_mut(kernel) {
                record.need = need;
            }
            hosts.iter().chain(&target).for_each(|host| self.enter(*host, kernel));
        } else {
            was.iter()
                .filter(|host| !hosts.contains(host) && target != Some(**host))
                .for_each(|host| self.leave(*host, kernel));
            hosts
                .iter()
                .filter(|host| !was.contains(host) && target != Some(**host))
                .for_each(|host| self.enter(*host, kernel));
        }
        // The kernel has no executor before its first cell, and none when the replica that ran the last cell has moved.
        if self
            .kernel(kernel)
            .is_some_and(|record| record.executor.is_none_or(|seat| !record.hosts.contains(&seat)))
        {
            self.seat(
                kernel,
                target
                    .filter(|to| hosts.contains(to))
                    .or_else(|| hosts.first().copied()),
            );
        }
        match (moving, on_its_way) {
            (true, None) => {
                // This policy did not order the move.
                if let Some(record) = self.kernel_mut(kernel) {
                    record.transit = Some(Transit {
                        order: None,
                        promised: 0,
                        since: now,
                    });
                }
                false
            }
            (false, Some(Transit { order: None, .. })) => {
                if let Some(record) = self.kernel_mut(kernel) {
                    record.transit = None;
                }
                false
            }
            (false, Some(_)) => self.arrive(kernel),
            (true, Some(_)) | (false, None) => false,
        }
    }

    fn close(&mut self, kernel: KernelNo) -> bool {
        let Some(record) = self.kernel(kernel) else {
            return false;
        };
        let (activity, hosts) = (record.activity, record.hosts.clone());
        if let Activity::Runs { host, gpus } = activity {
            self.change(host, |host| host.held = host.held.saturating_sub(gpus));
        }
        self.arrive(kernel);
        self.seat(kernel, None);
        hosts.iter().for_each(|host| self.leave(*host, kernel));
        self.kernels[kernel.0 as usize] = None;
        true
    }

    fn start(&mut self, now: Micros, kernel: KernelNo, host: HostId, gpus: u32) -> bool {
        // An earlier cell may still run here, if its end was not heard of.
        let more = self.end(now, kernel);
        if self.kernel(kernel).is_none() {
            return more;
        }
        self.turn_to(kernel, Activity::Runs { host, gpus });
        self.seat(kernel, Some(host));
        self.change(host, |host| host.held += gpus);
        more
    }

    fn end(&mut self, now: Micros, kernel: KernelNo) -> bool {
        let Some(Activity::Runs { host, gpus }) = self.kernel(kernel).map(|record| record.activity) else {
            return false;
        };
        self.turn_to(kernel, Activity::Rests { since: now });
        self.change(host, |host| {
            host.held = host.held.saturating_sub(gpus);
            if host.held == 0 {
                host.quiet_since = now;
            }
        });
        true
    }

    fn put_host(&mut self, host: HostId, stage: Stage, origin: Origin, now: Micros) {
        let place = host.0 as usize;
        if self.hosts.len() <= place {
            self.hosts.resize_with(place + 1, || None);
        }
        self.count += 1;
        if matches!(stage, Stage::Coming { .. }) {
            self.coming.insert(host);
        }
        self.hosts[place] = Some(Host {
            stage,
            origin,
            capacity: Capacity::default(),
            held: 0,
            promised: 0,
            kernels: Vec::new(),
            likely: Vec::new(),
            wanted: 0,
            claimed: 0,
            seats: 0,
            line: 0,
            quiet_since: now,
        });
        if let Some(listing) = self.listing(host) {
            self.open.insert(host, listing);
        }
    }

    /// The replica on this host runs the kernel's next cell.
    pub(crate) fn seat(&mut self, kernel: KernelNo, host: Option<HostId>) {
        let Some(record) = self.kernel_mut(kernel) else { return };
        let before = std::mem::replace(&mut record.executor, host);
        if before == host {
            return;
        }
        if let Some(before) = before {
            self.change(before, |host| host.seats = host.seats.saturating_sub(1));
        }
        if let Some(host) = host {
            self.change(host, |host| host.seats += 1);
        }
    }

    /// Notes whether a kernel is likely to run a cell soon.
    pub(crate) fn set_likely(&mut self, kernel: KernelNo, likely: bool) {
        let Some(record) = self.kernel_mut(kernel).filter(|record| record.likely != likely) else {
            return;
        };
        record.likely = likely;
        self.on_each(kernel, |host| {
            host.likely.retain(|here| *here != kernel);
            if likely {
                host.likely.push(kernel);
            }
        });
    }

    /// Changes what a kernel does, and the lines of its hosts.
    fn turn_to(&mut self, kernel: KernelNo, activity: Activity) {
        let Some(record) = self.kernel_mut(kernel) else { return };
        let before = std::mem::replace(&mut record.activity, activity);
        match (before.waits(), activity.waits()) {
            (false, true) => self.on_each(kernel, |host| host.line += 1),
            (true, false) => self.on_each(kernel, |host| host.line -= 1),
            (true, true) | (false, false) => {}
        }
    }

    /// Changes each host of a kernel, and the target of its move. Only for fields that the index does not use.
    fn on_each(&mut self, kernel: KernelNo, mut change: impl FnMut(&mut Host)) {
        let Some(Some(record)) = self.kernels.get(kernel.0 as usize) else {
            return;
        };
        let target = record.transit.and_then(|transit| transit.order).map(|(_, to)| to);
        let target = target.filter(|to| !record.hosts.contains(to));
        for host in record.hosts.iter().chain(&target) {
            if let Some(Some(host)) = self.hosts.get_mut(host.0 as usize) {
                change(host);
            }
        }
    }

    /// Adds a kernel to a host that has its replica, or will have it. Does nothing if it is there already.
    fn enter(&mut self, host: HostId, kernel: KernelNo) {
        let Some(record) = self.kernel(kernel) else { return };
        let (need, likely, waits) = (record.need, record.likely, record.activity.waits());
        self.change(host, |host| {
            if !host.kernels.contains(&kernel) {
                host.kernels.push(kernel);
                if likely {
                    host.likely.push(kernel);
                }
                host.line += u32::from(waits);
                host.wanted += u64::from(need.gpus);
                host.claimed = host.claimed.saturating_add(need.memory);
            }
        });
    }

    fn leave(&mut self, host: HostId, kernel: KernelNo) {
        let Some(record) = self.kernel(kernel) else { return };
        let (need, waits) = (record.need, record.activity.waits());
        self.change(host, |host| {
            if let Some(place) = host.kernels.iter().position(|here| *here == kernel) {
                host.kernels.swap_remove(place);
                host.likely.retain(|here| *here != kernel);
                host.line -= u32::from(waits);
                host.wanted = host.wanted.saturating_sub(u64::from(need.gpus));
                host.claimed = host.claimed.saturating_sub(need.memory);
            }
        });
    }

    /// Changes a host and updates the index.
    fn change(&mut self, host: HostId, change: impl FnOnce(&mut Host)) {
        let before = self.listing(host);
        if let Some(Some(record)) = self.hosts.get_mut(host.0 as usize) {
            let was_coming = matches!(record.stage, Stage::Coming { .. });
            change(record);
            if was_coming && !matches!(record.stage, Stage::Coming { .. }) {
                self.coming.remove(&host);
            }
        }
        let after = self.listing(host);
        if before != after {
            if let Some(before) = before {
                self.open.remove(host, before);
            }
            if let Some(after) = after {
                self.open.insert(host, after);
            }
        }
    }

    /// A host's entry in the index. None for a host that takes no replicas.
    fn listing(&self, host: HostId) -> Option<Listing> {
        let record = self.host(host).filter(|host| host.stage == Stage::Up)?;
        Some(Listing {
            idle: record.idle(),
            crowd: u32::try_from(record.kernels.len()).unwrap_or(u32::MAX),
            sum: Sum {
                gpus: record.capacity.gpus.into(),
                wanted: record.wanted,
                memory: record.capacity.memory,
                claimed: record.claimed,
            },
        })
    }
}
