//! Performs the core's actions, each with the part of the shell that belongs to its owner. Nothing here decides; whatever takes time runs
//! beside the actor and comes back as an event.

use nbos_gpu::{Release, Terms};
use nbos_protocol::internal::{KernelReply, KernelRequest};
use nbos_python::internal::{ProcessHandle, ShimOrder};
use nbos_supervision::Status;

use super::State;
use crate::core::{Action, ChildCommand};
use crate::replica::context::now;
use crate::replica::storage::images;
use crate::replica::{peers, sleep, supply};

impl State {
    pub(super) fn perform(&mut self, action: Action) {
        let (cx, core, process) = (&self.cx, &self.core, &self.process);
        match action {
            Action::Propose { id, command } => self.log.propose(cx, id, &command, core.state().epoch()),
            Action::OfferLeadership { to } => self.log.offer_leadership(cx, to),

            Action::Spill { gap, outputs } => self.clients.spill.add(&cx.services.spill, &gap, &outputs),
            Action::Answer { ticket, reply } => self.clients.answer(ticket, reply),

            Action::Subscribe {
                ticket,
                gateway,
                connections,
                seen,
            } => {
                self.clients.outbox.subscribe(now(), &gateway, Some(connections), seen);
                let (epoch, status) = (self.clients.outbox.epoch(), core.execution_state());
                self.clients.answer(ticket, KernelReply::Subscribed { epoch, status });
            }
            Action::Unsubscribe { gateway } => self.clients.outbox.unsubscribe(&gateway),
            Action::Publish { to, body } => self.clients.publish(to, body),
            Action::NewEpoch(epoch) => self.clients.outbox.new_epoch(epoch),

            Action::Hold { chunks } => images::hold_briefly(cx, &chunks),
            Action::Pack { ticket, image } => {
                if let Some(caller) = self.clients.take_caller(ticket) {
                    images::pack(cx, caller, image);
                }
            }
            Action::Gather {
                chunks,
                from,
                quota_bytes,
            } => self.storage.gather(cx, chunks, from, quota_bytes),
            Action::StopGathering => self.storage.stop_gathering(),
            Action::Store { change, chunks, bytes } => self.storage.store(cx, core, change, chunks, bytes),
            Action::StopStoring => self.storage.stop_storing(),
            Action::Fetch { key, chunks } => self.storage.fetch(cx, key, chunks),
            Action::Pull { chunks, failures } => self.storage.pull(cx, chunks, failures),

            Action::Child(command) => self.command_process(command),
            Action::Spare(command) => {
                let chunks = self.storage.chunks.limited(self.storage.limit.clone());
                self.spare.command(cx, core, chunks, command);
            }
            Action::PromoteSpare => (self.process, self.directory) = self.spare.promote(cx),
            Action::Exit(exit) => self.exit(exit),
            Action::NoteKill { why } => tracing::warn!(why, pid = process.pid(), "python process is killed"),

            Action::AskScrub { asked, host, within } => {
                peers::ask_scrub(cx, asked, host, within, core.state().version())
            }
            Action::AskMove { host, msg_id, lent } => peers::ask_move(cx, host, msg_id, lent),
            Action::AskHandover { host } => peers::ask_handover(cx, host),
            Action::Forward { host, request } => peers::tell(cx, host, *request),
            Action::TellSuperseded { host, epoch } => peers::tell(cx, host, KernelRequest::Superseded { epoch }),

            Action::ReserveGpus { host, request } => peers::ask_gpus(cx, host, request),
            Action::CancelReservation { host, id } => {
                peers::tell(cx, host, KernelRequest::CancelReservation { request: id })
            }
            Action::AskPlace { host, id } => peers::ask_place(cx, host, id),
            Action::AskRelocation { wish, waited } => supply::ask_relocation(cx, &wish, waited),
            Action::Lease {
                msg_id,
                wish,
                within,
                on_condition,
            } => {
                let terms = if on_condition { Terms::Conditional } else { Terms::Firm };
                let candidates = self.cuda.candidates(cx, core, wish);
                self.leases.ask(cx, core, msg_id, candidates, within, terms);
            }
            Action::LeaveQueue => self.leases.leave_queue(),
            Action::ConfirmLease(lease) => self.leases.confirm(cx, lease),
            Action::ReleaseLease(lease) => self.leases.release(lease, |lent| self.cuda.stays_on(cx, lent)),

            Action::FellAsleep { since, cells } => sleep::fall_asleep(cx, &self.log.group, since, cells),
            Action::Woke => sleep::wake(cx, &self.log.group),
            Action::OfferHibernation => cx.services.sleepers.offer(cx.identity.kernel),
        }
    }

