//! Who holds which device: a pure state machine.
//!
//! **Invariants** (architecture, number 4): no device is in two leases, no lease holds a device that is not lent to
//! it, and leases never hold more devices than the host has. A device goes `free → leased → clearing → free`; it is
//! lent to another holder only after it was seen clear of its last holder, and never while it is failed. Requests wait
//! in one fair line, see [`line`], and may have leases [recalled](recall).
//!
//! A holder may leave copies of its memory on a device that it gives back. The device is `kept` then: it is as good as free, but only its
//! last holder gets it as it is. When another holder needs it, it is to be vacated first, and goes on to `clearing`. It is `kept`
//! again when nobody waits for it any more. Only an [occupant](Standing::Occupant) gets a device that does not come clear.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use crate::turns::{RunLimit, TurnOptions};
use crate::{DeviceState, Health, LeaseId, Place, Refusal, Vacated};

mod affinity;
mod event;
mod grant;
mod invariants;
mod line;
mod pick;
mod recall;
mod shares;
mod slot;
#[cfg(test)]
mod tests;

pub use affinity::Prices;
pub(crate) use event::{Action, Event, HeldView, Ticket, View, Why};
pub(crate) use line::Bounds;
pub use line::Standing;
use line::{Line, Waiting};
pub(crate) use recall::Recalls;
use shares::Shares;
pub(crate) use slot::Installed;
pub use slot::Loss;
use slot::{Slot, SlotState};

/// How long a lease lives without a renewal. A dead holder keeps devices this long at most, which fits the 10 s a
/// kernel has to be whole again after a loss (architecture, invariant 11).
pub(crate) const LEASE_TERM: Duration = Duration::from_secs(10);
/// How long a conditional lease lives: an election is over in a third of a second, and a winner confirms at once.
pub(crate) const CONDITIONAL_TERM: Duration = Duration::from_secs(2);
/// Pause between two looks at a device that is not clear yet. Drivers tear a CUDA context down in tens to hundreds
/// of milliseconds, so a shorter one would mostly look in vain.
pub(crate) const LOOK_AGAIN: Duration = Duration::from_millis(250);
/// A device that is not clear after this long is reported as quarantined: as long as a lease's own term.
pub(crate) const QUARANTINE_AFTER: Duration = LEASE_TERM;
/// A request that would wait for nothing waits this long for a holder to take its copies off a device.
const VACATE_WITHIN: Duration = Duration::from_millis(500);
/// Leases ended by a failed device whose holders have not heard of it yet. Each asks within a lease's term; a host has
/// at most 256 devices.
const MAX_BROKEN: usize = 256;
/// Longest wait a request can ask for; longer ones are cut to it. A day is longer than any front end stays.
const MAX_WAIT: Duration = Duration::from_secs(24 * 60 * 60);

/// Devices that must come clear, and who had them last.
pub(crate) type Wanted = BTreeMap<u32, Option<String>>;

/// The ledger of one host. Times given to it must not go backwards.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct GpuLedger {
    slots: BTreeMap<u32, Slot>,
    leases: BTreeMap<LeaseId, Held>,
    line: Line,
    rules: TurnOptions,
    shares: Shares,
    review_at: Option<Instant>,
    last_lease: LeaseId,
    /// Leases that a device's failure ended, oldest first: what their holders are told when they renew.
    broken: VecDeque<(LeaseId, Refusal)>,
    /// The prices for the next request of each holder.
    prices: BTreeMap<String, Prices>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Held {
    holder: String,
    user: String,
    /// The holder yields at its next save point when it is asked to.
    is_offered: bool,
    is_won: bool,
    limit: Option<RunLimit>,
    claim: Option<recall::Claim>,
    epoch: u64,
    devices: Vec<u32>,
    since: Instant,
    deadline: Instant,
}

impl GpuLedger {
    /// A ledger of free devices, for a node that has just started.
    pub(crate) fn new(devices: Vec<Installed>, bounds: Bounds) -> Self {
        let slots = devices.into_iter().map(|it| {
            (
                it.device.index,
                Slot {
                    installed: it,
                    health: Health::Healthy,
                    state: SlotState::Free,
                    vacated: Vacated::default(),
                    loss: Loss::Nothing,
                    unneeded_since: None,
                    is_mixed: false,
                },
            )
        });
        Self {
            slots: slots.collect(),
            leases: BTreeMap::new(),
            line: Line::new(bounds),
            rules: TurnOptions::default(),
            shares: Shares::new(TurnOptions::default().memory()),
            review_at: None,
            last_lease: LeaseId(0),
            broken: VecDeque::new(),
            prices: BTreeMap::new(),
        }
    }

