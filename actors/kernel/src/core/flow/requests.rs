//! What gateways ask of a replica.

use nbos_protocol::internal::{ErrorCode, KernelReply, KernelRequest};
use nbos_protocol::{Channel, HeaderFields, JupyterMessage, Origin, RequestMeta};
use serde_json::Value;

use crate::core::role::{Acting, Wanted};
use crate::core::turn::Phase;
use crate::core::{Action, ChildCommand, Core, Ticket, background, views};

/// With this message a page asks for a cell that another page has sent, under the cell's `msg_id`: it gets what an `execute_request` brings.
const FOLLOW: &str = "nbos_follow_request";

/// nbformat's ids have at most 64 letters; some front ends use addresses.
const MAX_CELL_ID: usize = 512;

impl Core {
    pub(in crate::core) fn request(&mut self, ticket: Ticket, request: KernelRequest) {
        match request {
            KernelRequest::Info => self.step.answer(ticket, KernelReply::Info(Box::new(self.info()))),
            KernelRequest::Unsubscribe { gateway } => {
                // A gateway leaves only when it awaits no reply. So this request is older than the cell, whose outputs must not be lost.
                if !self.turn.serves(&gateway) {
                    self.step.push(Action::Unsubscribe { gateway });
                }
                self.step.answer(ticket, KernelReply::Done);
            }
            KernelRequest::Handover => self.hand_over(ticket, Wanted::Role),
            KernelRequest::Seat => match background::refuse_to_disturb(&self.log, &self.members) {
                Some(reply) => self.step.answer(ticket, reply),
                None => self.hand_over(ticket, Wanted::Role),
            },
            KernelRequest::BecomeExecutorFor { msg_id, lent } => self.take_cell_over(ticket, msg_id, lent),
            KernelRequest::ReserveGpus(request) => self.reserve(ticket, request),
            KernelRequest::Image { at } => {
                let upto = self.passes.next_arrival();
                self.readers
                    .read(ticket, at.as_deref(), upto, facts!(self), &self.seeding, &mut self.step);
            }
            KernelRequest::CancelReservation { request: id } => {
                self.gpus.cancel_upto(id, &mut self.step);
                self.step.answer(ticket, KernelReply::Done);
            }
            KernelRequest::Scrub => self.pass_for(ticket),
            KernelRequest::Superseded { epoch } => {
                if self.log.state().epoch() < epoch {
                    self.fence();
                }
                self.step.answer(ticket, KernelReply::Done);
            }
            // The shell answers these without a step.
            KernelRequest::Reshape { .. }
            | KernelRequest::Place
            | KernelRequest::History
            | KernelRequest::Variables(_)
            | KernelRequest::Gaps { .. }
            | KernelRequest::Seed { .. } => {}
            KernelRequest::Submit {
                origin,
                channel,
                fields,
                message,
            } => match self.acting() {
                Acting::There(executor) => self.step.answer(ticket, KernelReply::Redirect { executor }),
                Acting::Here
                    if fields.msg_type == "execute_request"
                        && views::lists_at_once(&message, &origin, facts!(self), &mut self.clients, &mut self.step) =>
                {
                    self.step.answer(ticket, KernelReply::Accepted);
                }
                // The client cannot know of this restart, so its request waits for the empty session.
                Acting::Here if self.restarts.own_is_due() => self.step.answer(ticket, KernelReply::Busy),
                Acting::Here if fields.msg_type == "execute_request" && self.may_follow_a_cut(&fields.msg_id) => {
                    self.step.answer(ticket, KernelReply::Busy);
                }
                Acting::Vacant if self.cannot_take_over() => self.step.answer(ticket, KernelReply::Busy),
                Acting::Here | Acting::Vacant => {
                    self.process.forgive();
                    let reply = self.submit(origin, channel, fields, message);
                    self.step.answer(ticket, reply);
                }
            },
            KernelRequest::Subscribe {
                gateway,
                listeners,
                seen,
            } => match self.acting() {
                Acting::There(executor) => self.step.answer(ticket, KernelReply::Redirect { executor }),
                Acting::Here => {
                    self.step.push(Action::Subscribe {
                        ticket,
                        gateway: gateway.clone(),
                        connections: u32::try_from(listeners.len()).unwrap_or(u32::MAX),
                        seen,
                    });
                    self.clients
                        .hear_listeners(&gateway, listeners, &self.log, &mut self.turn, &mut self.step);
                }
                // Its events will carry the epoch of its take-over; a subscription to the old one would be void.
                Acting::Vacant => {
                    let why = "the executor is lost; a request makes this replica take over";
                    let refusal = self
                        .failover
                        .notice(facts!(self), &self.restarts)
                        .unwrap_or_else(|| KernelReply::Refused(ErrorCode::NoExecutorYet.error(why)));
                    self.step.answer(ticket, refusal);
                }
            },
            KernelRequest::Cells { since } => match self.acting() {
                Acting::There(executor) => self.step.answer(ticket, KernelReply::Redirect { executor }),
                Acting::Here | Acting::Vacant => {
                    let cells = views::shown_cells(since.as_deref(), &self.log, &self.turn);
                    self.step.answer(ticket, KernelReply::Cells(cells));
                }
            },
            KernelRequest::Interrupt => match self.acting() {
                Acting::There(executor) => self.step.answer(ticket, KernelReply::Redirect { executor }),
                Acting::Here | Acting::Vacant => {
                    self.interrupt();
                    self.step.answer(ticket, KernelReply::Done);
                }
            },
            KernelRequest::Restart => match self.acting() {
                Acting::There(executor) => self.step.answer(ticket, KernelReply::Redirect { executor }),
                Acting::Here | Acting::Vacant => {
                    self.process.forgive();
                    self.restarts.ask(ticket, self.step.now);
                }
            },
        }
    }

