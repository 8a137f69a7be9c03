//! The Python processes of a host, and the time until one can run a cell on given devices.
//!
//! The rules and their constants follow `core/flow/gpu_change.rs` and `replica/spare.rs` of the kernel.

use nbos_policy::HostId;

use super::{SECOND_US, State, World};

/// A standby holds a session up to this size in its process: `[kernel] defer_above`.
const SMALL: u64 = 64 << 20;

/// The memory of a process with torch and transformers, from `results/state.md`.
const IMPORTS: u64 = 634_000_000;

/// A kernel expects to load so many bytes a microsecond.
const EXPECTED_SPEED: u64 = 1_500;

/// A spare ends this long after its session's last cell on the host.
const SPARE_FOR_US: u64 = 3_600 * SECOND_US;

/// The process of a replica that is or was the executor. Other replicas have the session's imports, and no CUDA.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Process {
    session: u32,
    bytes: u64,
    /// The devices on which CUDA has started. The process can use no others.
    cuda: u64,
    /// The time at which the imports are done.
    imported_us: u64,
    /// The time from which the process holds the present session.
    loaded_us: Option<u64>,
    /// The session has changed its devices here before, or shares one with another session.
    may_change: bool,
    spare: Option<Spare>,
    spare_until_us: u64,
}

/// A second process, without CUDA.
#[derive(Clone, Copy, Debug)]
struct Spare {
    imported_us: u64,
    /// None where the host's budget has room only for the imports.
    loaded_us: Option<u64>,
}

impl Process {
    fn spare_bytes(&self, now_us: u64) -> u64 {
        let spare = self.spare.filter(|_| now_us < self.spare_until_us);
        spare.map_or(0, |spare| IMPORTS + spare.loaded_us.map_or(0, |_| self.bytes))
    }
}

/// A disk or a link, which does one job after the other.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pipe {
    free_us: u64,
}

impl Pipe {
    /// Returns the time at which the job is done.
    pub(super) fn take(&mut self, now_us: u64, takes_us: u64) -> u64 {
        self.free_us = self.free_us.max(now_us) + takes_us;
        self.free_us
    }
}

