//! A fork or an import is a kernel that begins with an image. It starts no Python process and runs no cell until its log has all of that
//! image, and the log gets it only when a majority of this kernel's own hosts has every chunk (invariant 16).

use nbos_mesh::NodeName;
use nbos_objects::Image;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{KernelSpec, Refusal, SessionReply};

use super::gpus::Needs;
use super::turn::Cell;
use super::{Action, Core, Micros, Ticket};
use crate::state::{Command, Delta, Seeded, checkout_marker};

/// The gateway hears so often that the chunks are still on their way, and asks again.
const REPORT_US: Micros = 5_000_000;

/// A cell waits so long for an image that no gateway is bringing. A gateway begins within a second of the kernel's creation.
const CELL_WAITS_US: Micros = 20_000_000;

/// The image that a gateway has sent.
#[derive(Clone, Debug)]
pub(crate) struct Seed {
    pub image: Image,
    /// The hosts that hold its chunks.
    pub from: Vec<NodeName>,
    pub is_asleep: bool,
}

pub(super) struct Seeding {
    /// The command, until its chunks are on a majority and it is proposed.
    gathering: Option<Seeded>,
    /// The gateway that waits, and since when.
    caller: Option<(Ticket, Micros)>,
}

impl Core {
    pub(super) fn awaits_origin(&self) -> bool {
        self.log.state().is_new() && self.spec.env.contains_key(KernelSpec::ORIGIN)
    }

    /// A repeated request joins the first one.
    pub(super) fn seed(&mut self, ticket: Ticket, seed: Seed) {
        if !self.awaits_origin() {
            return self.step.reply(ticket, SessionReply::Seeded);
        }
        let caller = Some((ticket, self.step.now));
        if let Some(seeding) = &mut self.seeding {
            if let Some((earlier, _)) = std::mem::replace(&mut seeding.caller, caller) {
                self.step.reply(earlier, SessionReply::Busy);
            }
            return;
        }
        self.step.push(Action::Gather {
            chunks: seed.image.chunks(),
            from: seed.from,
            // A restore brings back what its owner had, whatever the limits are today.
            quota_bytes: (!seed.is_asleep).then(|| seed.image.stored_bytes()),
        });
        let delta = Delta {
            // With the marker, a file that the source has open for writing is not opened here too.
            groups: seed.image.groups.into_iter().chain([checkout_marker()]).collect(),
            pinned: seed.image.pinned,
            execution_count: seed.image.execution_count,
            ..Delta::default()
        };
        let is_asleep = seed.is_asleep;
        let gathering = Some(Seeded { delta, is_asleep });
        self.seeding = Some(Seeding { gathering, caller });
    }

    /// The chunks are on a majority of this kernel's hosts, or cannot be had.
    pub(super) fn gathered(&mut self, result: Result<(), Refusal>) {
        let Some(seeded) = self.seeding.as_mut().and_then(|seeding| seeding.gathering.take()) else {
            return;
        };
        match result {
            Ok(()) => self.propose(Command::Seeded(Box::new(seeded))),
            Err(refusal) => self.end_seeding(SessionReply::Refused(refusal)),
        }
    }

    /// The log has taken the image.
    pub(super) fn seed_applied(&mut self, seeded: &Seeded) {
        if seeded.is_asleep && self.turn.is_idle() && !self.clients.has_kept() {
            self.process.rest(&mut self.step);
        }
    }

    pub(super) fn advance_seeding(&mut self) {
        let (now, awaits) = (self.step.now, self.awaits_origin());
        match &mut self.seeding {
            Some(_) if !awaits => self.end_seeding(SessionReply::Seeded),
            // A log without a majority gets no such report, so the gateway's own deadline ends that wait.
            Some(seeding) if seeding.gathering.is_some() => {
                if let Some((ticket, _)) = seeding.caller.take_if(|(_, since)| now >= *since + REPORT_US) {
                    self.step.reply(ticket, SessionReply::Seeding);
                }
            }
            None if awaits => self.refuse_unseeded(),
            Some(_) | None => {}
        }
    }

    fn end_seeding(&mut self, reply: SessionReply) {
        self.step.push(Action::StopGathering);
        if let Some((ticket, _)) = self.seeding.take().and_then(|seeding| seeding.caller) {
            self.step.reply(ticket, reply);
        }
    }

    fn refuse_unseeded(&mut self) {
        let now = self.step.now;
        while let Some(queued) = self.turn.take_next_before(now.saturating_sub(CELL_WAITS_US)) {
            let cell = Cell::new(queued, Needs::asked(0), now);
            self.refuse(&cell, "KernelUnavailable", &origin_missing().to_string());
        }
    }
}

pub(super) fn origin_missing() -> Refusal {
    ErrorCode::OriginMissing.refusal("this kernel is a fork or an import, and has not received its session")
}