    /// The ledger that follows one which crashed with its memory, as the `generation`-th (from 1).
    ///
    /// Every device may still be lent: nothing is granted until the longest possible old lease has run out and the
    /// device is seen clear. Ids start above all that earlier generations can have given out.
    pub(crate) fn after_crash(devices: Vec<Installed>, bounds: Bounds, generation: u32, now: Instant) -> Self {
        let mut ledger = Self::new(devices, bounds);
        ledger.last_lease = LeaseId(u64::from(generation) << 32);
        for slot in ledger.slots.values_mut() {
            let look_at = now + LEASE_TERM;
            slot.state = SlotState::Clearing {
                lease: ledger.last_lease,
                holder: None,
                since: look_at,
                look_at,
                reported: false,
                vacates: false,
            };
        }
        ledger
    }

    /// Takes one event and says what follows.
    pub(crate) fn step(&mut self, now: Instant, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        self.expire(now, &mut actions);
        match event {
            Event::Request { ticket, request, among } => {
                let until = now + request.within.clamp(self.least_wait(), MAX_WAIT);
                self.request(now, Waiting::new(ticket, request, among, now, until), &mut actions);
            }
            Event::Rules(rules) => (self.shares.memory, self.rules) = (rules.memory(), rules),
            Event::Weighs { user, weight } => self.shares.weigh(&user, weight, now),
            Event::Elsewhere(times) => self.shares.elsewhere = times,
            Event::Offers { lease, is_offered } => {
                self.leases.entry(lease).and_modify(|held| held.is_offered = is_offered);
            }
            Event::Returns { ticket } => self.line.set_standing(ticket, Standing::Returning),
            Event::Occupies { ticket } => self.line.set_standing(ticket, Standing::Occupant),
            Event::Risks { holder, loss } => self.note_loss(&holder, loss),
            Event::Prices { holder, prices } => drop(self.prices.insert(holder, prices)),
            Event::Withdraw { ticket } => drop(self.line.take_out(|it| it.ticket == ticket)),
            Event::Renew { ticket, lease } => actions.push(self.renew(now, ticket, lease)),
            Event::Release { ticket, lease, stays } => {
                let answer = match self.end(now, lease, &stays, &mut actions) {
                    Some(_) => Action::Released(ticket),
                    None => Action::Refused(ticket, self.why_over(lease)),
                };
                actions.push(answer);
            }
            Event::Undelivered { lease } => {
                // Already over is as good.
                let _ = self.end(now, lease, &[], &mut actions);
            }
            Event::Vacated { devices } => self.vacated(now, &devices, &mut actions),
            Event::Cleared { device, lease } => self.cleared(now, device, lease, &mut actions),
            Event::Health { device, health } => self.seen(now, device, health, &mut actions),
            Event::Tick => self.look_again(now, &mut actions),
        }
        self.end_affinities(now);
        self.grant_to_occupants(now, &mut actions);
        self.grant(now, &mut actions);
        if self.refuse_late(now, &mut actions) {
            // A large request may have left the head of the line.
            self.grant(now, &mut actions);
        }
        for slot in self.slots.values_mut() {
            slot.note_need(self.line.iter().any(|waiting| waiting.may_need(slot)), now);
        }
        self.review_at = self.next_review(now);
        debug_assert_eq!(self.violation(), None);
        actions
    }

    /// The node has stood still for this time. The holders of leases are in the same process and could not renew, so it does not count.
    pub(crate) fn stood_still(&mut self, time: Duration) {
        self.leases.values_mut().for_each(|held| held.deadline += time);
    }

    pub(crate) fn has_leases(&self) -> bool {
        !self.leases.is_empty()
    }

    /// When the next `Tick` is due.
    pub(crate) fn next_tick(&self) -> Option<Instant> {
        let leases = self.leases.values().map(|it| it.deadline);
        let waiting = self
            .line
            .iter()
            .flat_map(|it| it.affinity.into_iter().chain([it.until]));
        let looks = self
            .slots
            .values()
            .filter_map(|slot| match (&slot.health, &slot.state) {
                (Health::Healthy, SlotState::Clearing { look_at, .. }) => Some(*look_at),
                (Health::Healthy, SlotState::Free | SlotState::Leased(_) | SlotState::Kept { .. })
                | (Health::Failed { .. }, _) => None,
            });
        leases.chain(waiting).chain(looks).chain(self.review_at).min()
    }

