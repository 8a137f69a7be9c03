//! Gateways' questions about the stored session.

use std::time::Duration;

use nbos_mesh::{Responder, codec};
use nbos_protocol::{SessionReply, SessionRequest};
use nbos_supervision::SpawnTask;

use super::actor::State;
use super::message::Message;
use crate::core::Event;

/// A group that has hibernated needs an election first. The gateway asks again after this time.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(2);

/// The question in a message, if it is one.
pub(super) fn question_in(body: &[u8]) -> Option<SessionRequest> {
    let (tag, request): (u32, SessionRequest) = codec::decode(body).ok()?;
    (tag == SessionRequest::TAG).then_some(request)
}

impl State {
    /// Without an executor, no replica is sure to have the newest state. One that has just started may even have an empty session.
    pub(super) fn take_question(&mut self, request: SessionRequest, responder: Responder) {
        // An image needs every acknowledged cell, also when this replica has been superseded and does not know it.
        if !self.core.lacks_executor() && !matches!(request, SessionRequest::Image { .. }) {
            return self.answer_session(request, responder);
        }
        let (group, myself) = (self.group.clone(), self.myself.clone());
        self.myself.spawn_task(async move {
            match group.linearize(CATCH_UP_WITHIN).await {
                // The entries of the log are in the mailbox before this message.
                Ok(()) => drop(myself.cast(Message::Question(request, responder))),
                Err(_) => responder.answer(&SessionReply::Busy),
            }
        });
    }

    pub(super) fn answer_session(&mut self, request: SessionRequest, responder: Responder) {
        match request {
            SessionRequest::Image { at } => {
                let ticket = self.ticket(responder);
                self.step(Event::Read { ticket, at });
            }
            SessionRequest::Seed { image, from, is_asleep } => self.seed(&image, from, is_asleep, responder),
            request => responder.answer(&self.core.view(&request)),
        }
    }
}
