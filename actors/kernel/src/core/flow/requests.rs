//! What gateways ask of a replica.

use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{
    Channel, ExecutionState, GpuKind, HeaderFields, JupyterMessage, Origin, ReplicaInfo, ReplicaReply, ReplicaRequest,
    RequestMeta, Role,
};
use serde_json::Value;

use crate::core::role::{Acting, Wanted};
use crate::core::turn::Phase;
use crate::core::{Action, ChildCommand, Core, Ticket};

/// With this message a page asks for a cell that another page has sent, under the cell's `msg_id`: it gets what an `execute_request` brings.
const FOLLOW: &str = "nbos_follow_request";

/// nbformat's ids have at most 64 letters; some front ends use addresses.
const MAX_CELL_ID: usize = 512;

impl Core {
    pub(in crate::core) fn request(&mut self, ticket: Ticket, request: ReplicaRequest) {
        match request {
            ReplicaRequest::Info => self.step.answer(ticket, ReplicaReply::Info(Box::new(self.info()))),
            ReplicaRequest::Unsubscribe { gateway } => {
                self.step.push(Action::Unsubscribe { gateway });
                self.step.answer(ticket, ReplicaReply::Done);
            }
            ReplicaRequest::Handover => self.hand_over(ticket, Wanted::Role),
            ReplicaRequest::Seat => match self.refuse_to_disturb() {
                Some(reply) => self.step.answer(ticket, reply),
                None => self.hand_over(ticket, Wanted::Role),
            },
            ReplicaRequest::BecomeExecutorFor { msg_id, lent } => self.take_cell_over(ticket, msg_id, lent),
            ReplicaRequest::ReserveGpus(room) => self.reserve(ticket, room, GpuKind::default()),
            // The shell asks the ledger; nothing to decide.
            ReplicaRequest::Place => self.step.answer(ticket, ReplicaReply::Place(None)),
            ReplicaRequest::CancelReservation { election } => {
                self.gpus.cancel_upto(election, &mut self.step);
                self.step.answer(ticket, ReplicaReply::Done);
            }
            ReplicaRequest::Scrub => self.pass_for(ticket),
            ReplicaRequest::Superseded { epoch } => {
                if self.log.state().epoch() < epoch {
                    self.fence();
                }
                self.step.answer(ticket, ReplicaReply::Done);
            }
            // The shell's, which asks the group.
            ReplicaRequest::Reshape { .. } => {}
            ReplicaRequest::Submit {
                origin,
                channel,
                fields,
                message,
            } => match self.acting() {
                Acting::There(executor) => self.step.answer(ticket, ReplicaReply::Redirect { executor }),
                Acting::Here if fields.msg_type == "execute_request" && self.lists_at_once(&message, &origin) => {
                    self.step.answer(ticket, ReplicaReply::Accepted);
                }
                // The client cannot know of this restart, so its request waits for the empty session.
                Acting::Here if self.restarts.own_is_due() => self.step.answer(ticket, ReplicaReply::Busy),
                Acting::Here if fields.msg_type == "execute_request" && self.may_follow_a_cut(&fields.msg_id) => {
                    self.step.answer(ticket, ReplicaReply::Busy);
                }
                Acting::Vacant if self.cannot_take_over() => self.step.answer(ticket, ReplicaReply::Busy),
                Acting::Here | Acting::Vacant => {
                    self.process.forgive();
                    let reply = self.submit(origin, channel, fields, message);
                    self.step.answer(ticket, reply);
                }
            },
            ReplicaRequest::Subscribe {
                gateway,
                listeners,
                seen,
            } => match self.acting() {
                Acting::There(executor) => self.step.answer(ticket, ReplicaReply::Redirect { executor }),
                Acting::Here => {
                    self.step.push(Action::Subscribe {
                        ticket,
                        gateway: gateway.clone(),
                        connections: u32::try_from(listeners.len()).unwrap_or(u32::MAX),
                        seen,
                    });
                    self.hear_listeners(&gateway, listeners);
                }
                // Its events will carry the epoch of its take-over; a subscription to the old one would be void.
                Acting::Vacant => {
                    let why = "the executor is lost; a request makes this replica take over";
                    let refusal = self
                        .tell_vigil()
                        .unwrap_or_else(|| ErrorCode::NoExecutorYet.refusal(why));
                    self.step.answer(ticket, ReplicaReply::Refused(refusal));
                }
            },
            ReplicaRequest::Cells { since } => match self.acting() {
                Acting::There(executor) => self.step.answer(ticket, ReplicaReply::Redirect { executor }),
                Acting::Here | Acting::Vacant => {
                    let cells = self.shown_cells(since.as_deref());
                    self.step.answer(ticket, ReplicaReply::Cells(cells));
                }
            },
            ReplicaRequest::Interrupt => match self.acting() {
                Acting::There(executor) => self.step.answer(ticket, ReplicaReply::Redirect { executor }),
                Acting::Here | Acting::Vacant => {
                    self.interrupt();
                    self.step.answer(ticket, ReplicaReply::Done);
                }
            },
            ReplicaRequest::Restart => match self.acting() {
                Acting::There(executor) => self.step.answer(ticket, ReplicaReply::Redirect { executor }),
                Acting::Here | Acting::Vacant => {
                    self.process.forgive();
                    self.restarts.ask(ticket, self.step.now);
                }
            },
        }
    }

