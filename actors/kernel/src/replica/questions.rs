//! Gateways' questions about the stored session.

use std::time::Duration;

use nbos_mesh::{Responder, codec};
use nbos_protocol::internal::{GapsReply, GapsRequest};
use nbos_protocol::{SessionReply, SessionRequest};
use nbos_supervision::SpawnTask;

use super::actor::State;
use super::message::Message;
use crate::core::Event;

/// A group that has hibernated needs an election first. The gateway asks again after this time.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(2);

pub(crate) enum Question {
    Session(SessionRequest),
    Gaps(GapsRequest),
}

/// The question in a message, if it is one.
pub(super) fn question_in(body: &[u8]) -> Option<Question> {
    if let Ok((SessionRequest::TAG, request)) = codec::decode(body) {
        return Some(Question::Session(request));
    }
    let (tag, request): (u32, GapsRequest) = codec::decode(body).ok()?;
    (tag == GapsRequest::TAG).then_some(Question::Gaps(request))
}

impl State {
    /// Without an executor, no replica is sure to have the newest state. One that has just started may even have an empty session.
    pub(super) fn take_question(&mut self, request: Question, responder: Responder) {
        // An image needs every acknowledged cell, also when this replica has been superseded and does not know it.
        if !self.core.lacks_executor() && !matches!(request, Question::Session(SessionRequest::Image { .. })) {
            return self.answer_session(request, responder);
        }
        let (group, myself) = (self.group.clone(), self.myself.clone());
        self.myself.spawn_task(async move {
            match group.linearize(CATCH_UP_WITHIN).await {
                // The entries of the log are in the mailbox before this message.
                Ok(()) => drop(myself.cast(Message::Question(request, responder))),
                Err(_) if matches!(request, Question::Gaps(_)) => responder.answer(&GapsReply::Err(SessionReply::Busy)),
                Err(_) => responder.answer(&SessionReply::Busy),
            }
        });
    }

    pub(super) fn answer_session(&mut self, question: Question, responder: Responder) {
        let request = match question {
            Question::Session(request) => request,
            Question::Gaps(GapsRequest { at }) => return responder.answer(&self.core.view_gaps(at.as_deref())),
        };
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
