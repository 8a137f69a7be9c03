//! What the ledger hears and what it wants done.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::turns::TurnOptions;
use crate::{DeviceState, Health, Vacated};
use crate::{Lease, LeaseId, LeaseRequest, Refusal};

/// Names a caller whose answer is still owed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Ticket(pub(crate) u64);

/// What happened.
#[derive(Debug, Clone)]
pub(crate) enum Event {
    /// A request for devices; answered by `Granted` or `Refused`, now or until its `within` is over.
    Request {
        /// Who is owed the answer.
        ticket: Ticket,
        /// What is asked.
        request: LeaseRequest,
        /// The only devices that will do; none where all do that have the memory.
        among: Option<BTreeSet<u32>>,
    },
    /// The admin's rules, in place of the default ones.
    Rules(TurnOptions),
    /// A user's GPU time is to be divided by this weight.
    Weighs { user: String, weight: u32 },
    /// The recent GPU time of each user on the other hosts.
    Elsewhere(BTreeMap<String, Duration>),
    /// The holder of a lease would yield it at a save point, or no longer would.
    Offers { lease: LeaseId, is_offered: bool },
    /// The holder of this request is a training that has yielded.
    Returns { ticket: Ticket },
    /// The holder of this request is an occupant of the devices that it asks for.
    Occupies { ticket: Ticket },
    /// A holder says what it loses when it has to leave the devices that it has had last.
    Risks { holder: String, loss: super::Loss },
    /// A holder says what other devices than its own cost its next request.
    Prices { holder: String, prices: super::Prices },
    /// The caller of a request no longer waits.
    Withdraw {
        /// Whose.
        ticket: Ticket,
    },
    /// A holder wants another term; answered by `Renewed` or `Refused`.
    Renew {
        /// Who is owed the answer.
        ticket: Ticket,
        /// Which lease.
        lease: LeaseId,
    },
    /// A holder is done; answered by `Released` or `Refused`.
    Release {
        /// Who is owed the answer.
        ticket: Ticket,
        /// Which lease.
        lease: LeaseId,
        /// Devices on which the holder leaves copies of its memory, until another holder needs them.
        stays: Vec<u32>,
    },
    /// A holder has taken away what it had left on these devices.
    Vacated { devices: Vec<u32> },
    /// A grant did not reach its caller, who had given up.
    Undelivered {
        /// Which lease.
        lease: LeaseId,
    },
    /// A device was seen clear of this lease.
    Cleared {
        /// Its index.
        device: u32,
        /// The lease it was cleared of.
        lease: LeaseId,
    },
    /// A device was looked at.
    Health {
        /// Its index.
        device: u32,
        /// What was found.
        health: Health,
    },
    /// Time has passed.
    Tick,
}

/// What is to be done about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// Tell the caller.
    Granted(Ticket, Lease),
    /// Tell the caller, with the new deadline.
    Renewed(Ticket, Instant),
    /// Tell the caller.
    Released(Ticket),
    /// Tell the caller.
    Refused(Ticket, Refusal),
    /// Have the device checked; it answers with `Cleared` once it is clear.
    Clear {
        /// Its index.
        device: u32,
        /// The lease that ended.
        lease: LeaseId,
    },
    /// A lease ended without its holder's wish. Only for the log.
    Ended {
        /// Which lease.
        lease: LeaseId,
        /// Who held it.
        holder: String,
        /// What ended it.
        why: Why,
    },
    /// A device has not come clear for a long time. Only for the log.
    Quarantined {
        /// Its index.
        device: u32,
    },
    /// A quarantined device is clear at last. Only for the log.
    Recovered {
        /// Its index.
        device: u32,
    },
    /// A device's health has changed. Only for the log.
    Changed {
        /// Its index.
        device: u32,
        /// What it is now.
        health: Health,
    },
}

/// Why a lease ended without its holder's wish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Why {
    /// Not renewed in time.
    Expired,
    /// The holder came back with a newer epoch.
    NewerEpoch,
    /// One of its devices failed.
    DeviceFailed,
}

/// One device as the ledger sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct View {
    pub(crate) index: u32,
    pub(crate) state: DeviceState,
    pub(crate) health: Health,
    pub(crate) lease: Option<HeldView>,
    /// The last holder, if it may have memory there yet.
    pub(crate) kept_by: Option<String>,
    pub(crate) vacated: Vacated,
}

/// The lease of a [`View`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HeldView {
    pub(crate) holder: String,
    pub(crate) epoch: u64,
    pub(crate) since: Instant,
}
