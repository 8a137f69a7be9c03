//! The kernel's process: started, and started anew when it ends or a user asks for that.

use std::sync::Arc;
use std::time::{Duration, Instant};

use nbos_gpu::{LeaseRequest, Terms};
use nbos_protocol::ExecutionState;
use nbos_protocol::internal::{ErrorCode, KernelReply};
use nbos_python::internal::{Exit, ProcessEvent, ProcessHandle};
use nbos_python::{ChildId, Driver};
use nbos_supervision::Status;

use super::{Arguments, Message, State};
use crate::gpus::Wanted;
use crate::process::{self, Start};
use crate::specs::installed;

/// A process that lives for a shorter time than this is started again only when a client asks for something.
const LIVED: Duration = Duration::from_secs(5);

impl State {
    pub(super) fn start(&mut self) {
        let earlier = self.exit();
        let Arguments { identity, services, .. } = &self.arguments;
        let host = &services.host;
        self.status = ExecutionState::Starting;
        self.failure = None;
        self.processes += 1;
        self.began = Instant::now();
        let name = identity.spec.name.clone();
        let Some(kernel) = installed(services.prefix.as_deref()).remove(&name) else {
            return self.give_up(format!("the kernelspec `{name}` is not installed on this host"));
        };
        let spec = &identity.spec;
        let request = LeaseRequest {
            holder: identity.kernel.to_string(),
            user: spec.user().to_owned(),
            epoch: (self.outbox.epoch().0 << 16) + self.processes,
            count: spec.gpus,
            memory: spec.vram,
            prefers: Vec::new(),
            within: Duration::from_secs(host.options.gpu_wait),
            terms: Terms::Firm,
        };
        let cwd = host.pythons.enter_folders(spec).or_else(|| {
            host.options
                .working_directory(identity.kernel, spec, std::path::Path::is_dir)
        });
        let start = Start {
            name,
            kernel,
            options: host.options.clone(),
            own_env: spec.variables(),
            owner: nbos_python::Owner::of_spec(spec, cwd.as_deref()).with_folders(host.pythons.folders(), spec),
            cwd,
            gpus: (spec.gpus > 0).then(|| Wanted {
                gpus: host.gpus.clone(),
                meter: host.meter.clone(),
                person: spec.person(),
                kernel: identity.kernel,
                request,
            }),
            guard: host.guard.clone(),
            below: services.sockets.clone(),
        };
        let myself = self.myself.clone();
        let sink = Arc::new(move |flow| drop(myself.cast(Message::Process(flow))));
        let life = async |driver| {
            if let Some(earlier) = earlier {
                earlier.ended().await;
            }
            Box::pin(process::live(driver, start)).await
        };
        self.process = Some(Driver::start(ChildId(self.processes), sink, life));
        self.note(Status::Starting, None);
    }

    pub(super) fn hear(&mut self, event: ProcessEvent) {
        match event {
            ProcessEvent::Ready { .. } => {
                // A lease has all the GPUs that were asked for, or none.
                (self.status, self.gpus) = (ExecutionState::Idle, self.arguments.identity.spec.gpus);
                self.note(Status::Running, None);
                for (channel, message) in std::mem::take(&mut self.backlog) {
                    let sent = self
                        .process
                        .as_ref()
                        .is_some_and(|process| process.send(channel, message));
                    if !sent {
                        tracing::warn!("a message for a kernel's new process is lost");
                    }
                }
                for waiting in std::mem::take(&mut self.restarting) {
                    waiting.answer(KernelReply::Done);
                }
            }
            ProcessEvent::Message { channel, message } => self.pass_on(channel, message),
            ProcessEvent::Exited { why } => self.ended(&why),
            // The other events come from the side channel of a Python process.
            _ => {}
        }
    }

    /// Asks the process to end by itself, as Jupyter does. One that does not answer yet is killed.
    pub(super) fn exit(&mut self) -> Option<ProcessHandle> {
        let is_up = self.status != ExecutionState::Starting;
        if is_up && self.process.is_some() {
            self.interrupt();
        }
        let process = self.process.take().filter(|_| is_up);
        process.inspect(|process| process.exit(Exit::Whole))
    }

    /// A user wants a new process.
    pub(super) fn restart(&mut self) {
        self.notice = None;
        self.backlog.clear();
        self.failure = Some("the kernel was restarted".to_owned());
        self.fail_cells();
        self.execution_count = 0;
        self.session = format!("{}-{}", self.arguments.identity.kernel, self.processes);
        self.start();
    }

    /// The process has ended by itself.
    pub(super) fn ended(&mut self, why: &str) {
        tracing::info!(why, "process of a foreign kernel ended");
        let was_up = !matches!(self.status, ExecutionState::Starting | ExecutionState::Dead);
        self.process = None;
        self.gpus = 0;
        if !was_up {
            return self.give_up(why.to_owned());
        }
        self.note(Status::Restarting, Some(why));
        self.failure = Some(format!(
            "the kernel's variables are gone, because its process ended: {why}"
        ));
        self.fail_cells();
        self.notice = Some("its process had ended".to_owned());
        self.execution_count = 0;
        if self.began.elapsed() >= LIVED {
            self.start();
        } else {
            self.status = ExecutionState::Dead;
        }
    }

    /// The process did not come up. The next request tries again.
    fn give_up(&mut self, why: String) {
        tracing::warn!(why, "a foreign kernel cannot be started");
        self.note(Status::Failed, Some(&why));
        self.process = None;
        self.status = ExecutionState::Dead;
        let refusal = ErrorCode::ForeignNotStarted.error(format!("the kernel cannot be started: {why}"));
        for waiting in std::mem::take(&mut self.restarting) {
            waiting.answer(KernelReply::Refused(refusal.clone()));
        }
        self.failure = Some(refusal.message);
        self.backlog.clear();
        self.fail_cells();
    }

    /// The process is not an actor, but people look for it in the tree.
    fn note(&self, status: Status, error: Option<&str>) {
        let Arguments {
            tree, path, identity, ..
        } = &self.arguments;
        tree.note(&format!("{path}/{}", identity.spec.name), "process", status, error);
    }
}
