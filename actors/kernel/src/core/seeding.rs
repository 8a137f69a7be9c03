//! A fork or an import is a kernel that begins with an image. It starts no Python process and runs no cell until its log has all of that
//! image, and the log gets it only when a majority of this kernel's own hosts has every chunk (invariant 16).

use nbos_mesh::NodeName;
use nbos_objects::Image;
use nbos_protocol::internal::{CodedError, ErrorCode, KernelReply, Specification};

use super::{Action, Clients, Log, Micros, Step, Ticket, Turn};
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
    has_origin: bool,
    current: Option<Transfer>,
}

struct Transfer {
    /// The command, until its chunks are on a majority and it is proposed.
    gathering: Option<Seeded>,
    /// The gateway that waits, and since when.
    caller: Option<(Ticket, Micros)>,
}

impl Seeding {
    pub(super) fn new(spec: &Specification) -> Self {
        Self {
            has_origin: spec.origin.is_some(),
            current: None,
        }
    }

    pub(super) fn awaits_origin(&self, log: &Log) -> bool {
        log.state().is_new() && self.has_origin
    }

    /// A repeated request joins the first one.
    pub(super) fn seed(&mut self, ticket: Ticket, seed: Seed, log: &Log, step: &mut Step) {
        if !self.awaits_origin(log) {
            return step.answer(ticket, KernelReply::Seeded);
        }
        let caller = Some((ticket, step.now));
        if let Some(seeding) = &mut self.current {
            if let Some((earlier, _)) = std::mem::replace(&mut seeding.caller, caller) {
                step.answer(earlier, KernelReply::Busy);
            }
            return;
        }
        step.push(Action::Gather {
            chunks: seed.image.chunks(),
            from: seed.from,
            // A restore brings back what its owner had, whatever the limits are today.
            quota_bytes: (!seed.is_asleep).then(|| seed.image.stored_bytes()),
        });
        let delta = Delta {
            // With the marker, a file that the source has open for writing is not opened here too.
            groups: seed.image.groups.into_iter().chain([checkout_marker()]).collect(),
            pinned: seed.image.pinned.into_iter().map(Into::into).collect(),
            execution_count: seed.image.execution_count,
            ..Delta::default()
        };
        let is_asleep = seed.is_asleep;
        let gathering = Some(Seeded { delta, is_asleep });
        self.current = Some(Transfer { gathering, caller });
    }

    /// The chunks are on a majority of this kernel's hosts, or cannot be had.
    pub(super) fn gathered(&mut self, result: Result<(), CodedError>, log: &mut Log, step: &mut Step) {
        let Some(seeded) = self.current.as_mut().and_then(|seeding| seeding.gathering.take()) else {
            return;
        };
        match result {
            Ok(()) => log.propose(Command::Seeded(Box::new(seeded)), step),
            Err(refusal) => self.end(KernelReply::Refused(refusal), step),
        }
    }

    pub(super) fn advance(&mut self, log: &Log, turn: &mut Turn, clients: &mut Clients, step: &mut Step) {
        let awaits = self.awaits_origin(log);
        match &mut self.current {
            Some(_) if !awaits => self.end(KernelReply::Seeded, step),
            // A log without a majority gets no such report, so the gateway's own deadline ends that wait.
            Some(seeding) if seeding.gathering.is_some() => {
                if let Some((ticket, _)) = seeding.caller.take_if(|(_, since)| step.reached(*since + REPORT_US)) {
                    step.answer(ticket, KernelReply::Seeding);
                }
            }
            None if awaits => turn.refuse_queue(
                CELL_WAITS_US,
                "KernelUnavailable",
                &origin_missing().to_string(),
                clients,
                step,
            ),
            Some(_) | None => {}
        }
    }

    fn end(&mut self, reply: KernelReply, step: &mut Step) {
        step.push(Action::StopGathering);
        if let Some((ticket, _)) = self.current.take().and_then(|seeding| seeding.caller) {
            step.answer(ticket, reply);
        }
    }
}

pub(super) fn origin_missing() -> CodedError {
    ErrorCode::OriginMissing.error("this kernel is a fork or an import, and has not received its session")
}
