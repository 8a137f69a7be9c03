//! When a sleeping replica may end its actors too, and what its host has to know of it meanwhile.

use std::time::{Duration, Instant};

use nbos_consensus::{GroupId, Groups, LogIndex, ReplicaId};
use nbos_objects::BlobId;
use nbos_protocol::ReplicaInfo;
use serde::{Deserialize, Serialize};

use super::actor::State;
use super::message::Message;

/// A gateway with an open page asks more often than this, so it does not make a replica end and start in turns.
const QUIET: Duration = nbos_protocol::SUBSCRIPTION_LEASE;
const LOOK_AGAIN: Duration = Duration::from_secs(2);

/// What a replica would answer as long as its log does not grow.
#[derive(Debug, Serialize, Deserialize)]
pub struct Summary {
    pub info: ReplicaInfo,
    pub blobs: Vec<BlobId>,
}

#[derive(Default)]
pub(super) struct Drowsiness {
    has_timer: bool,
    /// The last request that a summary could not have answered.
    pub(super) asked: Option<Instant>,
}

impl Summary {
    /// Whether the log still ends where it did.
    pub fn is_current(&self, groups: &Groups) -> bool {
        let last = |group| groups.last_log(&group, ReplicaId(self.info.replica));
        GroupId::new(self.info.kernel.to_string()).ok().and_then(last) == Some(LogIndex(self.info.log))
    }
}

impl State {
    /// Comes after each step.
    pub(super) fn watch_drowsiness(&mut self) {
        if self.is_unattended() && !std::mem::replace(&mut self.drowsiness.has_timer, true) {
            self.myself.send_after(LOOK_AGAIN, || Message::Drowsy);
        }
    }

    pub(super) fn drowsy(&mut self) {
        self.drowsiness.has_timer = false;
        if self.may_hibernate() {
            self.services.sleepers.offer(self.identity.kernel);
        }
        self.watch_drowsiness();
    }

    /// None unless the replica may end now.
    pub(super) fn summary(&self) -> Option<Summary> {
        self.may_hibernate().then(|| Summary {
            info: self.info(),
            blobs: self.core.state().manifest().blobs().into_iter().collect(),
        })
    }

    /// Spilled outputs are not in the log, and would end with the actor.
    fn is_unattended(&self) -> bool {
        self.core.is_asleep() && !self.outbox.has_subscribers() && self.spill.is_empty()
    }

    fn may_hibernate(&self) -> bool {
        let is_quiet = self.tickets.is_empty() && self.drowsiness.asked.is_none_or(|at| at.elapsed() >= QUIET);
        let is_idle = self.core.idle_since().is_some() && !self.core.is_busy();
        self.is_unattended() && is_quiet && is_idle && self.group.is_dormant() && self.core.awaited_chunks().is_empty()
    }
}
