//! Tells one client again what a cell has shown.

use bytes::Bytes;
use nbos_protocol::internal::{ErrorCode, OUTPUT_MISSED};
use nbos_protocol::{CellOutput, Channel, EventBody, JupyterMessage, Origin};

use super::{Clients, place_of};
use crate::core::turn::Cell;
use crate::core::{Action, Micros, Recipients, Step};
use crate::state::{NumberedOutput, Outcome};

/// The outputs of a cell that a client has. They matter where not all are kept: the client may have more than the kernel.
#[derive(Clone, Copy)]
pub(in crate::core) enum Has<'a> {
    Nothing,
    /// The outputs before this time.
    Until(&'a str),
    Unknown,
}

impl Clients {
    /// Tells one client what the cell at hand has shown so far.
    pub(in crate::core) fn tell_progress(&mut self, client: &Origin, cell: &Cell, has: Has<'_>, step: &mut Step) {
        self.tell_outputs(client, (cell.msg_id(), cell.header()), &cell.outputs(), has, step);
    }

    /// Tells one client how a cell has ended.
    pub(in crate::core) fn tell_outcome(&mut self, client: &Origin, outcome: &Outcome, has: Has<'_>, step: &mut Step) {
        let header = &outcome.reply.parent_header;
        self.tell_outputs(client, (&outcome.msg_id, header), &outcome.outputs, has, step);
        let mut reply = outcome.reply.clone();
        self.name_session(&mut reply);
        Self::reply(client, Channel::Shell, reply, step);
    }

    /// Tells one client what a cell has shown: in the place of what the client has of it, if that is all.
    pub(super) fn tell_outputs(
        &mut self,
        client: &Origin,
        (msg_id, header): (&str, &Bytes),
        outputs: &[NumberedOutput],
        has: Has<'_>,
        step: &mut Step,
    ) {
        let now = step.now;
        let is_condensed = NumberedOutput::are_condensed(outputs);
        let (outputs, are_all) = match has {
            _ if NumberedOutput::are_whole(outputs) => (outputs, true),
            Has::Nothing if is_condensed => (outputs, true),
            Has::Until(since) if is_condensed => {
                let had = outputs
                    .iter()
                    .rposition(|output| output.date().is_some_and(|date| date.as_str() < since));
                (&outputs[had.map_or(0, |had| had + 1)..], false)
            }
            Has::Nothing | Has::Until(_) | Has::Unknown => (after_gap(outputs), false),
        };
        let first = match are_all {
            true => self.clear_output(header.clone(), now),
            false => self.may_be_missing(header, now),
        };
        Self::tell_missed(client, None, first, step);
        for output in outputs {
            let mut message = output.message.clone();
            // The page has the widgets that it knows, and asks for the others itself.
            if message
                .header_fields()
                .unwrap_or_default()
                .msg_type
                .starts_with("comm_")
            {
                continue;
            }
            self.name_session(&mut message);
            Self::tell_missed(client, Some(place_of(msg_id, output)), message, step);
        }
    }

    pub(super) fn may_be_missing(&mut self, header: &Bytes, now: Micros) -> JupyterMessage {
        let text = format!(
            "[{}] output lost: not all that this cell has shown is kept, so some of it may be missing here, or stand twice\n",
            ErrorCode::OutputLost
        );
        JupyterMessage {
            metadata: OUTPUT_MISSED.into(),
            ..self.stderr(Some(header.clone()), &text, now)
        }
    }

    pub(super) fn tell_missed(client: &Origin, cell: Option<CellOutput>, message: JupyterMessage, step: &mut Step) {
        let (to, origin) = (Recipients::One(client.gateway.clone()), client.clone());
        let body = EventBody::Missed { origin, cell, message };
        step.push(Action::Publish { to, body });
    }
}

/// The outputs after the last gap.
fn after_gap(outputs: &[NumberedOutput]) -> &[NumberedOutput] {
    let follows = |pair: &[NumberedOutput]| pair[0].number + 1 == pair[1].number;
    let gap = outputs.windows(2).rposition(|pair| !follows(pair));
    &outputs[gap.map_or(0, |gap| gap + 1)..]
}