    pub(crate) fn line(&self) -> crate::Line {
        crate::Line {
            requests: u32::try_from(self.line.len()).unwrap_or(u32::MAX),
            devices: self.line.iter().map(|it| it.request.count).fold(0, u32::saturating_add),
        }
    }

    pub(crate) fn view(&self) -> Vec<View> {
        let view = |(&index, slot): (&u32, &Slot)| View {
            index,
            state: slot.device_state(),
            health: slot.health.clone(),
            lease: match slot.state {
                SlotState::Leased(lease) => self.leases.get(&lease).map(|held| HeldView {
                    holder: held.holder.clone(),
                    epoch: held.epoch,
                    since: held.since,
                }),
                SlotState::Free | SlotState::Kept { .. } | SlotState::Clearing { .. } => None,
            },
            kept_by: match &slot.state {
                SlotState::Kept { holder, .. } => Some(holder.clone()),
                SlotState::Clearing { holder, .. } => holder.clone(),
                SlotState::Free | SlotState::Leased(_) => None,
            },
            vacated: slot.vacated,
        };
        self.slots.iter().map(view).collect()
    }

    /// Devices that must come clear, with the last holder, who is to take away what it has left there. None where the ledger does not know
    /// the holder.
    pub(crate) fn wanted(&self) -> Wanted {
        let clearing = |(&index, slot): (&u32, &Slot)| match &slot.state {
            SlotState::Clearing { .. } if slot.unneeded_since.is_some() => None,
            SlotState::Clearing { holder, .. } => Some((index, holder.clone().filter(|_| !slot.is_mixed))),
            SlotState::Free | SlotState::Leased(_) | SlotState::Kept { .. } => None,
        };
        self.slots.iter().filter_map(clearing).collect()
    }

    /// The leases that live, each with its holder and its devices.
    pub(crate) fn leases(&self) -> impl Iterator<Item = (LeaseId, &str, &[u32])> {
        self.leases.iter().map(|(&id, it)| (id, &*it.holder, &*it.devices))
    }

    /// Where a holder's request stands, if one waits.
    pub(crate) fn place(&self, holder: &str) -> Option<Place> {
        let (position, waiting) = self.line.place(holder)?;
        let count = |states: &[DeviceState]| {
            let suits = |slot: &&Slot| waiting.suits(slot) && states.contains(&slot.device_state());
            small(self.slots.values().filter(suits).count())
        };
        Some(Place {
            position: small(position),
            waiting: small(self.line.len()),
            wanted: waiting.request.count,
            free: count(&[DeviceState::Free]),
            lent: count(&[DeviceState::Leased]),
            clearing: count(&[DeviceState::Clearing]),
            broken: count(&[DeviceState::Quarantined, DeviceState::Failed]),
        })
    }

    /// Ends what was not renewed and refuses who waited longer than asked.
    fn expire(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let overdue = self
            .leases
            .iter()
            .filter(|(_, held)| held.deadline <= now)
            .map(|(&id, _)| id);
        for id in overdue.collect::<Vec<_>>() {
            self.end_unasked(now, id, Why::Expired, actions);
        }
        // Who is due exactly now is still served by this step if it can be.
        self.refuse_waiting(actions, |it| it.until < now, no_room);
    }

    fn request(&mut self, now: Instant, mut waiting: Waiting, actions: &mut Vec<Action>) {
        self.weigh(now, &mut waiting);
        let (ticket, request) = (waiting.ticket, &waiting.request);
        let installed = small(self.slots.values().filter(|slot| waiting.suits(slot)).count());
        if request.count == 0 || request.count > installed {
            let refusal = Refusal::Impossible {
                asked: request.count,
                memory: request.memory,
                installed,
            };
            return actions.push(Action::Refused(ticket, refusal));
        }
        match self.newest_epoch(&request.holder) {
            Some(newest) if newest > request.epoch => {
                let refusal = Refusal::StaleEpoch {
                    holder: request.holder.clone(),
                    epoch: request.epoch,
                    newest,
                };
                return actions.push(Action::Refused(ticket, refusal));
            }
            Some(older) if older < request.epoch => self.supersede(now, &request.holder, request.epoch, actions),
            Some(_) | None => {}
        }
        if let Err((ticket, refusal)) = self.line.join(waiting) {
            actions.push(Action::Refused(ticket, refusal));
        }
    }