    fn submit(
        &mut self,
        origin: Origin,
        channel: Channel,
        fields: HeaderFields,
        message: JupyterMessage,
    ) -> KernelReply {
        if fields.msg_id.is_empty() {
            return KernelReply::Refused(ErrorCode::RequestUnreadable.error("the message has no header with a msg_id"));
        }
        self.clients.note_activity(self.step.now);
        self.sleep.note_asked(self.step.now);
        if fields.msg_type == "execute_request" {
            self.clients
                .sent_again(&origin, &fields.msg_id, &self.log, &self.turn, &mut self.step);
        }
        self.clients.remember(&fields.msg_id, origin.clone());
        if fields.msg_type == FOLLOW {
            self.clients
                .follow_cell(&origin, &fields.msg_id, &self.log, &mut self.turn, &mut self.step);
            return KernelReply::Accepted;
        }
        if fields.msg_type == "interrupt_request" && (self.cancels_failover() || self.gives_up_pause()) {
            return KernelReply::Accepted;
        }
        let is_cell = channel == Channel::Shell && fields.msg_type == "execute_request";
        let is_taken = if is_cell {
            let (meta, now) = (RequestMeta::of(&message), self.step.now);
            !self.consoles.admit(
                &fields.msg_id,
                &message,
                &meta,
                facts!(self),
                &mut self.clients,
                &mut self.step,
            ) || self
                .turn
                .submit(fields.msg_id, with_cell_id(message, &meta), meta, origin, now)
        } else if channel == Channel::Shell && fields.msg_type == "kernel_info_request" && self.turn.is_running() {
            self.clients.keep(self.consoles.divert(fields.msg_id), message)
        } else if channel == Channel::Stdin {
            self.clients.keep_answer(fields.msg_id, message)
        } else {
            self.clients.keep(channel, message)
        };
        if is_taken {
            KernelReply::Accepted
        } else {
            KernelReply::Busy
        }
    }

    /// Stops what runs or waits. Without a cell that may be a widget's callback or a completion; a process that does nothing, or applies
    /// a change of state, ignores the signal.
    fn interrupt(&mut self) {
        if self.cancels_failover() || self.gives_up_pause() {
            return;
        }
        let Some(cell) = self.turn.cell_mut() else {
            return self.step.push(Action::Child(ChildCommand::Interrupt));
        };
        match cell.phase() {
            Phase::Running { .. } | Phase::Storing { .. } | Phase::Committing { .. } => {
                self.tenure.set_prompt(None);
                self.rotation.interrupted();
                self.step.push(Action::Child(ChildCommand::Interrupt));
            }
            Phase::AwaitingGpus => {
                self.refuse_cell("KeyboardInterrupt", "interrupted while waiting for GPUs");
            }
            Phase::Asking { .. } | Phase::Moving { lent: false, .. } => {
                self.refuse_cell("KeyboardInterrupt", "interrupted before the code ran");
            }
            // It may have started there already.
            Phase::Moving { lent: true, .. } | Phase::Starting | Phase::Ready { .. } => cell.interrupt_at_start(),
        }
    }
}

/// Front ends say in a request's metadata which cell of the notebook it is. Everything about the cell has the request's header, in the log too,
/// so the id goes there.
fn with_cell_id(mut request: JupyterMessage, meta: &RequestMeta) -> JupyterMessage {
    if let Some(id) = meta.cell_id().filter(|id| id.len() <= MAX_CELL_ID)
        && let Ok(Value::Object(mut header)) = serde_json::from_slice(&request.header)
    {
        header.insert("cellId".to_owned(), Value::from(id));
        request.header = Value::Object(header).to_string().into();
    }
    request
}
