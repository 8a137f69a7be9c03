//! A process that ends by itself at a restart, or before its replica stops. The core takes it for killed.

use nbos_python::ChildId;
use nbos_python::internal::{Exit, ProcessEvent};
use nbos_supervision::Status;
use ractor::RpcReplyPort;

use super::State;
use crate::core::ChildCommand;
use crate::replica::Departure;
use crate::replica::process::Process;

pub(super) struct Ending {
    process: Process,
    /// The next process waits, because its first cell may open a file that this one has yet to close.
    is_start_due: bool,
    /// The replica is about to stop, and the host waits here.
    host: Option<RpcReplyPort<()>>,
}

impl Ending {
    pub(super) fn id(&self) -> Option<ChildId> {
        self.process.id()
    }

    pub(super) fn holds_back(&mut self, command: &ChildCommand) -> bool {
        let starts = matches!(command, ChildCommand::Start);
        self.is_start_due = starts || (self.is_start_due && !matches!(command, ChildCommand::Kill));
        starts
    }
}

impl State {
    pub(super) fn exit(&mut self, exit: Exit) {
        if let Some(process) = self.process.take() {
            // An interrupted cell needs no permit for its last steps, because its session is over.
            process.pid().inspect(|pid| self.cx.services.guard.let_run(*pid, None));
            process.handle().into_iter().for_each(|child| child.exit(exit));
            self.spare.lose_process();
            self.cx.note_python(Status::Restarting, Some("ended with its session"));
            self.ending = Some(Ending {
                process,
                is_start_due: false,
                host: None,
            });
        }
    }

    /// Without a process that ends, the port is dropped, which answers too.
    pub(super) fn depart(&mut self, departure: Departure, host: RpcReplyPort<()>) {
        let exit = match departure {
            Departure::KernelDeleted => self.core.exit(),
            Departure::HostLeaves => self.core.exit_alone(),
        };
        if let Some(exit) = exit {
            self.exit(exit);
        }
        if let Some(ending) = &mut self.ending {
            ending.host = Some(host);
        }
    }

    /// The GPUs count the memory of the process until it is gone.
    pub(super) fn hear_ending(&mut self, event: &ProcessEvent) {
        if let (ProcessEvent::Files { id, paths }, Some(ending)) = (event, &self.ending) {
            let (cx, chunks) = (&self.cx, &self.storage.chunks);
            self.directory.publish(cx, &ending.process, chunks, *id, paths);
        }
        if let Some(ending) = self.ending.take_if(|_| matches!(event, ProcessEvent::Exited { .. })) {
            self.storage.chunks.forget_progress();
            self.cuda.lose_process(&self.cx, &self.leases);
            match ending.host {
                Some(host) => drop(host.send(())),
                None if ending.is_start_due => self.command_process(ChildCommand::Start),
                None => {}
            }
        }
    }
}