    fn note_loss(&mut self, of: &str, loss: Loss) {
        for slot in self.slots.values_mut() {
            if let SlotState::Kept { holder, .. }
            | SlotState::Clearing {
                holder: Some(holder), ..
            } = &slot.state
                && holder == of
            {
                slot.loss = loss;
            }
        }
    }

    /// What another holder has left on a device is gone in milliseconds, which is "at once" too.
    fn least_wait(&self) -> Duration {
        let is_kept = |slot: &Slot| matches!(slot.state, SlotState::Kept { .. });
        if self.slots.values().any(is_kept) {
            VACATE_WITHIN
        } else {
            Duration::ZERO
        }
    }

    /// The newest epoch under which the holder has or awaits devices. Forgotten with the last of them, which bounds
    /// the memory; the kernel's own log fences what comes later.
    fn newest_epoch(&self, holder: &str) -> Option<u64> {
        let held = self.leases.values().filter(|it| it.holder == holder).map(|it| it.epoch);
        let awaited = self
            .line
            .iter()
            .filter(|it| it.request.holder == holder)
            .map(|it| it.request.epoch);
        held.chain(awaited).max()
    }

    /// Ends what the holder has under older epochs.
    fn supersede(&mut self, now: Instant, holder: &str, epoch: u64, actions: &mut Vec<Action>) {
        let old = self
            .leases
            .iter()
            .filter(|(_, held)| held.holder == holder && held.epoch < epoch);
        for id in old.map(|(&id, _)| id).collect::<Vec<_>>() {
            self.end_unasked(now, id, Why::NewerEpoch, actions);
        }
        let is_old = |it: &Waiting| it.request.holder == holder && it.request.epoch < epoch;
        self.refuse_waiting(actions, is_old, |it| Refusal::StaleEpoch {
            holder: it.request.holder,
            epoch: it.request.epoch,
            newest: epoch,
        });
    }

    fn renew(&mut self, now: Instant, ticket: Ticket, lease: LeaseId) -> Action {
        match self.leases.get_mut(&lease) {
            Some(held) => {
                held.deadline = now + LEASE_TERM;
                Action::Renewed(ticket, held.deadline)
            }
            None => Action::Refused(ticket, self.why_over(lease)),
        }
    }

    /// Tells a holder once why its lease is over.
    fn why_over(&mut self, lease: LeaseId) -> Refusal {
        let broken = self.broken.iter().position(|(id, _)| *id == lease);
        broken
            .and_then(|at| self.broken.remove(at))
            .map_or(Refusal::LeaseOver(lease), |(_, why)| why)
    }

    fn end_unasked(&mut self, now: Instant, id: LeaseId, why: Why, actions: &mut Vec<Action>) {
        if let Some(holder) = self.end(now, id, &[], actions) {
            actions.push(Action::Ended { lease: id, holder, why });
        }
    }

    /// Ends a lease and has its devices cleared, but for those on which its holder leaves copies. Gives the holder, or none when the lease
    /// was over already.
    fn end(&mut self, now: Instant, id: LeaseId, stays: &[u32], actions: &mut Vec<Action>) -> Option<String> {
        let held = self.leases.remove(&id)?;
        self.shares.give_back(&held.user, small(held.devices.len()), now);
        if let Some(claim) = held.claim {
            self.line.promise(claim.by, now);
            self.line.iter_mut().for_each(|it| it.is_won |= it.ticket == claim.by);
        }
        for device in held.devices {
            let slot = self
                .slots
                .get_mut(&device)
                .expect("invariant: leases name devices of this host");
            if stays.contains(&device) {
                slot.state = SlotState::Kept {
                    lease: id,
                    holder: held.holder.clone(),
                    since: now,
                };
                continue;
            }
            slot.state = SlotState::Clearing {
                lease: id,
                holder: Some(held.holder.clone()),
                since: now,
                look_at: now + LOOK_AGAIN,
                reported: false,
                vacates: false,
            };
            actions.push(Action::Clear { device, lease: id });
        }
        Some(held.holder)
    }