    pub(super) fn command_process(&mut self, command: ChildCommand) {
        if self.ending.as_mut().is_some_and(|it| it.holds_back(&command)) {
            return;
        }
        let (cx, core, process, chunks) = (&self.cx, &self.core, &self.process, &self.storage.chunks);
        match command {
            ChildCommand::Start => {
                self.cuda.lose_process(cx, &self.leases);
                let chunks = chunks.limited(self.storage.limit.clone());
                cx.note_python(Status::Starting, None);
                let mut given = self.directory.enter(cx);
                given.env.extend(self.cuda.take_warning());
                self.process.start(cx, given, self.directory.project(cx, core), chunks);
            }
            ChildCommand::Kill => self.end_process("ended on purpose: it did not hold the session's state"),
            ChildCommand::Interrupt => {
                process.handle().into_iter().for_each(ProcessHandle::interrupt);
                self.directory.interrupt();
            }
            ChildCommand::Run {
                message,
                mut meta,
                lease,
            } => {
                if lease.is_none() || lease == core.work_lease() {
                    self.leases.usage.clear();
                }
                self.leases.usage.code_begins();
                self.limits.warn(cx, core, process);
                if let Some(lease) = lease {
                    self.cuda.children.note_lease(self.leases.indices(lease));
                    meta.devices = self.leases.devices(lease);
                    self.leases.usage.cell_has(meta.devices.len());
                    let gpus = &cx.services.gpus;
                    if matches!(gpus.release_by(), Release::Respawn)
                        || meta.devices.iter().any(|it| gpus.has_one_context(it.index))
                    {
                        meta.note_release_costs_process();
                    }
                }
                self.directory.run(cx, process, message, *meta);
            }
            ChildCommand::Send { channel, message } => self.directory.send(cx, process, channel, message),
            ChildCommand::Apply(update) => {
                let mut update = *update;
                self.directory.add_rename(cx, process, &mut update);
                process.apply(cx, core, chunks.clone(), self.directory.files(cx), update);
            }
            ChildCommand::Scrub { id } => process.order(cx, ShimOrder::Scrub { id }),
            ChildCommand::Saved { need, result } => process.saved(cx, need, result),
            ChildCommand::Lend { need, lease } => {
                if let Ok(Some(lease)) = lease {
                    self.cuda.children.note_lease(self.leases.indices(lease));
                }
                let devices = lease.map(|lease| lease.map(|lease| self.leases.devices(lease)).unwrap_or_default());
                process.order(cx, ShimOrder::GpuLent { need, devices });
            }
            ChildCommand::Vacate => self.cuda.vacate(cx, process),
            ChildCommand::Suspend => {
                self.cuda.ask_to_suspend(cx, process);
                // A cell that waits already would get any GPUs, and the process resumes only on its own.
                self.leases
                    .reconsider(cx, core, |wish| self.cuda.candidates(cx, core, wish));
            }
            ChildCommand::StandBy { again } => process.stand_by(cx, again),
            ChildCommand::Touches { id, code, of } => {
                let files = core.state().pinned().iter().filter(|pin| pin.is_file());
                let files = files.map(|pin| pin.name.clone()).collect();
                process.order(cx, ShimOrder::Touches { id, code, of, files });
            }
        }
    }
}