impl World<'_> {
    /// The devices to which a session's process on a host is tied.
    pub(super) fn tie(&self, id: u32, host: HostId) -> u64 {
        self.process(id, host).cuda
    }

    /// The time in which a kernel expects to load its session.
    pub(super) fn loading_price_us(&self, id: u32) -> u64 {
        let bytes = self.sessions[id as usize].tolls.bytes;
        if bytes > SMALL { bytes / EXPECTED_SPEED } else { 0 }
    }

    /// The time in which a kernel expects to have another process on a host.
    pub(super) fn replacing_price_us(&self, id: u32, host: HostId) -> u64 {
        let loads_us = self.loading_price_us(id);
        match self.process(id, host).spare.filter(|it| it.imported_us <= self.now) {
            Some(spare) => spare
                .loaded_us
                .map_or(loads_us, |at| at.saturating_sub(self.now).min(loads_us)),
            None => self.rates.imports_us + loads_us,
        }
    }

    /// Has the session loaded into a process that can use these devices. Returns the time at which that is done.
    pub(super) fn prepare(&mut self, id: u32, host: HostId, devices: u64) -> u64 {
        let (now, tolls) = (self.now, self.sessions[id as usize].tolls);
        let mut process = self.process(id, host);
        if devices != 0 && process.cuda != 0 && process.cuda != devices {
            self.traffic.new_processes += 1;
            self.lender(host, |lender| lender.vacate(now, id));
            let spare = process.spare.take();
            (process.cuda, process.may_change) = (0, true);
            process.imported_us = spare.map_or_else(|| now + self.start_us(), |spare| spare.imported_us);
            // A spare that is far behind loads the session like any other process.
            let at_most_us = now.max(process.imported_us) + tolls.load_us;
            process.loaded_us = spare.and_then(|spare| spare.loaded_us).filter(|at| *at <= at_most_us);
        }
        let loaded_us = process.loaded_us.unwrap_or_else(|| match tolls.bytes <= SMALL {
            true => process.imported_us,
            false => self.load(host, process.imported_us, tolls.load_us),
        });
        (process.loaded_us, process.bytes) = (Some(loaded_us), tolls.bytes);
        self.put(host, process);
        loaded_us
    }

    /// Brings the session onto the devices of its lease. Returns how long that takes.
    pub(super) fn occupy(&mut self, id: u32, host: HostId, devices: u64) -> u64 {
        if devices == 0 {
            return 0;
        }
        let mut process = self.process(id, host);
        let session = &self.sessions[id as usize];
        let (tolls, stays) = (session.tolls, session.ran == Some(host));
        let is_there = self.host_mut(host).is_some_and(|host| host.lender.fill(id));
        let mut takes_us = if is_there && stays { 0 } else { tolls.upload_us };
        if process.cuda == 0 && self.rates.cuda_start_us > 0 {
            takes_us += self.rates.cuda_start_us;
            process.cuda = devices;
            let has_others = devices.count_ones() < self.costs.gpus_per_host;
            let mut rivals = Vec::new();
            for other in self.host_mut(host).into_iter().flat_map(|host| &mut host.processes) {
                if other.cuda & devices != 0 {
                    process.may_change |= has_others;
                    rivals.push(other.session);
                }
            }
            self.put(host, process);
            for rival in rivals {
                let mut other = self.process(rival, host);
                if !other.may_change && other.cuda.count_ones() < self.costs.gpus_per_host {
                    other.may_change = true;
                    self.tend_spare(host, other);
                }
            }
        }
        takes_us
    }

    /// A cell on this host has changed its session, so the session's other processes are behind.
    pub(super) fn changed(&mut self, id: u32, host: HostId) {
        for at in self.sessions[id as usize].hosts.clone() {
            let mut process = self.process(id, at);
            if at == host {
                process.spare_until_us = self.now + SPARE_FOR_US;
            } else if process.loaded_us.take().is_none() && process.cuda == 0 {
                continue;
            }
            process.bytes = self.sessions[id as usize].tolls.bytes;
            self.tend_spare(at, process);
        }
        self.make_memory(host);
    }

    /// Stores a process with as much of a spare as the host's budget has room for.
    fn tend_spare(&mut self, host: HostId, mut process: Process) {
        let (now, tolls) = (self.now, self.sessions[process.session as usize].tolls);
        let all = self.host(host).into_iter().flat_map(|host| &host.processes);
        let taken = all
            .filter(|it| it.session != process.session)
            .map(|it| it.spare_bytes(now));
        let left = self.rates.spare_bytes().saturating_sub(taken.sum());
        let is_wanted = process.may_change && process.cuda != 0 && now < process.spare_until_us;
        let before = process.spare;
        process.spare = (is_wanted && left >= IMPORTS).then(|| {
            let imported_us = before.map_or_else(|| now + self.start_us(), |spare| spare.imported_us);
            let loaded_us = (left >= IMPORTS + process.bytes).then(|| match before.and_then(|spare| spare.loaded_us) {
                // A spare that has not begun its last change skips it.
                Some(loaded_us) if loaded_us > now + tolls.follow_us => loaded_us,
                Some(loaded_us) => self.load_aside(host, loaded_us, tolls.follow_us),
                None => self.load_aside(host, imported_us, tolls.load_us),
            });
            Spare { imported_us, loaded_us }
        });
        self.put(host, process);
    }

    pub(super) fn end_process(&mut self, id: u32, host: HostId) {
        let now = self.now;
        if let Some(record) = self.host_mut(host)
            && let Some(place) = record.processes.iter().position(|it| it.session == id)
        {
            record.processes.remove(place);
            self.lender(host, |lender| lender.vacate(now, id));
        }
    }

    /// A host that is short of memory unloads the resting sessions that were used least lately.
    fn make_memory(&mut self, host: HostId) {
        let (now, room) = (self.now, u64::from(self.costs.host_memory) << 30);
        let bytes = |it: &Process| it.bytes + it.spare_bytes(now);
        while room > 0
            && let Some(processes) = self.host(host).map(|host| &host.processes)
            && processes.iter().map(bytes).sum::<u64>() > room
            && let Some(oldest) = (processes.iter()).find(|it| self.sessions[it.session as usize].state == State::Rests)
        {
            self.end_process(oldest.session, host);
        }
    }

    fn start_us(&self) -> u64 {
        self.costs.warm_start_us + self.rates.imports_us
    }

    /// The end of a read that begins no earlier than `from_us`.
    fn load(&mut self, host: HostId, from_us: u64, takes_us: u64) -> u64 {
        let now = self.now;
        let read_us = self.host_mut(host).map_or(now, |host| host.disk.take(now, takes_us));
        read_us.max(from_us + takes_us)
    }

    /// The same for a spare, which leaves the disk to others first.
    fn load_aside(&mut self, host: HostId, from_us: u64, takes_us: u64) -> u64 {
        let now = self.now;
        let read_us = self
            .host_mut(host)
            .map_or(now, |host| host.spares.take(host.disk.free_us.max(now), takes_us));
        read_us.max(from_us + takes_us)
    }

    fn process(&self, session: u32, host: HostId) -> Process {
        let mut all = self.host(host).into_iter().flat_map(|host| &host.processes);
        let process = all.find(|it| it.session == session).copied().unwrap_or_default();
        let spare = process.spare.filter(|_| self.now < process.spare_until_us);
        Process {
            session,
            spare,
            ..process
        }
    }

    fn put(&mut self, host: HostId, process: Process) {
        if let Some(host) = self.host_mut(host) {
            host.processes.retain(|it| it.session != process.session);
            host.processes.push(process);
        }
    }
}
