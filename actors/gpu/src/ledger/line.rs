//! The waiting line of one host, ordered by its users' recent GPU time.
//!
//! *Urgent* requests come before all others, in the order in which they became so. A request is urgent when it has waited for
//! `overtake`, which keeps it from starving, or when devices are being freed for it, which keeps their last holder from taking them back.

use std::collections::BTreeSet;
use std::time::Instant;

use super::event::Ticket;
use super::shares::Shares;
use super::slot::Slot;
use crate::turns::{TurnOptions, seconds};
use crate::{LeaseRequest, Refusal};

/// No person waits for a training that has yielded, and each change of hands costs time. So `overtake` and `least_run` count so many
/// times for its request.
pub(super) const RETURNING_FACTOR: u32 = 10;

/// How long the line may grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Bounds {
    /// Requests of all users.
    pub(crate) total: usize,
    /// Requests of one user.
    pub(crate) per_user: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Waiting {
    pub(crate) ticket: Ticket,
    pub(crate) request: LeaseRequest,
    pub(crate) among: Option<BTreeSet<u32>>,
    /// Until then the request takes only the devices that it prefers.
    pub(crate) affinity: Option<Instant>,
    pub(crate) until: Instant,
    pub(crate) standing: Standing,
    pub(crate) since: Instant,
    /// A user's requests grow urgent one after the other, or many notebooks would be a way round the order.
    ages_from: Instant,
    promised_at: Option<Instant>,
    /// A holder has given up its lease for this request.
    pub(super) is_won: bool,
}

/// Whether a holder is on the devices that it asks for already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Standing {
    Outside,
    /// The holder has memory there that cannot leave, so the devices may never come clear for any request in the line.
    Occupant,
    /// The holder is a training that has yielded its devices.
    Returning,
}

impl Waiting {
    pub(super) fn new(
        ticket: Ticket,
        request: LeaseRequest,
        among: Option<BTreeSet<u32>>,
        since: Instant,
        until: Instant,
    ) -> Self {
        Self {
            ticket,
            request,
            among,
            affinity: None,
            until,
            standing: Standing::Outside,
            since,
            ages_from: since,
            promised_at: None,
            is_won: false,
        }
    }

    pub(super) fn urgent_at(&self, rules: &TurnOptions) -> Instant {
        let factor = if self.standing == Standing::Returning {
            RETURNING_FACTOR
        } else {
            1
        };
        let overdue = self.ages_from + seconds(rules.overtake) * factor;
        self.promised_at.map_or(overdue, |at| at.min(overdue))
    }

    /// Whether the request can use a device, whatever that device does now.
    pub(super) fn suits(&self, slot: &Slot) -> bool {
        let is_own = || self.request.prefers.contains(&slot.installed.device.uuid);
        (self.affinity.is_none() || is_own()) && self.may_need(slot)
    }

    /// As [`Self::suits`], once the wait for its own devices has ended.
    pub(super) fn may_need(&self, slot: &Slot) -> bool {
        let is_among = |among: &BTreeSet<u32>| among.contains(&slot.installed.device.index);
        slot.installed.memory >= self.request.memory && self.among.as_ref().is_none_or(is_among)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Line {
    bounds: Bounds,
    /// The next request is first, as of the last [`Self::sort`].
    requests: Vec<Waiting>,
}

impl Line {
    pub(crate) fn new(bounds: Bounds) -> Self {
        Self {
            bounds,
            requests: Vec::new(),
        }
    }

    /// Takes a request in, or says which bound it would break.
    pub(crate) fn join(&mut self, waiting: Waiting) -> Result<(), (Ticket, Refusal)> {
        let (all, user) = (self.len(), &waiting.request.user);
        let own = self.iter().filter(|it| it.request.user == *user).count();
        if own >= self.bounds.per_user {
            let user = user.clone();
            return Err((waiting.ticket, Refusal::UserQueueFull { user, waiting: own }));
        }
        if all >= self.bounds.total {
            return Err((waiting.ticket, Refusal::QueueFull { waiting: all }));
        }
        self.requests.push(waiting);
        Ok(())
    }

    /// A user's cells come before their trainings. Other ties go to the earlier request.
    pub(super) fn sort(&mut self, shares: &Shares, rules: &TurnOptions, now: Instant) {
        self.requests.sort_by_cached_key(|it| {
            let urgent = Some(it.urgent_at(rules)).filter(|at| *at <= now);
            let used = urgent.is_none().then(|| shares.used(&it.request.user, now));
            (used, urgent, it.standing == Standing::Returning, it.ticket)
        });
    }

    /// Takes out a request that has got its devices.
    pub(super) fn serve(&mut self, served: &Waiting, now: Instant) {
        self.requests.retain(|it| it.ticket != served.ticket);
        for later in self.requests.iter_mut().filter(|it| it.ticket > served.ticket) {
            if later.request.user == served.request.user {
                later.ages_from = now;
            }
        }
    }

    /// Takes out those who match, in the order in which they came.
    pub(crate) fn take_out(&mut self, which: impl Fn(&Waiting) -> bool) -> Vec<Waiting> {
        let mut out: Vec<_> = self.requests.extract_if(.., |it| which(it)).collect();
        out.sort_by_key(|it| it.ticket);
        out
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Waiting> {
        self.requests.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Waiting> {
        self.requests.iter_mut()
    }

    pub(super) fn set_standing(&mut self, ticket: Ticket, standing: Standing) {
        if let Some(waiting) = self.requests.iter_mut().find(|it| it.ticket == ticket) {
            waiting.standing = standing;
        }
    }

    /// Devices are being freed for this request.
    pub(super) fn promise(&mut self, ticket: Ticket, now: Instant) {
        if let Some(waiting) = self.requests.iter_mut().find(|it| it.ticket == ticket) {
            waiting.promised_at.get_or_insert(now);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.requests.len()
    }

    /// A holder's first request, and its position from 1.
    pub(crate) fn place(&self, holder: &str) -> Option<(usize, &Waiting)> {
        (1..).zip(self.iter()).find(|(_, it)| it.request.holder == holder)
    }
}