    /// A report about another lease than the one being cleared, or about a device that failed since, is late and changes
    /// nothing.
    fn cleared(&mut self, now: Instant, device: u32, cleared_of: LeaseId, actions: &mut Vec<Action>) {
        if let Some(slot) = self.slots.get_mut(&device)
            && let SlotState::Clearing {
                lease,
                reported,
                since,
                vacates,
                ..
            } = slot.state
            && lease == cleared_of
            && slot.health == Health::Healthy
        {
            if reported {
                actions.push(Action::Recovered { device });
            }
            if vacates {
                let took = now.saturating_duration_since(since).as_millis();
                slot.vacated.last_ms = Some(u64::try_from(took).unwrap_or(u64::MAX));
            }
            (slot.state, slot.is_mixed) = (SlotState::Free, false);
        }
    }

    /// A holder has taken away what it had left on these devices: they are worth a look.
    fn vacated(&mut self, now: Instant, devices: &[u32], actions: &mut Vec<Action>) {
        for index in devices {
            if let Some(slot) = self.slots.get_mut(index) {
                match &mut slot.state {
                    SlotState::Clearing { look_at, .. } => *look_at = now,
                    SlotState::Kept { .. } => slot.clear_for_others(now),
                    SlotState::Free | SlotState::Leased(_) => {}
                }
            }
        }
        self.look_again(now, actions);
    }

    /// A device that fails is taken from its holder; one that is well again is lent once it was seen clear.
    fn seen(&mut self, now: Instant, device: u32, health: Health, actions: &mut Vec<Action>) {
        let Some(slot) = self.slots.get_mut(&device) else {
            return;
        };
        if slot.health == health {
            return;
        }
        slot.health = health.clone();
        actions.push(Action::Changed {
            device,
            health: health.clone(),
        });
        match (&mut slot.state, health) {
            (SlotState::Leased(lease), Health::Failed { why }) => {
                let lease = *lease;
                if self.broken.len() == MAX_BROKEN {
                    self.broken.pop_front();
                }
                self.broken
                    .push_back((lease, Refusal::DeviceFailed { lease, device, why }));
                self.end_unasked(now, lease, Why::DeviceFailed, actions);
            }
            // Whatever happened to it, nothing is known of what is on it.
            (SlotState::Free | SlotState::Kept { .. }, Health::Failed { .. }) => {
                slot.state = SlotState::Clearing {
                    lease: self.last_lease,
                    holder: None,
                    since: now,
                    look_at: now,
                    reported: false,
                    vacates: false,
                };
            }
            (SlotState::Clearing { since, look_at, .. }, Health::Healthy) => (*since, *look_at) = (now, now),
            (SlotState::Clearing { .. }, Health::Failed { .. })
            | (SlotState::Free | SlotState::Leased(_) | SlotState::Kept { .. }, Health::Healthy) => {}
        }
        self.look_again(now, actions);
    }

    /// Asks again for devices that are not clear yet: the first look came too early, or was lost with its actor.
    fn look_again(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let healthy = self.slots.iter_mut().filter(|(_, it)| it.health == Health::Healthy);
        for (&device, slot) in healthy {
            let SlotState::Clearing {
                lease,
                since,
                look_at,
                reported,
                ..
            } = &mut slot.state
            else {
                continue;
            };
            if *look_at > now {
                continue;
            }
            *look_at = now + LOOK_AGAIN;
            actions.push(Action::Clear { device, lease: *lease });
            if !*reported && now >= *since + QUARANTINE_AFTER {
                *reported = true;
                actions.push(Action::Quarantined { device });
            }
        }
    }

    /// Refuses those whose time is up after this step; true when there were any.
    fn refuse_late(&mut self, now: Instant, actions: &mut Vec<Action>) -> bool {
        let before = self.line.len();
        self.refuse_waiting(actions, |it| it.until <= now, no_room);
        self.line.len() < before
    }

    fn refuse_waiting(
        &mut self,
        actions: &mut Vec<Action>,
        which: impl Fn(&Waiting) -> bool,
        why: impl Fn(Waiting) -> Refusal,
    ) {
        let refused = self.line.take_out(which);
        actions.extend(refused.into_iter().map(|it| Action::Refused(it.ticket, why(it))));
    }
}

fn small(count: usize) -> u32 {
    u32::try_from(count).expect("invariant: a host has few devices and a bounded line")
}

fn no_room(late: Waiting) -> Refusal {
    Refusal::NoRoom {
        asked: late.request.count,
        waited: late.request.within,
    }
}
