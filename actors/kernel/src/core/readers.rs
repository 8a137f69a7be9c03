//! Gateways that read the session's image, for a fork, an export or a backup. No cell waits for them, and no process starts.

use nbos_objects::Image;
use nbos_protocol::internal::{CodedError, Gaps, KernelReply};

use super::process::pass_takes_us;
use super::role::Acting;
use super::seeding::origin_missing;
use super::{Action, Arrival, ChildCommand, Facts, Micros, Seeding, Step, Ticket, gaps};
use crate::packing;
use crate::state::{Behind, Record, SavePoint, Stale, Unchecked, Unkept, Untold, Written};

/// An order with this bit in its number makes no pass of its own. The process answers it when its idle pass is complete, and that pass
/// gives way to cells (`OF_READER` in `nbos_kernel/internal/detect/scrub.py`).
const OF_READER: u64 = 1 << 49;

/// More gateways than these are told to ask again.
const MAX_READERS: usize = 256;

/// A gateway waits no longer than this. A change that finds no room on the disks can take longer.
const GIVE_UP_US: Micros = 120_000_000;

/// These groups describe a process or a cell of the source, which the new kernel does not have. One record of its gaps takes their
/// place.
const OF_SOURCE: [&str; 8] = [
    "@work",
    Unchecked::KEY,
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
    /// An image of this session may live on as another one. A restart resets this.
    pub(super) have_come: bool,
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
    /// The process has answered an order. It answers only the newest of the readers' orders.
    pub(super) fn passed(&mut self, order: Option<u64>, arrival: Arrival) {
        for reader in &mut self.waiting {
            if reader.pass.take_if(|(awaited, _)| order >= Some(*awaited)).is_some() {
                reader.upto = arrival;
            }
        }
    }

    /// The shell has made sure that this replica has all that was committed before the request.
    pub(super) fn read(
        &mut self,
        ticket: Ticket,
        at: Option<&str>,
        upto: Arrival,
        facts: Facts<'_>,
        seeding: &Seeding,
        step: &mut Step,
    ) {
        if let Acting::There(executor) = facts.members.acting(facts.log.state()) {
            return step.answer(ticket, KernelReply::Redirect { executor });
        }
        self.have_come = true;
        if at.is_some() {
            return give_image(ticket, at, facts, seeding, step);
        }
        if self.waiting.len() >= MAX_READERS {
            return step.answer(ticket, KernelReply::Busy);
        }
        // The last cell may have made a change that only the idle pass finds.
        let pass = may_hide_changes(facts).then(|| {
            self.orders += 1;
            let id = OF_READER + self.orders;
            step.push(Action::Child(ChildCommand::Scrub { id }));
            (id, step.now + pass_takes_us(facts.log))
        });
        let since = step.now;
        self.waiting.push(Reader {
            ticket,
            since,
            pass,
            upto,
        });
    }

    pub(super) fn advance(&mut self, facts: Facts<'_>, seeding: &Seeding, step: &mut Step) {
        for reader in std::mem::take(&mut self.waiting) {
            let is_in_time = |(_, until)| !step.reached(until);
            let awaits_pass = reader.pass.is_some_and(is_in_time) && may_hide_changes(facts);
            if !awaits_pass && !facts.passes.come_before(reader.upto) {
                give_image(reader.ticket, None, facts, seeding, step);
            } else if !step.reached(reader.since + GIVE_UP_US) {
                self.waiting.push(reader);
            } else {
                step.answer(reader.ticket, KernelReply::Busy);
            }
        }
    }
}

/// While a cell is at hand no idle pass is made, so none is waited for.
fn may_hide_changes(facts: Facts<'_>) -> bool {
    let has_passed = facts.passes.have_passed_early(None);
    facts.log.is_executor() && facts.process.is_current(facts.log) && facts.turn.is_idle() && !has_passed
}

fn give_image(ticket: Ticket, at: Option<&str>, facts: Facts<'_>, seeding: &Seeding, step: &mut Step) {
    let image = match image(at, facts, seeding) {
        Ok(image) if packing::is_needed(&image) => return step.push(Action::Pack { ticket, image }),
        image => image,
    };
    let reply = image.and_then(|image| {
        let encoded = image.encode()?;
        step.push(Action::Hold { chunks: image.chunks() });
        Ok(KernelReply::Image(encoded))
    });
    step.answer(ticket, reply.unwrap_or_else(KernelReply::Refused));
}

fn image(at: Option<&str>, facts: Facts<'_>, seeding: &Seeding) -> Result<Image, CodedError> {
    if seeding.awaits_origin(facts.log) {
        return Err(origin_missing());
    }
    let state = facts.log.state();
    let point = at.map(|text| state.history().find(text)).transpose()?;
    let contents = state.contents_at(point).expect("invariant: the point was just found");
    let groups = contents.groups.into_iter().cloned().collect();
    let mut image = Image::new(
        groups,
        contents.pinned.iter().cloned().map(Into::into).collect(),
        contents.execution_count,
    );
    image.groups.retain(|group| !OF_SOURCE.contains(&group.key.as_str()));
    let gaps = gaps::at(at, facts)?;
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