    /// Jupyter's `execution_state` of this replica's kernel.
    pub(crate) fn execution_state(&self) -> ExecutionState {
        if self.restarts.are_waiting() {
            ExecutionState::Restarting
        } else if self.log.state().running().is_some() || self.turn.cell().is_some() || self.subshell_cells.runs() {
            ExecutionState::Busy
        } else if self.process.failure().is_some() {
            ExecutionState::Dead
        } else if self.child_is_current() || self.is_asleep() {
            ExecutionState::Idle
        } else {
            ExecutionState::Starting
        }
    }

    fn submit(
        &mut self,
        origin: Origin,
        channel: Channel,
        fields: HeaderFields,
        message: JupyterMessage,
    ) -> ReplicaReply {
        if fields.msg_id.is_empty() {
            return ReplicaReply::Refused(
                ErrorCode::RequestUnreadable.refusal("the message has no header with a msg_id"),
            );
        }
        self.clients.note_activity(self.step.now);
        self.asked_at = self.step.now;
        self.clients.remember(&fields.msg_id, origin.clone());
        if fields.msg_type == FOLLOW {
            self.follow_cell(&origin, &fields.msg_id);
            return ReplicaReply::Accepted;
        }
        if fields.msg_type == "interrupt_request" && (self.ends_vigil() || self.gives_up_pause()) {
            return ReplicaReply::Accepted;
        }
        let is_cell = channel == Channel::Shell && fields.msg_type == "execute_request";
        let is_taken = if is_cell {
            let (meta, now) = (RequestMeta::of(&message), self.step.now);
            !self.admit_cell(&fields.msg_id, &message, &meta)
                || self
                    .turn
                    .submit(fields.msg_id, with_cell_id(message, &meta), meta, origin, now)
        } else if channel == Channel::Shell && fields.msg_type == "kernel_info_request" && self.turn.is_running() {
            self.clients.keep(self.subshell_cells.divert(fields.msg_id), message)
        } else if channel == Channel::Stdin {
            self.clients.keep_answer(fields.msg_id, message)
        } else {
            self.clients.keep(channel, message)
        };
        if is_taken {
            ReplicaReply::Accepted
        } else {
            ReplicaReply::Busy
        }
    }

    /// Stops what runs or waits. Without a cell that may be a widget's callback or a completion; a process that does nothing, or applies
    /// a change of state, ignores the signal.
    fn interrupt(&mut self) {
        if self.ends_vigil() || self.gives_up_pause() {
            return;
        }
        let Some(cell) = self.turn.cell_mut() else {
            return self.step.push(Action::Child(ChildCommand::Interrupt));
        };
        match cell.phase() {
            Phase::Running { .. } | Phase::Storing { .. } | Phase::Committing { .. } => {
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

    pub(crate) fn info(&self) -> ReplicaInfo {
        let role = match (self.members.is_joining(), self.is_executor()) {
            (true, _) => Role::Joining,
            (false, true) => Role::Executor,
            (false, false) => Role::Standby,
        };
        ReplicaInfo {
            kernel: self.kernel,
            host: self.members.host().clone(),
            replica: self.members.me().replica,
            role,
            pid: self.process.pid(),
            applied: self.process.applied(&self.log),
            cells: self.log.state().cells(),
            epoch: self.log.state().epoch(),
            executor: self.members.executor_host(self.log.state()).cloned(),
            state: self.execution_state(),
            last_activity_us: self.clients.last_activity(),
            idle_since_us: self.idle_since(),
            asleep: self.is_asleep(),
            // The shell counts connections.
            connections: 0,
            execution_count: self.log.state().execution_count(),
            pinned: self.log.state().pinned().to_vec(),
            work: self.log.state().work(),
            gpus: match self.turn.cell() {
                Some(_) if self.gpus.lease().is_none() => 0,
                _ => self.log.state().running().map_or(0, |running| running.gpus),
            },
            awaited: self.gpus.awaited(),
            // The shell counts bytes.
            replicating: None,
            retired: self.is_retired(),
            // The shell knows the log and the chunks.
            log: 0,
            lacks: 0,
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
