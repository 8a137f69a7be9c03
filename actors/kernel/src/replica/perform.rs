//! Performs the core's actions, each with the part of the shell that belongs to its owner. Nothing here decides; whatever takes time runs
//! beside the actor and comes back as an event.

use nbos_protocol::{EventBody, ReplicaReply, ReplicaRequest};
use nbos_python::ChildHandle;

use super::actor::{State, now};
use crate::core::{Action, Recipients};

impl State {
    pub(super) fn perform(&mut self, action: Action) {
        match action {
            Action::Propose { id, command } => self.propose(id, &command),
            Action::OfferLeadership { to } => self.offer_leadership(to),

            Action::Spill { gap, outputs } => self.spill.add(&self.services.spill, &gap, &outputs),
            Action::Answer { ticket, mut reply } => {
                if let ReplicaReply::Cells(cells) = &mut reply {
                    for cell in cells {
                        cell.outputs = cell.outputs.drain(..).flat_map(|it| self.spill.fill(it)).collect();
                    }
                }
                self.answer(ticket.0, &reply);
            }
            Action::Reply { ticket, reply } => self.answer(ticket.0, &reply),
            Action::Hold { chunks } => self.hold_briefly(&chunks),
            Action::Pack { ticket, image } => self.pack(ticket, image),
            Action::Gather {
                chunks,
                from,
                quota_bytes,
            } => self.gather(chunks, from, quota_bytes),
            Action::StopGathering => self.gathering = None,
            Action::Subscribe {
                ticket,
                gateway,
                connections,
                seen,
            } => {
                self.outbox.subscribe(now(), &gateway, Some(connections), seen);
                let reply = ReplicaReply::Subscribed {
                    epoch: self.outbox.epoch(),
                    status: self.core.execution_state(),
                };
                self.answer(ticket.0, &reply);
            }
            Action::Unsubscribe { gateway } => self.outbox.unsubscribe(&gateway),
            Action::Publish {
                to: Recipients::Subscribers,
                body,
            } => self.outbox.publish(&body),
            Action::Publish {
                to: Recipients::One(gateway),
                body: EventBody::Missed { origin, cell, message },
            } => {
                for message in self.spill.fill(message) {
                    let (origin, cell) = (origin.clone(), cell.clone());
                    self.outbox
                        .publish_to(now(), &gateway, EventBody::Missed { origin, cell, message });
                }
            }
            Action::Publish {
                to: Recipients::One(gateway),
                body,
            } => self.outbox.publish_to(now(), &gateway, body),
            Action::NewEpoch(epoch) => self.outbox.new_epoch(epoch),

            Action::Child(command) => self.command_child(command),
            Action::Store { change, chunks, bytes } => self.store(change, chunks, bytes),
            Action::StopStoring => {
                if let Some(storing) = self.storing.take() {
                    storing.abort();
                    self.chunks.forget_progress();
                }
            }
            Action::Fetch { key, chunks } => self.fetch(key, chunks),
            Action::Pull { chunks, failures } => self.pull(chunks, failures),
            Action::NoteKill { why } => tracing::warn!(
                why,
                pid = self.child.as_ref().and_then(ChildHandle::pid),
                "python process is killed"
            ),

            Action::AskScrub { asked, host, within } => self.ask_scrub(asked, host, within),
            Action::AskMove { host, msg_id, lent } => self.ask_move(host, msg_id, lent),
            Action::AskHandover { host } => self.ask_handover(host),
            Action::Forward { host, request } => self.tell(host, &request),
            Action::TellSuperseded { host, epoch } => self.tell(host, &ReplicaRequest::Superseded { epoch }),

            Action::ReserveGpus { host, room, kind } => self.ask_gpus(host, room, kind),
            // Should this fail, what is held there ends by itself.
            Action::CancelReservation { host, election } => {
                self.tell(host, &ReplicaRequest::CancelReservation { election })
            }
            Action::AskPlace { host, election } => self.ask_place(host, election),
            Action::AskRelocation { wish, waited } => self.ask_relocation(&wish, waited),
            Action::Lease {
                msg_id,
                wish,
                within,
                on_condition,
            } => self.lease(msg_id, &wish, within, on_condition),
            Action::LeaveLine => self.leave_line(),
            Action::ConfirmLease(lease) => self.confirm_lease(lease),
            Action::ReleaseLease(lease) => self.release_lease(lease),

            Action::FellAsleep { since, cells } => self.fall_asleep(since, cells),
            Action::Woke => self.wake(),
            Action::OfferHibernation => self.services.sleepers.offer(self.identity.kernel),
        }
    }

    fn answer(&mut self, ticket: u64, reply: &impl serde::Serialize) {
        if let Some(responder) = self.tickets.remove(&ticket) {
            responder.answer(reply);
        }
    }
}
