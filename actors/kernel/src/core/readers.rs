//! Gateways that read the session's image, for a fork, an export or a backup. No cell waits for them, and no process starts.

use nbos_objects::Image;
use nbos_protocol::internal::Gaps;
use nbos_protocol::{Refusal, SessionReply};

use super::process::pass_takes_us;
use super::role::Acting;
use super::seeding::origin_missing;
use super::{Action, Arrival, ChildCommand, Core, Micros, Ticket};
use crate::packing;
use crate::state::{Behind, Record, SavePoint, Stale, Unkept, Untold, Written};

/// An order with this bit in its number makes no pass of its own. The process answers it when its idle pass is complete, and that pass
/// gives way to cells (`OF_READER` in `nbos_kernel/graph/scrub.py`).
const OF_READER: u64 = 1 << 49;

/// More gateways than these are told to ask again.
const MAX_READERS: usize = 256;

/// A gateway waits no longer than this. A change that finds no room on the disks can take longer.
const GIVE_UP_US: Micros = 120_000_000;

/// These groups describe a process or a cell of the source, which the new kernel does not have. One record of its gaps takes their
/// place.
const OF_SOURCE: [&str; 7] = [
    "@work",
    Behind::KEY,
    Written::KEY,
    Unkept::KEY,
    Stale::KEY,
    Untold::KEY,
    Gaps::KEY,
];

#[derive(Default)]
pub(super) struct Readers {
    waiting: Vec<Reader>,
    orders: u64,
}

struct Reader {
    ticket: Ticket,
    since: Micros,
    /// The order that the process has yet to answer, and the end of the wait for it.
    pass: Option<(u64, Micros)>,
    /// All changes that the process has reported before this one belong in the image.
    upto: Arrival,
}

impl Readers {
    pub(super) fn are_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The process has answered an order. It answers only the newest of the readers' orders.
    pub(super) fn passed(&mut self, order: Option<u64>, arrival: Arrival) {
        for reader in &mut self.waiting {
            if reader.pass.take_if(|(awaited, _)| order >= Some(*awaited)).is_some() {
                reader.upto = arrival;
            }
        }
    }
}

impl Core {
    /// The shell has made sure that this replica has all that was committed before the request.
    pub(super) fn read(&mut self, ticket: Ticket, at: Option<&str>) {
        if let Acting::There(executor) = self.acting() {
            return self.step.reply(ticket, SessionReply::Redirect { executor });
        }
        if at.is_some() {
            return self.give_image(ticket, at);
        }
        if self.readers.waiting.len() >= MAX_READERS {
            return self.step.reply(ticket, SessionReply::Busy);
        }
        // The last cell may have made a change that only the idle pass finds.
        let pass = self.may_hide_changes().then(|| {
            self.readers.orders += 1;
            let id = OF_READER + self.readers.orders;
            self.step.push(Action::Child(ChildCommand::Scrub { id }));
            (id, self.step.now + pass_takes_us(&self.log))
        });
        let (upto, since) = (self.passes.next_arrival(), self.step.now);
        self.readers.waiting.push(Reader {
            ticket,
            since,
            pass,
            upto,
        });
    }

    pub(super) fn advance_readers(&mut self) {
        for reader in std::mem::take(&mut self.readers.waiting) {
            let is_in_time = |(_, until)| self.step.now < until;
            let awaits_pass = reader.pass.is_some_and(is_in_time) && self.may_hide_changes();
            if !awaits_pass && !self.passes.come_before(reader.upto) {
                self.give_image(reader.ticket, None);
            } else if self.step.now < reader.since + GIVE_UP_US {
                self.readers.waiting.push(reader);
            } else {
                self.step.reply(reader.ticket, SessionReply::Busy);
            }
        }
    }

    /// While a cell is at hand no idle pass is made, so none is waited for.
    fn may_hide_changes(&self) -> bool {
        let has_passed = self.passes.have_passed_early(None);
        self.is_executor() && self.child_is_current() && self.turn.is_idle() && !has_passed
    }

    fn give_image(&mut self, ticket: Ticket, at: Option<&str>) {
        let image = match self.image(at) {
            Ok(image) if packing::is_needed(&image) => return self.step.push(Action::Pack { ticket, image }),
            image => image,
        };
        let reply = image.and_then(|image| {
            let encoded = image.encode()?;
            self.step.push(Action::Hold { chunks: image.chunks() });
            Ok(SessionReply::Image(encoded))
        });
        self.step.reply(ticket, reply.unwrap_or_else(SessionReply::Refused));
    }

    fn image(&self, at: Option<&str>) -> Result<Image, Refusal> {
        if self.awaits_origin() {
            return Err(origin_missing());
        }
        let state = self.log.state();
        let point = at.map(|text| state.history().find(text)).transpose()?;
        let contents = state.contents_at(point).expect("invariant: the point was just found");
        let groups = contents.groups.into_iter().cloned().collect();
        let mut image = Image::new(groups, contents.pinned.to_vec(), contents.execution_count);
        image.groups.retain(|group| !OF_SOURCE.contains(&group.key.as_str()));
        let gaps = self.gaps_at(at)?;
        image.groups.extend((!gaps.is_empty()).then(|| gaps.group()));
        for group in &mut image.groups {
            // The new kernel can `%resume`, but no cell goes on there by itself.
            if let Some(point) = SavePoint::among([&*group]) {
                let suspended = None;
                *group = SavePoint { suspended, ..point }.group();
            }
        }
        for pinned in image.pinned.iter_mut().filter(|pinned| !pinned.is_file()) {
            pinned.home.clear();
        }
        Ok(image)
    }
}
