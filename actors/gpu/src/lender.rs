//! The ledger of an imaginary host, for the simulator. Holders are numbers, times are microseconds, and a set of devices is a bit mask.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::ledger::{Action, Bounds, Event, GpuLedger, Installed, Prices, Ticket};
use crate::{Device, LeaseId, LeaseRequest, Terms};

/// Imaginary holders never fail, so their leases outlast the longest cell instead of being renewed.
const TERM: Duration = Duration::from_secs(100 * 86_400);

/// A ledger whose devices are healthy, and come clear at the first look.
#[derive(Debug)]
pub struct Lender {
    ledger: GpuLedger,
    origin: Instant,
    tickets: u64,
    waiting: BTreeMap<Ticket, u32>,
    leases: BTreeMap<u32, (LeaseId, Vec<u32>)>,
    /// The holder whose copies are on each device.
    copies: BTreeMap<u32, u32>,
    answers: Vec<Answer>,
}

/// A request for devices. A holder has one request or one lease at a time.
#[derive(Clone, Copy, Debug)]
pub struct Wish {
    pub holder: u32,
    pub user: u32,
    pub count: u32,
    /// The devices on which CUDA runs in the holder's process.
    pub prefers: u64,
    pub prices: Prices,
    pub within_us: u64,
}

/// The end of a request.
#[derive(Clone, Copy, Debug)]
pub struct Answer {
    pub holder: u32,
    /// None for a refusal.
    pub devices: Option<u64>,
}

impl Lender {
    /// A host with so many devices, 64 at most.
    pub fn new(gpus: u32) -> Self {
        let installed = |index: u32| Installed {
            device: Device {
                index,
                uuid: index.to_string(),
                path: None,
            },
            memory: 0,
        };
        let bounds = Bounds {
            total: usize::MAX,
            per_user: usize::MAX,
        };
        Self {
            ledger: GpuLedger::new((0..gpus.min(u64::BITS)).map(installed).collect(), bounds),
            origin: Instant::now(),
            tickets: 0,
            waiting: BTreeMap::new(),
            leases: BTreeMap::new(),
            copies: BTreeMap::new(),
            answers: Vec::new(),
        }
    }

    pub fn ask(&mut self, now_us: u64, wish: Wish) {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        self.waiting.insert(ticket, wish.holder);
        let preferred = (0..u64::BITS).filter(|index| wish.prefers >> index & 1 == 1);
        let request = LeaseRequest {
            holder: wish.holder.to_string(),
            user: wish.user.to_string(),
            epoch: 0,
            count: wish.count,
            memory: 0,
            prefers: preferred.map(|index| index.to_string()).collect(),
            within: Duration::from_micros(wish.within_us),
            terms: Terms::Firm,
        };
        let (holder, prices, among) = (request.holder.clone(), wish.prices, None);
        if prices != Prices::default() {
            self.step(now_us, Event::Prices { holder, prices });
        }
        self.step(now_us, Event::Request { ticket, request, among });
    }

    pub fn knows(&self, holder: u32) -> bool {
        self.leases.contains_key(&holder) || self.waiting.values().any(|it| *it == holder)
    }

    /// Ends the holder's request or lease. Its copies stay.
    pub fn leave(&mut self, now_us: u64, holder: u32) {
        self.answers.retain(|answer| answer.holder != holder);
        let waiting = self.waiting.extract_if(.., |_, it| *it == holder).next();
        if let Some((ticket, _)) = waiting {
            self.step(now_us, Event::Withdraw { ticket });
        }
        if let Some((lease, mut stays)) = self.leases.remove(&holder) {
            stays.retain(|index| self.copies.get(index) == Some(&holder));
            let ticket = Ticket(0);
            self.step(now_us, Event::Release { ticket, lease, stays });
        }
    }

    /// Puts the holder's memory on the devices of its lease. Returns whether it was on all of them already.
    pub fn fill(&mut self, holder: u32) -> bool {
        let devices = self.leases.get(&holder).into_iter().flat_map(|(_, devices)| devices);
        let filled = devices.filter(|index| self.copies.insert(**index, holder) != Some(holder));
        filled.count() == 0
    }

    /// Takes the holder's copies away.
    pub fn vacate(&mut self, now_us: u64, holder: u32) {
        let copies = self.copies.extract_if(.., |_, it| *it == holder);
        let devices = copies.map(|(device, _)| device).collect();
        self.step(now_us, Event::Vacated { devices });
    }

    pub fn tick(&mut self, now_us: u64) {
        self.step(now_us, Event::Tick);
    }

    /// The time at which a waiting request needs a tick.
    pub fn next_tick_us(&self) -> Option<u64> {
        self.waiting.first_key_value()?;
        let after = self.ledger.next_tick()?.duration_since(self.origin);
        u64::try_from(after.as_nanos().div_ceil(1_000)).ok()
    }

    /// Takes the oldest answer.
    pub fn answer(&mut self) -> Option<Answer> {
        (!self.answers.is_empty()).then(|| self.answers.remove(0))
    }

    fn step(&mut self, now_us: u64, event: Event) {
        let mut cleared = Vec::new();
        for action in self.ledger.step(self.origin + Duration::from_micros(now_us), event) {
            if let Action::Clear { device, lease } = action {
                self.copies.remove(&device);
                cleared.push(Event::Cleared { device, lease });
            } else if let Action::Granted(ticket, lease) = &action
                && let Some(holder) = self.waiting.remove(ticket)
            {
                self.ledger.stood_still(TERM);
                let indices: Vec<u32> = lease.devices.iter().map(|device| device.index).collect();
                let devices = Some(indices.iter().map(|index| 1 << index).sum());
                self.leases.insert(holder, (lease.id, indices));
                self.answers.push(Answer { holder, devices });
            } else if let Action::Refused(ticket, _) = action
                && let Some(holder) = self.waiting.remove(&ticket)
            {
                self.answers.push(Answer { holder, devices: None });
            }
        }
        for event in cleared {
            self.step(now_us, event);
        }
    }
}
