//! What the actors of this crate tell each other.

use std::collections::BTreeSet;

use ractor::RpcReplyPort;

use crate::hardware::Reading;
use crate::ledger::{Event, Loss, Standing, View};
use crate::{Error, Health, Lease, LeaseId, LeaseRequest, Line, Place, Refusal};

/// To the ledger.
#[derive(Debug)]
pub(crate) enum Ledger {
    Lease {
        request: LeaseRequest,
        among: Option<BTreeSet<u32>>,
        standing: Standing,
        reply: RpcReplyPort<Result<Lease, Refusal>>,
    },
    Renew {
        lease: LeaseId,
        reply: RpcReplyPort<Result<std::time::Instant, Refusal>>,
    },
    Release {
        lease: LeaseId,
        /// Devices on which copies of the holder's memory stay.
        stays: Vec<u32>,
        reply: RpcReplyPort<Result<(), Refusal>>,
    },
    View {
        reply: RpcReplyPort<Vec<LedgerView>>,
    },
    Line {
        reply: RpcReplyPort<Line>,
    },
    Place {
        holder: String,
        reply: RpcReplyPort<Option<Place>>,
    },
    IsWon {
        lease: LeaseId,
        reply: RpcReplyPort<bool>,
    },
    KeptFor {
        holder: String,
        reply: RpcReplyPort<Option<(String, u32)>>,
    },
    /// An event that needs no answer.
    Note(Event),
    /// From a device: it was looked at.
    Health {
        device: u32,
        health: Health,
    },
    /// From a device: nothing of this lease is left on it.
    Cleared {
        device: u32,
        lease: LeaseId,
    },
    /// From a holder: nothing of it is left on these devices.
    Vacated {
        devices: Vec<u32>,
    },
    Risks {
        holder: String,
        loss: Loss,
    },
    Prices {
        holder: String,
        prices: crate::ledger::Prices,
    },
    /// From its own timer.
    Tick,
}

/// One device as the ledger sees it, with wall-clock time.
#[derive(Debug)]
pub(crate) struct LedgerView {
    pub(crate) view: View,
    /// Milliseconds of Unix time; 0 without a lease.
    pub(crate) since_ms: u64,
}

/// To a device.
#[derive(Debug)]
pub(crate) enum Device {
    /// A lease has ended: report `Cleared` when the device is clear; stay silent when not, the ledger asks again.
    Clear { lease: LeaseId },
    /// Report whether the device works.
    Check,
    Look {
        reply: RpcReplyPort<Result<Reading, Error>>,
    },
}

impl ractor::Message for Ledger {}
impl ractor::Message for Device {}
